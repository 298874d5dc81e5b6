import Logging
import OrchestraAgents
package import OrchestraCore
package import OrchestraGrains
import OrchestraKafka
import OrchestraRecords
import OrchestraWorkflows

/// Consumes one external topic and delivers its records through the application's routes.
///
/// The relay commits an offset after the record has taken effect. A redelivered record has the same id, by which the
/// workflow or grain detects the duplicate.
struct TopicRelay: Sendable {
    /// The errors after which a delivery is retried until it succeeds.
    private static let transientErrors: [OrchestraError.Code] = [
        .unavailable, .overloaded, .outcomeUnknown, .deadlineExceeded, .notOwner, .circuitOpen,
    ]
    private static let batchSize = 256
    /// The number of workers that a single record may crash before it becomes a dead letter.
    private static let maximumCrashes = 2

    /// The outcome of each of the topic's routes for one record.
    private typealias Plan = (record: ConsumedRecord, deliveries: [Result<TopicRoute.Delivery?, any Error>])

    let topic: String
    let configuration: AgentWorkerConfiguration
    let writer: ResultWriter
    let logger: Logger

    /// Relays records until the task is cancelled.
    func run() async {
        var backoff = Backoff()
        repeat {
            do throws(KafkaError) {
                let consumer = try GroupConsumer(
                    configuration.kafka, groupID: "topics.\(topic)", topics: [topic],
                    sessionTimeout: configuration.sessionTimeout, logger: logger)
                await read(consumer)
                await consumer.close()
            } catch {
                logger.error("Cannot consume an external topic", metadata: ["topic": "\(topic)", "error": "\(error)"])
            }
        } while (try? await backoff.wait()) != nil
    }

    /// Reads records until the consumer fails permanently or the task is cancelled.
    private func read(_ consumer: GroupConsumer) async {
        var backoff = Backoff()
        while !Task.isCancelled {
            do {
                var records: [ConsumedRecord] = []
                for case .record(let record) in try await consumer.next(maximumRecords: TopicRelay.batchSize) {
                    records.append(record)
                }
                try await deliver(records)
                try await consumer.commit(Dictionary(records.map { ($0.topicPartition, $0.offset + 1) }) { $1 })
                backoff = Backoff()
            } catch {
                guard let error = error as? KafkaError, !Task.isCancelled else { return }
                logger.log(
                    level: error.level(.warning), "Waiting for an external topic",
                    metadata: ["topic": "\(topic)", "error": "\(error)"])
                guard ![.fatal, .closed].contains(error.kind), (try? await backoff.wait()) != nil else { return }
            }
        }
    }

    /// Delivers the records of each key in order, and those of different keys concurrently.
    private func deliver(_ records: [ConsumedRecord]) async throws {
        var plans: [Plan] = []
        for (place, records) in Dictionary(grouping: records, by: \.topicPartition) {
            plans += await countingCrashes("\(place)") { crashes in
                guard crashes > 0 else { return records.map(plan) }
                var plans: [Plan] = []
                for record in records { plans.append(await planAlone(record)) }
                return plans
            }
        }
        try await withThrowingDiscardingTaskGroup { group in
            for (key, plans) in Dictionary(grouping: plans, by: \.record.key) {
                for sequence in key == nil ? plans.map({ [$0] }) : [plans] {
                    group.addTask { for plan in sequence { try await deliver(plan) } }
                }
            }
        }
    }

    /// Runs the application's closures for a record.
    private func plan(_ record: ConsumedRecord) -> Plan {
        guard let value = record.value else {
            return (record, [.failure(OrchestraError(.invalidArgument, "The record has no value."))])
        }
        // The timestamp distinguishes the records of a recreated topic. The id must fit into a request id.
        let place = "\(record.topicPartition.partition)-\(record.offset)-\(record.timestamp.millisecondsSinceEpoch)"
        let routes = configuration.routes.filter { $0.topic == topic }.compactMap(\.prepare)
        let deliveries = routes.enumerated().map { index, prepare in
            let encoded = TopicRecord(
                id: "\(topic.prefix(70))-\(place)\(index == 0 ? "" : "-\(index)")",
                keyBytes: record.key.map(Array.init),
                value: value, timestamp: record.timestamp)
            return Result { try prepare(encoded) }
        }
        return (record, deliveries)
    }

    /// Plans a record of a batch that has crashed a worker, unless this record has proved to be the cause.
    private func planAlone(_ record: ConsumedRecord) async -> Plan {
        await countingCrashes("\(record.topicPartition)@\(record.offset)") { crashes in
            guard crashes >= TopicRelay.maximumCrashes else { return plan(record) }
            let reason = "The route's closure has crashed its worker \(crashes) times for this record."
            return (record, [.failure(OrchestraError(.poisonMessage, reason))])
        }
    }

    /// Runs `body` with the number of earlier runs under this key that never returned. It is 0 if no silo responds.
    private func countingCrashes<Value>(_ key: String, _ body: (Int) async -> Value) async -> Value {
        let counter = try? configuration.cluster.grain(CrashCounter.self, key: key)
        let value = await body((try? await counter?.send(CrashCounter.Enter())) ?? 0)
        // If this fails, the run counts as one crash. Discarding its result would not undo that.
        _ = try? await counter?.send(CrashCounter.Leave())
        return value
    }

    private func deliver(_ plan: Plan) async throws(TaskAbandoned) {
        let cluster = configuration.cluster.acting(as: configuration.serviceIdentity, in: nil)
        for delivery in plan.deliveries {
            do {
                guard let send = try delivery.get() else { continue }
                try await retry {
                    try await send(cluster)
                } delay: { error, backoff in
                    guard let code = (error as? OrchestraError)?.code else { return nil }
                    return TopicRelay.transientErrors.contains(code) ? backoff.nextWithJitter() : nil
                }
            } catch {
                guard !Task.isCancelled else { throw TaskAbandoned() }
                try await reject(plan.record, error)
            }
        }
    }

    private func reject(_ record: ConsumedRecord, _ error: any Error) async throws(TaskAbandoned) {
        let failure = AgentFailure(error)
        logger.warning(
            "Sending a record of an external topic to the dead-letter topic",
            metadata: ["place": "\(record.topicPartition)@\(record.offset)", "error": "\(failure.message)"])
        try await writer.write(
            DeadLetter(
                record, code: Topics.undeliverableCode, reason: failure.message, attempts: 1, node: configuration.nodeID
            ),
            key: record.key)
    }
}

/// Counts how often a worker has entered a piece of application code without leaving it.
package struct CrashCounter: InMemoryGrain, BuiltInGrain {
    package static let type: GrainType = "crash-counter"
    package static let access = AccessPolicy<Self>.closed

    /// The reply is the number of earlier entries since the last ``Leave``.
    struct Enter: GrainCommand {
        typealias Reply = Int
    }

    struct Leave: GrainCommand {
        typealias Reply = NoReply
    }

    private var entries = 0

    package init() {}

    package static let handlers = Handlers<Self> {
        Command(Enter.self) { counter, _, _ in
            counter.entries += 1
            return counter.entries - 1
        }
        Command(Leave.self) { _, _, turn in
            turn.deleteState()
            return NoReply()
        }
    }
}
