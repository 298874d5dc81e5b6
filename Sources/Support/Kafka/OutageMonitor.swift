internal import Foundation
internal import Logging
internal import OrchestraCRdKafka
internal import OrchestraCore
internal import Synchronization

/// Logs one message when Kafka becomes unreachable, and one when it recovers.
///
/// All clients in a process that use the same bootstrap servers share one monitor. During an outage every client fails
/// repeatedly, which would produce hundreds of log messages. A client therefore calls ``explainsFailure(_:)`` before it
/// logs a failure, and logs at debug level if the failure is explained. The monitor probes Kafka with a separate client
/// that exists only until Kafka responds.
final class OutageMonitor: Sendable {
    private struct Shared {
        weak var monitor: OutageMonitor?
    }

    private struct State {
        var outage = OutageState()
        /// librdkafka's message for the latest connection failure.
        var reason: String?
    }

    private static let all = Mutex<[String: Shared]>([:])

    let bootstrapServers: String
    private let configuration: KafkaConfiguration
    private let logger: Logger
    private let state = Mutex(State())

    private init(_ configuration: KafkaConfiguration, logger: Logger) {
        self.configuration = configuration
        self.logger = logger
        bootstrapServers = configuration.bootstrapServers
    }

    /// Returns the shared monitor for the configuration's bootstrap servers, and creates it if necessary.
    ///
    /// - Parameter logger: The logger for a new monitor. An existing monitor keeps its logger.
    static func shared(_ configuration: KafkaConfiguration, logger: Logger) -> OutageMonitor {
        all.withLock { all in
            if let known = all[configuration.bootstrapServers]?.monitor { return known }
            all = all.filter { $0.value.monitor != nil }
            let monitor = OutageMonitor(configuration, logger: logger)
            all[configuration.bootstrapServers] = Shared(monitor: monitor)
            return monitor
        }
    }

    /// The reason for the latest connection failure.
    var reason: String? { state.withLock { $0.reason } }

    /// Records a failure that an outage may have caused, and starts a probe if necessary.
    ///
    /// - Parameter reason: The error message, if the failure is a connection failure.
    /// - Returns: `true` if this monitor accounts for the failure, so that the caller does not need to log it.
    func explainsFailure(_ reason: String? = nil) -> Bool {
        let verdict = state.withLock { state in
            if let reason { state.reason = reason }
            return state.outage.failed(at: .now)
        }
        if verdict.startsProbe {
            let thread = Thread { [weak self, configuration] in OutageMonitor.probe(configuration) { self } }
            thread.name = "kafka/outage"
            thread.start()
        }
        return verdict.isExplained
    }

    /// Requests metadata until Kafka responds or the monitor is deallocated.
    private static func probe(_ configuration: KafkaConfiguration, for monitor: () -> OutageMonitor?) {
        guard let client = makeClient(configuration) else { return }
        defer { rd_kafka_destroy(client) }
        while true {
            var response: UnsafePointer<rd_kafka_metadata>?
            let code = rd_kafka_metadata(client, 0, nil, &response, 500)
            if let response { rd_kafka_metadata_destroy(response) }
            guard let monitor = monitor() else { return }
            if monitor.recordProbeResult(code) { return }
        }
    }

    private static func makeClient(_ configuration: KafkaConfiguration) -> OpaquePointer? {
        let properties = ClientConfiguration(
            configuration, role: .consumer, defaults: ["statistics.interval.ms": "0"],
            fixed: ["allow.auto.create.topics": "false"])
        // This should succeed, because the failing clients were created from the same configuration.
        guard let native = try? properties.makeNative() else { return nil }
        rd_kafka_conf_set_log_cb(native) { _, _, _, _ in }
        let client = withErrorText { text, size in rd_kafka_new(RD_KAFKA_CONSUMER, native, text, size) }.outcome
        if client == nil { rd_kafka_conf_destroy(native) }
        return client
    }

    /// Records the result of a probe request, and logs the start or end of an outage.
    ///
    /// - Returns: Whether Kafka responded.
    private func recordProbeResult(_ code: rd_kafka_resp_err_t) -> Bool {
        guard code == RD_KAFKA_RESP_ERR_NO_ERROR else {
            if state.withLock({ $0.outage.probeFailed(at: .now) }) {
                logger.warning(
                    "Kafka cannot be reached. Operations that need it will wait until it recovers",
                    metadata: [
                        "servers": "\(bootstrapServers)",
                        "error": "\(reason ?? String(cString: rd_kafka_err2str(code)))",
                    ])
            }
            return false
        }
        if let duration = state.withLock({ $0.outage.probeSucceeded(at: .now) }) {
            logger.notice(
                "Kafka is reachable again",
                metadata: ["servers": "\(bootstrapServers)", "seconds": "\(duration.components.seconds)"])
        }
        return true
    }
}
