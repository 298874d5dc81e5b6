import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraMembership
import OrchestraSilo

/// A simulated `TransactionalProducer` whose requests can be lost. Its errors follow the rules in `TransactionMachine`.
///
/// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
final class ModelProducer: TransactionSink, @unchecked Sendable {
    private enum Phase { case created, ready, fenced, fatal, closed }

    private let kafka: ModelKafka
    private let host: VirtualHost
    private let id: String
    private var phase = Phase.created
    private var epoch = 0
    private var number = 0

    init(_ id: String, on host: VirtualHost, _ kafka: ModelKafka) {
        self.id = id
        self.host = host
        self.kafka = kafka
    }

    func initialize(timeout: Duration) async throws(KafkaError) {
        if phase == .ready { return }
        guard phase == .created else { throw stateError }
        let deadline = host.world.time + timeout.microseconds
        while host.world.time < deadline {
            let id = id
            let host = host
            let answer = await kafka.request(from: host, until: deadline) { $0.initialize(id, by: host) }
            guard let answer else { break }
            if let epoch = answer {
                guard phase == .created else { throw stateError }
                self.epoch = epoch
                phase = .ready
                return
            }
            try? await host.sleep(.milliseconds(20))
        }
        throw KafkaError(
            kind: host.isDead ? .closed : .timedOut, name: "_TIMED_OUT", message: "Initialization timed out.")
    }

    func commit(_ batch: TransactionBatch) async throws(KafkaError) {
        guard !batch.records.isEmpty else { return }
        guard phase == .ready, !host.isDead else { throw stateError }
        number += 1
        let deadline = host.world.time + kafka.transactionTimeout
        // Sometimes split the transaction into two requests, so that other clients can act in between.
        let half = kafka.world.happens(0.5) ? batch.records.count / 2 : 0
        for (part, records) in [batch.records[..<half], batch.records[half...]].enumerated() where !records.isEmpty {
            try await append(Array(records), part: part, deadline: deadline)
        }
        if kafka.world.happens(kafka.abortRate) { try await abort("_TIMED_OUT") }
        switch await end(commit: true, deadline) {
        case .done: return
        case .fenced, .expired:
            phase = .fenced
            throw KafkaError(kind: .outcomeUnknown, name: "_FENCED", message: "Fenced during a commit.")
        default:
            phase = .fatal
            throw KafkaError(kind: .outcomeUnknown, name: "_TIMED_OUT", message: "The commit timed out.")
        }
    }

    func close() async { phase = .closed }

    private func append(_ records: [ProducerRecord], part: Int, deadline: Int64) async throws(KafkaError) {
        let id = id
        let epoch = epoch
        let number = number
        while true {
            let answer = await kafka.request(from: host, until: deadline) {
                $0.append(records, of: id, epoch: epoch, number: number, part: part)
            }
            switch answer {
            case .done: return
            case .expired where kafka.producersReviveExpiredIDs:
                phase = .created
                try await initialize(timeout: .seconds(10))
                throw KafkaError(kind: .abortable, name: "INVALID_PRODUCER_ID_MAPPING", message: "Aborted.")
            case .fenced, .expired:
                phase = .fenced
                throw stateError
            case .busy: try? await host.sleep(.milliseconds(5))
            case nil: try await abort("_MSG_TIMED_OUT")
            }
            if host.isDead { throw stateError }
        }
    }

    private func abort(_ name: String) async throws(KafkaError) {
        switch await end(commit: false, host.world.time + kafka.transactionTimeout) {
        case .done: throw KafkaError(kind: .abortable, name: name, message: "Aborted.")
        case .fenced, .expired:
            phase = .fenced
            throw stateError
        default:
            phase = .fatal
            throw KafkaError(kind: .fatal, name: name, message: "The abort timed out.")
        }
    }

    private func end(commit: Bool, _ deadline: Int64) async -> ModelKafka.Answer? {
        let id = id
        let epoch = epoch
        let number = number
        return await kafka.request(from: host, until: deadline) {
            $0.end(id, epoch: epoch, number: number, commit: commit)
        }
    }

    private var stateError: KafkaError {
        switch phase {
        case _ where host.isDead: KafkaError(kind: .closed, name: "_DESTROY", message: "The process has exited.")
        case .created, .ready: KafkaError(kind: .retriable, name: "_STATE", message: "Not initialized.")
        case .fenced: KafkaError(kind: .fenced, name: "_FENCED", message: "A newer producer has the id.")
        case .fatal: KafkaError(kind: .fatal, name: "_FATAL", message: "The producer has failed.")
        case .closed: KafkaError(kind: .closed, name: "_DESTROY", message: "The producer is closed.")
        }
    }
}

/// A simulated consumer that reads records from ``ModelKafka``.
///
/// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
final class ModelRecordSource: RecordSource, @unchecked Sendable {
    private struct Reading {
        let partition: ModelKafka.Partition
        var next: Int64
        /// The last end offset that was reported to the reader.
        var reportedEnd: Int64?
    }

    private let kafka: ModelKafka
    private let host: VirtualHost
    private let isCommitted: Bool
    private var readings: [Reading]
    private var isClosed = false
    private let onClose: () -> Void

    init(
        _ positions: [TopicPartition: Int64], isCommitted: Bool, on host: VirtualHost, _ kafka: ModelKafka,
        onClose: @escaping () -> Void = {}
    ) {
        self.isCommitted = isCommitted
        self.host = host
        self.kafka = kafka
        readings = positions.sorted { $0.key < $1.key }.map {
            Reading(partition: kafka.partition($0.key), next: $0.value)
        }
        self.onClose = onClose
    }

    func next(maximumRecords: Int) async throws(KafkaError) -> [RecordStreamEvent] {
        while !Task.isCancelled, !isClosed, !host.isDead {
            let events = kafka.reaches(host) ? fetch(maximumRecords) : []
            if !events.isEmpty { return events }
            let wait = SimulatedPromise<Void>()
            for reading in readings { kafka.wait(wait, for: reading.partition, isCommitted: isCommitted) }
            await wait.value(ifCancelled: ())
        }
        throw KafkaError(kind: .closed, name: "_DESTROY", message: "The consumer is closed.")
    }

    private func fetch(_ maximum: Int) -> [RecordStreamEvent] {
        var events: [RecordStreamEvent] = []
        for index in readings.indices { fetch(maximum, from: &readings[index], &events) }
        return events
    }

    private func fetch(_ maximum: Int, from reading: inout Reading, _ events: inout [RecordStreamEvent]) {
        let partition = reading.partition
        let end = isCommitted ? partition.lastStable : partition.end
        while events.count < maximum, reading.next < end {
            if case .record(let record, let transaction) = partition.entries[Int(reading.next)], isVisible(transaction)
            {
                events.append(
                    .record(
                        ConsumedRecord(
                            topicPartition: partition.place, offset: reading.next,
                            timestamp: Timestamp(millisecondsSinceEpoch: 0), key: record.key, value: record.value,
                            headers: record.headers)))
            }
            reading.next += 1
        }
        guard reading.next >= end, reading.reportedEnd != reading.next else { return }
        reading.reportedEnd = reading.next
        events.append(.endOfPartition(partition.place, nextOffset: reading.next))
    }

    private func isVisible(_ transaction: ModelKafka.Transaction?) -> Bool {
        !isCommitted || transaction.map { $0.verdict == .committed } ?? true
    }

    func close() async {
        guard !isClosed else { return }
        isClosed = true
        onClose()
    }
}

/// A silo's connection to ``ModelKafka``.
///
/// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
final class ModelLog: SiloLog, @unchecked Sendable {
    private let kafka: ModelKafka
    private let host: VirtualHost
    private let partitionCount: Int32
    /// The changelog and input partitions that are open. A partition cannot be opened twice.
    private var open: Set<TopicPartition> = []

    init(_ kafka: ModelKafka, on host: VirtualHost, partitionCount: Int32) {
        self.kafka = kafka
        self.host = host
        self.partitionCount = partitionCount
    }

    func create(_ topics: [TopicSpecification]) async throws(KafkaError) {
        let answer: Bool? = await kafka.request(from: host, until: host.world.time + 5_000_000) { _ in true }
        if answer == nil { throw timeoutError }
    }

    func partitionCounts(of topics: [String]) async throws(KafkaError) -> [String: Int32] {
        var counts: [String: Int32] = [:]
        for topic in topics { counts[topic] = topic == Topics.silos ? 1 : partitionCount }
        return counts
    }

    func replication() async throws(KafkaError) -> Replication { Replication(brokers: 1, replicationFactors: [:]) }

    /// Returns no settings, because the model does not compact topics.
    func configuration(of topic: String, _ names: Set<String>) async throws(KafkaError) -> [String: String] { [:] }

    func makeProducer(_ transactionalID: String) throws(KafkaError) -> any TransactionSink {
        ModelProducer(transactionalID, on: host, kafka)
    }

    func openHeartbeats() async throws(KafkaError) -> any RecordSource {
        ModelRecordSource([TopicPartition(topic: Topics.silos, partition: 0): 0], isCommitted: false, on: host, kafka)
    }

    /// Does nothing, because only external tools read the group's offsets.
    func commitOffsets(_ offsets: [TopicPartition: Int64]) async throws(KafkaError) {}

    func openChangelog(of partition: Int32, at offset: Int64) async throws(KafkaError) -> any RecordSource {
        try open([TopicPartition(topic: Topics.state, partition: partition): offset])
    }

    func openInputs(at offsets: [TopicPartition: Int64]) async throws(KafkaError) -> any RecordSource {
        try open(offsets)
    }

    func openBacklogInputs(at offsets: [TopicPartition: Int64]) async throws(KafkaError) -> any RecordSource {
        ModelRecordSource(offsets, isCommitted: true, on: host, kafka) {}
    }

    func watermarks(of place: TopicPartition) async throws(KafkaError) -> (low: Int64, high: Int64) {
        (0, try await end(of: place))
    }

    func close() async {}

    private func open(_ positions: [TopicPartition: Int64]) throws(KafkaError) -> any RecordSource {
        guard open.isDisjoint(with: positions.keys) else {
            throw KafkaError(
                kind: .retriable, name: "_CONFLICT", message: "Already open: \(positions.keys.sorted())")
        }
        open.formUnion(positions.keys)
        return ModelRecordSource(positions, isCommitted: true, on: host, kafka) { [weak self] in
            self?.open.subtract(positions.keys)
        }
    }

    private func end(of place: TopicPartition) async throws(KafkaError) -> Int64 {
        let end = await kafka.request(from: host, until: host.world.time + 10_000_000) { $0.partition(place).end }
        guard let end else { throw timeoutError }
        return end
    }

    private var timeoutError: KafkaError {
        KafkaError(kind: host.isDead ? .closed : .timedOut, name: "_TIMED_OUT", message: "Kafka did not respond.")
    }
}
