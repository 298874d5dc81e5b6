import HTTPTypes
import Logging
import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraRecords

/// Reads worker pools and dead letters from Kafka, and replays dead letters. It connects only while it serves a
/// request.
struct KafkaEndpoint: Sendable {
    /// The number of recent dead letters to read from each partition.
    private static let maximumDeadLetters = 100
    private static let timeout = Duration.seconds(5)

    let kafka: KafkaConfiguration
    let codec: RecordCodec
    let producer: Producer
    let logger: Logger

    // MARK: Workers

    /// Returns each pool's workers, its number of open tasks, and the number of tasks completed since its topic was
    /// created.
    ///
    /// - Parameter agents: The pool of each of the application's agents, by agent name.
    func describe(_ agents: [String: AgentPool]) async throws -> API.PoolList {
        let pools = Set(agents.values).union([.default]).sorted { $0.name < $1.name }
        return try await withAdmin { admin in
            var described: [API.Pool] = []
            for pool in pools {
                let names = agents.filter { $0.value == pool }.keys.sorted()
                described.append(try await describe(pool, agents: names, admin: admin))
            }
            return API.PoolList(pools: described)
        }
    }

    private func describe(_ pool: AgentPool, agents: [String], admin: Admin) async throws -> API.Pool {
        let count = try await admin.partitionCounts(of: [pool.topic], timeout: KafkaEndpoint.timeout)[pool.topic] ?? 0
        let group = try await admin.describeGroup(pool.groupID, timeout: KafkaEndpoint.timeout)
        var open: Int64 = 0
        var done: Int64 = 0
        for partition in (0..<count).map({ TopicPartition(topic: pool.topic, partition: $0) }) {
            let (low, high) = try await admin.watermarks(of: partition, timeout: KafkaEndpoint.timeout)
            let position = max(group.offsets[partition] ?? low, low)
            open += max(high - position, 0)
            done += position
        }
        return API.Pool(
            name: pool.name, agents: agents, workers: group.members, openTasks: Int(open), doneTasks: Int(done))
    }

    // MARK: Dead letters

    /// Returns the most recent dead letters, newest first.
    func deadLetters() async throws -> [API.DeadLetter] {
        var letters: [(letter: DeadLetter, record: ConsumedRecord)] = []
        for record in try await latest(of: Topics.deadLetters) {
            // Skip a dead letter that cannot be decoded. Operators can inspect it with Kafka tools.
            guard let letter = try await deadLetter(in: record) else { continue }
            letters.append((letter, record))
        }
        letters.sort { $0.letter.at > $1.letter.at }
        return letters.map { KafkaEndpoint.describe($0.letter, in: $0.record) }
    }

    /// Returns the dead letter in a record, or `nil` if the record does not contain one.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if the schema registry cannot be reached.
    private func deadLetter(in record: ConsumedRecord) async throws(OrchestraError) -> DeadLetter? {
        guard let value = record.value else { return nil }
        do throws(AvroError) {
            return try await codec.decode(DeadLetter.self, from: value)
        } catch {
            guard !error.isRetriable else { throw error.orchestraError }
            return nil
        }
    }

    private static func describe(_ letter: DeadLetter, in record: ConsumedRecord) -> API.DeadLetter {
        API.DeadLetter(
            partition: Int(record.topicPartition.partition), offset: Int(record.offset), topic: letter.topic,
            key: record.key.map { String(decoding: $0, as: UTF8.self) }, code: letter.code, reason: letter.reason,
            attempts: Int(letter.attempts), node: letter.node, at: letter.at, bytes: Int(letter.payloadSize))
    }

    private func latest(of topic: String) async throws -> [ConsumedRecord] {
        let starts = try await withAdmin { admin in
            var starts: [TopicPartition: StartOffset] = [:]
            let count = try await admin.partitionCounts(of: [topic], timeout: KafkaEndpoint.timeout)[topic] ?? 0
            for partition in (0..<count).map({ TopicPartition(topic: topic, partition: $0) }) {
                let (low, high) = try await admin.watermarks(of: partition, timeout: KafkaEndpoint.timeout)
                // A transaction marker may follow each dead letter, so read twice as many offsets.
                let first = max(low, high - Int64(KafkaEndpoint.maximumDeadLetters * 2))
                if first < high { starts[partition] = .offset(first) }
            }
            return starts
        }
        return try await read(starts, until: nil)
    }

    /// Reads partitions from the given offsets. It stops once it has `count` records, or at the end if `count` is
    /// `nil`.
    private func read(_ starts: [TopicPartition: StartOffset], until count: Int?) async throws -> [ConsumedRecord] {
        guard !starts.isEmpty else { return [] }
        let consumer = try PartitionConsumer(kafka, isolation: .readCommitted, logger: logger)
        let reading = Task {
            let stream = try await consumer.open(starts)
            var records: [ConsumedRecord] = []
            var open: Set<TopicPartition> = Set(starts.keys)
            while !open.isEmpty, records.count < count ?? .max {
                for event in try await stream.next(maximumRecords: 500) {
                    switch event {
                    case .record(let record): records.append(record)
                    case .endOfPartition(let partition, _): open.remove(partition)
                    }
                }
            }
            await stream.close()
            return records
        }
        let watch = Task {
            try await Task.sleep(for: KafkaEndpoint.timeout)
            reading.cancel()
        }
        let result = await reading.result
        watch.cancel()
        await consumer.close()
        do { return try result.get() } catch { throw KafkaEndpoint.unavailable(error) }
    }

    /// Returns the record at an offset, or `nil` if it does not exist or has been deleted.
    private func record(at offset: Int64, of partition: TopicPartition) async throws -> ConsumedRecord? {
        do {
            let record = try await read([partition: .offset(offset)], until: 1).first
            return record?.offset == offset ? record : nil
        } catch let error as OrchestraError {
            let kind = (error.cause as? KafkaError)?.kind
            guard kind == .offsetOutOfRange || kind == .unknownTopic else { throw error }
            return nil
        }
    }

    /// Appends a copy of a dead letter's original record to the partition that it came from.
    func replay(partition: Int32, offset: Int64) async throws -> API.ReplayedRecord {
        let place = TopicPartition(topic: Topics.deadLetters, partition: partition)
        guard let record = try await self.record(at: offset, of: place),
            let letter = try await deadLetter(in: record)
        else {
            throw Problem(
                .notFound, code: "notFound", detail: "There is no dead letter at \(partition)/\(offset).",
                nextStep: "GET /v1/dead-letters lists recent dead letters.")
        }
        guard letter.code != Topics.undeliverableCode else {
            throw Problem(
                .conflict, code: "conflict",
                detail:
                    "The record cannot be sent again, because other consumers of \(letter.topic) would get a duplicate.",
                nextStep:
                    "Start the workflow or send the command yourself, or ask the producer to send the record again.")
        }
        guard !letter.isOfFailedTask else {
            let workflow = String(decoding: record.key ?? [], as: UTF8.self)
            throw Problem(
                .conflict, code: "conflict",
                detail:
                    "The workflow \"\(workflow)\" has recorded this task's failure and no longer waits for its result.",
                nextStep: "To run the step again, use `workflow reset \(workflow) --to STEP`.")
        }
        guard letter.topic != Topics.state else { throw KafkaEndpoint.orderedRecordProblem(letter) }
        let origin = TopicPartition(topic: letter.topic, partition: letter.partition)
        let copy: ProducerRecord
        if letter.offset >= 0, let original = try await self.record(at: letter.offset, of: origin) {
            copy = ProducerRecord(
                topic: origin.topic, partition: origin.partition, key: original.key, value: original.value,
                headers: original.headers)
        } else if letter.payload?.count ?? 0 == Int(letter.payloadSize) {
            copy = ProducerRecord(
                topic: origin.topic, partition: origin.partition, key: record.key, value: letter.payload)
        } else {
            throw Problem(
                .gone, code: "gone",
                detail: "The record is no longer in \(origin), and the dead letter has only a truncated copy.",
                nextStep: "Repeat the operation that produced the record.")
        }
        if letter.topic == Topics.commands {
            guard try await isReply(copy) else { throw KafkaEndpoint.orderedRecordProblem(letter) }
        }
        if letter.topic == Topics.workflowStartEvents, try await isStartOfUser(copy) {
            throw Problem(
                .conflict, code: "conflict",
                detail: "A user's start cannot be replayed, because the user may have been revoked or deleted since.",
                nextStep: "Ask the user to start the workflow again.")
        }
        do throws(KafkaError) {
            let offset = try await producer.send(copy)
            return API.ReplayedRecord(topic: origin.topic, partition: Int(origin.partition), offset: Int(offset))
        } catch {
            throw KafkaEndpoint.unavailable(error)
        }
    }

    /// Returns whether a record of ``Topics/commands`` is the reply to a command.
    ///
    /// A reply is safe to replay out of order. The command's sender has no other way to get the result. The sender
    /// keeps waiting for the reply even after it has processed later records.
    private func isReply(_ record: ProducerRecord) async throws(OrchestraError) -> Bool {
        guard let command = try await decode(GrainCommandRecord.self, from: record) else { return false }
        return command.kind != .command
    }

    /// Returns whether a record is a start event that has the identity of a user.
    private func isStartOfUser(_ record: ProducerRecord) async throws(OrchestraError) -> Bool {
        guard let event = try await decode(WorkflowStartEvent.self, from: record) else { return false }
        return try Caller(encoded: event.caller).isRestricted
    }

    /// Returns a record's value, or `nil` if it is not of the given type.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if the schema registry is unreachable.
    private func decode<Value: AvroRecord>(_ type: Value.Type, from record: ProducerRecord) async throws(OrchestraError)
        -> Value?
    {
        do {
            return try await codec.decode(type, from: record.value ?? [])
        } catch {
            guard !error.isRetriable else { throw error.orchestraError }
            return nil
        }
    }

    private static func orderedRecordProblem(_ letter: DeadLetter) -> Problem {
        Problem(
            .conflict, code: "conflict",
            detail: "A record of \(letter.topic) cannot be replayed, because its order matters.",
            nextStep: "Repeat the operation that produced the record.")
    }

    private func withAdmin<Value>(_ body: (Admin) async throws -> Value) async throws -> Value {
        do {
            return try await Admin.with(kafka, logger: logger, body)
        } catch {
            throw KafkaEndpoint.unavailable(error)
        }
    }

    private static func unavailable(_ error: any Error) -> any Error {
        guard let error = error as? KafkaError, error.kind != .badConfiguration else { return error }
        return OrchestraError(.unavailable, "Kafka is unavailable.", nextStep: "Retry in a moment.", cause: error)
    }
}
