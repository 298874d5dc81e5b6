package import Logging
package import OrchestraAvro
package import OrchestraCore
import OrchestraGrains
package import OrchestraKafka
package import OrchestraRecords
import OrchestraTransport
import Synchronization

/// The destination of accepted workflow start requests. Production uses ``KafkaStartEventSink``, and tests use a fake.
package protocol StartEventSink: Sendable {
    /// Writes the event durably.
    ///
    /// - Returns: The record's position in the workflow's partition, after the broker has acknowledged the record.
    /// - Throws: ``OrchestraError`` with `overloaded` if the send queue is full, `unavailable` if the event was
    ///   definitely not written, `outcomeUnknown` if it may have been written, or `tooLarge`.
    func append(_ event: WorkflowStartEvent) async throws(OrchestraError) -> GrainCallRequest.Position

    /// The reason why events cannot be written now, or `nil` if they can. The gateway appends events only while it is
    /// `nil`.
    var unavailableReason: String? { get }

    /// Prepares the sink, and then monitors the broker until the task is cancelled.
    ///
    /// - Throws: ``OrchestraError`` if events can never be written, because the registry rejects the schema or the
    ///   producer has failed permanently.
    func run() async throws
}

/// Writes start events to `workflow-start-events`, keyed by workflow id, to the partition of Kafka's default
/// partitioner.
package final class KafkaStartEventSink: StartEventSink {
    private struct State: Sendable {
        /// The reason why the sink is unavailable until the schema is registered.
        var schemaProblem: String? = "the schema of start events is not registered yet"
        /// The problem that the last check of the topic found, or `nil` if there is none.
        var brokerProblem: String? = "the broker has not responded yet"
        var brokerAnsweredAt: ContinuousClock.Instant?

        /// Applies the result of a topic check.
        ///
        /// A short broker outage does not reject start requests, which wait in the producer. The sink becomes
        /// unavailable only after the broker has been silent for `brokerSilence`.
        mutating func apply(_ view: TopicState) {
            switch view {
            case .healthy:
                brokerProblem = nil
                brokerAnsweredAt = .now
            case .misconfigured(let reason):
                brokerProblem = reason
                brokerAnsweredAt = .now
            case .unreachable(let reason):
                if brokerProblem != nil { brokerProblem = reason }
            }
        }
    }

    private let configuration: GatewayConfiguration
    private let producer: Producer
    private let codec: any RecordCoding
    private let logger: Logger
    private let state = Mutex(State())
    private let broken = Promise<Void>()

    /// Creates a sink.
    ///
    /// The caller owns `producer` and must close it after the gateway has stopped. The sink registers the event's
    /// schema with `codec` when it runs.
    package init(
        _ configuration: GatewayConfiguration, producer: Producer, codec: any RecordCoding, logger: Logger
    ) {
        self.configuration = configuration
        self.producer = producer
        self.codec = codec
        self.logger = logger
    }

    package var unavailableReason: String? {
        if let unavailableReason = configuration.clusterProblem() { return unavailableReason }
        return state.withLock { state in
            if let unavailableReason = state.schemaProblem ?? state.brokerProblem { return unavailableReason }
            guard let answered = state.brokerAnsweredAt else { return "the broker has not responded yet" }
            let silence = ContinuousClock.now - answered
            return silence > configuration.limits.brokerSilence
                ? "the broker has not responded for \(silence.components.seconds) s" : nil
        }
    }

    package func append(_ event: WorkflowStartEvent) async throws(OrchestraError) -> GrainCallRequest.Position {
        let value: Bytes
        do {
            value = try codec.encode(event)
        } catch {
            throw OrchestraError(.internalError, "The start event cannot be encoded: \(error)", cause: error)
        }
        let key = Bytes(event.workflowId.utf8)
        let record = ProducerRecord(
            topic: Topics.workflowStartEvents, partition: partition(forKey: key, count: configuration.partitionCount),
            key: key, value: value)
        do {
            let offset = try await producer.send(record)
            state.withLock { $0.brokerAnsweredAt = .now }
            return GrainCallRequest.Position(topic: Topics.workflowStartEvents, offset: offset + 1)
        } catch {
            throw failure(error)
        }
    }

    private func failure(_ error: KafkaError) -> OrchestraError {
        let next = error.nextStep ?? "Retry in a moment."
        switch error.kind {
        case .queueFull:
            return OrchestraError(.overloaded, error.message, nextStep: next, cause: error)
        case .tooLarge:
            return OrchestraError(.tooLarge, error.message, nextStep: "Send a smaller input.", cause: error)
        case .outcomeUnknown:
            return OrchestraError(
                .outcomeUnknown, "The broker did not confirm the start event: \(error.message)",
                nextStep: "Check whether the workflow exists, or retry with an Idempotency-Key.", cause: error)
        case .fatal, .fenced:
            broken.finish(.failure(error))
            return OrchestraError(.unavailable, error.message, nextStep: next, cause: error)
        default:
            return OrchestraError(.unavailable, error.message, nextStep: next, cause: error)
        }
    }

    package func run() async throws {
        // Check this first, so that no event is partitioned with an invalid count.
        guard configuration.partitionCount > 0 else {
            throw OrchestraError(
                .badConfiguration, "The gateway is configured with \(configuration.partitionCount) partitions.",
                nextStep: "Use the cluster's partition count, which is at least 1. The default is 16.")
        }
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask {
                try await self.checkOwner()
                // If the registry was replaced, registering a schema could reuse the id of a different schema.
                while self.configuration.clusterProblem() != nil { try await Task.sleep(for: .milliseconds(20)) }
                try await self.registerSchema()
                try await self.watchTopic()
            }
            group.addTask { try await self.broken.value() }
            defer { group.cancelAll() }
            try await group.next()
        }
    }

    /// Checks that the topics belong to this cluster. It retries while Kafka is unreachable.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the topics belong to another cluster.
    private func checkOwner() async throws {
        while true {
            do {
                try await ClusterMark.check(configuration.kafka, logger: logger)
                return
            } catch let error as KafkaError {
                state.withLock { $0.apply(.unreachable("the broker cannot be reached: \(error.message)")) }
            }
            try await Task.sleep(for: .milliseconds(500))
        }
    }

    /// Registers the start event's schema. It retries while the registry is unreachable.
    ///
    /// - Throws: The registry's error if it rejects the schema.
    private func registerSchema() async throws {
        try await retry(Backoff(maximum: .seconds(2))) { () async throws -> Void in
            try await codec.register(WorkflowStartEvent.self, subject: "\(Topics.workflowStartEvents)-value")
        } delay: { error, backoff in
            guard let error = error as? OrchestraError, error.code == .unavailable else { return nil }
            state.withLock { $0.schemaProblem = "the schema registry cannot be reached: \(error.message)" }
            logger.warning("Cannot reach the schema registry", metadata: ["error": "\(error)"])
            return backoff.next()
        }
        state.withLock { $0.schemaProblem = nil }
    }

    /// Checks the topic three times per `brokerSilence` period, and twice a second while there is a problem.
    private func watchTopic() async throws {
        let interval = configuration.limits.brokerSilence / 3
        try await Admin.with(configuration.kafka, logger: logger) { admin in
            while true {
                let view = await checkTopic(admin)
                let change = state.withLock { state in
                    let before = state.brokerProblem
                    state.apply(view)
                    return before == state.brokerProblem ? nil : state.brokerProblem
                }
                if let change { logger.warning("Cannot accept new workflows", metadata: ["reason": "\(change)"]) }
                try await Task.sleep(for: view == .healthy ? interval : .milliseconds(500))
            }
        }
    }

    private func checkTopic(_ admin: Admin) async -> TopicState {
        let topic = Topics.workflowStartEvents
        do throws(KafkaError) {
            let counts = try await admin.partitionCounts(of: [topic], timeout: .seconds(5))
            guard let count = counts[topic] else {
                return .misconfigured("topic \(topic) does not exist yet because no silo has started")
            }
            guard count == configuration.partitionCount else {
                return .misconfigured(
                    "topic \(topic) has \(count) partitions, but this gateway expects \(configuration.partitionCount)")
            }
            return .healthy
        } catch {
            return .unreachable("the broker cannot be reached: \(error.message)")
        }
    }
}

/// The result of a check of the start event topic.
private enum TopicState: Equatable {
    case healthy
    case misconfigured(String)
    case unreachable(String)
}
