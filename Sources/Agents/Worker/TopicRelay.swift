import Logging
import OrchestraCore
import OrchestraEventLog
import OrchestraGrains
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

    let topic: String
    let configuration: AgentWorkerConfiguration
    let writer: ResultWriter
    let logger: Logger

    /// Relays records until the task is cancelled.
    func run() async {
        var backoff = Backoff()
        repeat {
            do throws(EventLogError) {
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
                guard let error = error as? EventLogError, !Task.isCancelled else { return }
                logger.log(
                    level: error.level(.warning), "Waiting for an external topic",
                    metadata: ["topic": "\(topic)", "error": "\(error)"])
                guard ![.fatal, .closed].contains(error.kind), (try? await backoff.wait()) != nil else { return }
            }
        }
    }

    /// Delivers the records of each key in order, and those of different keys concurrently.
    private func deliver(_ records: [ConsumedRecord]) async throws {
        let sequences = Dictionary(grouping: records, by: \.key)
        try await withThrowingDiscardingTaskGroup { group in
            for (key, records) in sequences {
                for sequence in key == nil ? records.map({ [$0] }) : [records] {
                    group.addTask { for record in sequence { try await deliver(record) } }
                }
            }
        }
    }

    private func deliver(_ record: ConsumedRecord) async throws(TaskAbandoned) {
        guard let value = record.value else {
            return try await reject(record, OrchestraError(.invalidArgument, "The record has no value."))
        }
        // The timestamp distinguishes the records of a recreated topic. The id must fit into a request id.
        let place = "\(record.topicPartition.partition)-\(record.offset)-\(record.timestamp.millisecondsSinceEpoch)"
        let encoded = TopicRecord(
            id: "\(topic.prefix(70))-\(place)", keyBytes: record.key.map(Array.init), value: value,
            timestamp: record.timestamp)
        let cluster = configuration.cluster.acting(as: configuration.serviceIdentity, in: nil)
        for case let deliver? in configuration.routes.filter({ $0.topic == topic }).map(\.deliver) {
            var backoff = Backoff()
            while true {
                do {
                    try await deliver(encoded, cluster)
                    break
                } catch let error as OrchestraError where TopicRelay.transientErrors.contains(error.code) {
                    try await backoff.wait()
                } catch {
                    guard !Task.isCancelled else { throw TaskAbandoned() }
                    try await reject(record, error)
                    break
                }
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
