internal import Logging
internal import OrchestraCRdKafka
import OrchestraCore

/// Routes librdkafka's callbacks to the logger, the statistics handler and the delivery handler.
///
/// The callbacks run on librdkafka's threads and on the client's thread. This class never calls back into librdkafka.
final class ClientObserver: Sendable {
    /// A handler for the delivery report of each record, successful or failed.
    typealias Delivery = @Sendable (UnsafePointer<rd_kafka_message_t>) -> Void
    /// A handler for the JSON of each statistics report.
    typealias Statistics = @Sendable (UnsafeRawBufferPointer) -> Void

    private let logger: Logger
    private let outage: OutageMonitor
    private let onStatistics: Statistics
    private let onDelivery: Delivery?
    private let limiter = LogLimiter()

    init(logger: Logger, outage: OutageMonitor, onStatistics: @escaping Statistics, onDelivery: Delivery?) {
        self.logger = logger
        self.outage = outage
        self.onStatistics = onStatistics
        self.onDelivery = onDelivery
    }

    /// Registers this observer's callbacks in a configuration. The observer must outlive the client.
    func install(in configuration: OpaquePointer) {
        rd_kafka_conf_set_opaque(configuration, Unmanaged.passUnretained(self).toOpaque())
        rd_kafka_conf_set_log_cb(configuration) { handle, level, facility, text in
            guard let observer = ClientObserver.of(handle), let facility, let text else { return }
            observer.log(level: level, facility: String(cString: facility), text: String(cString: text))
        }
        rd_kafka_conf_set_error_cb(configuration) { _, code, text, opaque in
            guard let observer = ClientObserver.at(opaque) else { return }
            observer.failed(rd_kafka_resp_err_t(code), text: text.map { String(cString: $0) } ?? "")
        }
        rd_kafka_conf_set_stats_cb(configuration) { _, json, length, opaque in
            guard let observer = ClientObserver.at(opaque), let json else { return 0 }
            observer.onStatistics(UnsafeRawBufferPointer(start: json, count: length))
            return 0
        }
        guard onDelivery != nil else { return }
        rd_kafka_conf_set_dr_msg_cb(configuration) { _, message, opaque in
            guard let observer = ClientObserver.at(opaque), let message else { return }
            observer.onDelivery?(message)
        }
    }

    private static func of(_ handle: OpaquePointer?) -> ClientObserver? {
        handle.flatMap { at(rd_kafka_opaque($0)) }
    }

    private static func at(_ opaque: UnsafeMutableRawPointer?) -> ClientObserver? {
        opaque.map { Unmanaged<ClientObserver>.fromOpaque($0).takeUnretainedValue() }
    }

    private func log(level: Int32, facility: String, text: String) {
        log(level: self.level(syslog: level, facility: facility), facility: facility, text: text)
    }

    private func log(level: Logger.Level, facility: String, text: String) {
        guard level >= logger.logLevel, let suppressedCount = limiter.admit(line: facility + text, now: .now) else {
            return
        }
        var metadata: Logger.Metadata = ["facility": "\(facility)"]
        if suppressedCount > 0 { metadata["repeated"] = "\(suppressedCount)" }
        logger.log(level: level, "librdkafka: \(text)", metadata: metadata)
    }

    private func failed(_ code: rd_kafka_resp_err_t, text: String) {
        let level: Logger.Level =
            switch code {
            case RD_KAFKA_RESP_ERR__TRANSPORT, RD_KAFKA_RESP_ERR__RESOLVE, RD_KAFKA_RESP_ERR__SSL,
                RD_KAFKA_RESP_ERR__AUTHENTICATION:
                outage.explainsFailure(text) ? .debug : .warning
            // Each connection failure has already been reported separately.
            case RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN: .debug
            // The client's caller also receives a fatal error, so it is only logged here. Fencing is expected whenever
            // a partition moves to another owner.
            case RD_KAFKA_RESP_ERR__FATAL: text.contains("fenced") ? .warning : .error
            default: .warning
            }
        log(level: level, facility: "CLIENT", text: text)
    }

    /// Returns the log level for a librdkafka log message.
    ///
    /// librdkafka logs every refused connection as an error. That is expected while a broker restarts, and librdkafka
    /// reconnects automatically, so such messages are logged as warnings or lower.
    private func level(syslog: Int32, facility: String) -> Logger.Level {
        switch facility {
        case "ERROR", "REQTMOUT", "BRKMAIN", "GETPID", "SESSTMOUT", "TERMINATE":
            return outage.explainsFailure() ? .debug : .warning
        // The failed transaction reports the same error to its caller, which decides how serious it is.
        case "ADDPARTS", "ADDOFFSETS", "TXNOFFSETS", "ENDTXN": return .info
        // Producers and consumers share one configuration, so warnings about the other role's properties are expected.
        // Connection failures and fatal errors also arrive through the error callback.
        case "CONFWARN", "FAIL", "FATAL", "TXNERR": return .debug
        default: break
        }
        switch syslog {
        case ...2: return .critical
        case 3: return .error
        case 4: return .warning
        case 5: return .notice
        case 6: return .info
        default: return .debug
        }
    }
}
