internal import OrchestraCRdKafka

extension KafkaError {
    /// Creates an error from a librdkafka error code.
    ///
    /// - Parameters:
    ///   - code: The error code.
    ///   - context: The failed operation as a verb phrase that completes "Failed to", such as "read orders[3]".
    ///   - detail: librdkafka's error message. The default is its description of the code.
    ///   - kind: The kind of error. By default it is derived from the code.
    ///   - bootstrapServers: The addresses to mention in ``nextStep`` if no broker responded.
    init(
        code: rd_kafka_resp_err_t, context: String, detail: String? = nil, kind: Kind? = nil,
        bootstrapServers: String? = nil
    ) {
        let text = detail.flatMap { $0.isEmpty ? nil : $0 } ?? String(cString: rd_kafka_err2str(code))
        let kind = kind ?? KafkaError.kind(of: code)
        self.init(
            kind: kind, name: String(cString: rd_kafka_err2name(code)), message: "Failed to \(context): \(text)",
            nextStep: KafkaError.nextStep(for: code, kind: kind, bootstrapServers: bootstrapServers))
    }

    /// Creates the error for a failed request. If no broker responded, the message includes the last connection error.
    init(
        _ code: rd_kafka_resp_err_t, _ context: String, detail: String? = nil, kind: Kind? = nil, outage: OutageMonitor
    ) {
        var text = detail
        if let reason = outage.reason, code == RD_KAFKA_RESP_ERR__TIMED_OUT || code == RD_KAFKA_RESP_ERR__TRANSPORT {
            text = (detail ?? String(cString: rd_kafka_err2str(code))) + "; last connection error: \(reason)"
        }
        self.init(
            code: code, context: context, detail: text, kind: kind, bootstrapServers: outage.bootstrapServers)
        isAlreadyLogged = KafkaError.mayBeCausedByOutage(code) && outage.explainsFailure()
    }

    /// Returns whether an outage of the whole Kafka cluster can cause this error.
    private static func mayBeCausedByOutage(_ code: rd_kafka_resp_err_t) -> Bool {
        switch code {
        case RD_KAFKA_RESP_ERR__TRANSPORT, RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN, RD_KAFKA_RESP_ERR__RESOLVE,
            RD_KAFKA_RESP_ERR__TIMED_OUT, RD_KAFKA_RESP_ERR__TIMED_OUT_QUEUE, RD_KAFKA_RESP_ERR__MSG_TIMED_OUT,
            RD_KAFKA_RESP_ERR__WAIT_COORD, RD_KAFKA_RESP_ERR__PURGE_INFLIGHT, RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT:
            true
        default: false
        }
    }

    static func closed(_ client: String) -> KafkaError {
        KafkaError(kind: .closed, name: "_DESTROY", message: "The Kafka client \(client) is closed.")
    }

    /// Classifies an error code. Codes that are not listed are treated as transient.
    static func kind(of code: rd_kafka_resp_err_t) -> Kind {
        switch code {
        case RD_KAFKA_RESP_ERR__FENCED, RD_KAFKA_RESP_ERR_PRODUCER_FENCED, RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH,
            RD_KAFKA_RESP_ERR_FENCED_INSTANCE_ID, RD_KAFKA_RESP_ERR_ILLEGAL_GENERATION,
            RD_KAFKA_RESP_ERR_UNKNOWN_MEMBER_ID, RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING:
            .fenced
        case RD_KAFKA_RESP_ERR__TIMED_OUT, RD_KAFKA_RESP_ERR__TIMED_OUT_QUEUE, RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT,
            RD_KAFKA_RESP_ERR__MSG_TIMED_OUT:
            .timedOut
        case RD_KAFKA_RESP_ERR__QUEUE_FULL:
            .queueFull
        case RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE:
            .tooLarge
        case RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET, RD_KAFKA_RESP_ERR_OFFSET_OUT_OF_RANGE,
            RD_KAFKA_RESP_ERR__NO_OFFSET:
            .offsetOutOfRange
        case RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART, RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC,
            RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION:
            .unknownTopic
        case RD_KAFKA_RESP_ERR__DESTROY, RD_KAFKA_RESP_ERR__PURGE_QUEUE:
            .closed
        case RD_KAFKA_RESP_ERR__PURGE_INFLIGHT:
            .outcomeUnknown
        case RD_KAFKA_RESP_ERR__INVALID_ARG, RD_KAFKA_RESP_ERR_INVALID_CONFIG,
            RD_KAFKA_RESP_ERR_INVALID_PARTITIONS, RD_KAFKA_RESP_ERR_INVALID_REPLICATION_FACTOR,
            RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION:
            .badConfiguration
        case RD_KAFKA_RESP_ERR__FATAL, RD_KAFKA_RESP_ERR__AUTHENTICATION, RD_KAFKA_RESP_ERR__SSL,
            RD_KAFKA_RESP_ERR_SASL_AUTHENTICATION_FAILED, RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
            RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED, RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED,
            RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED, RD_KAFKA_RESP_ERR_UNSUPPORTED_VERSION,
            RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE:
            .fatal
        default:
            .retriable
        }
    }

    private static func nextStep(for code: rd_kafka_resp_err_t, kind: Kind, bootstrapServers: String?) -> String? {
        switch code {
        case RD_KAFKA_RESP_ERR__TRANSPORT, RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN, RD_KAFKA_RESP_ERR__RESOLVE,
            RD_KAFKA_RESP_ERR__TIMED_OUT, RD_KAFKA_RESP_ERR__TIMED_OUT_QUEUE, RD_KAFKA_RESP_ERR__MSG_TIMED_OUT:
            bootstrapServers.map { "Check that Kafka is running and reachable at \($0) (bootstrap.servers)." }
        case RD_KAFKA_RESP_ERR__AUTHENTICATION, RD_KAFKA_RESP_ERR_SASL_AUTHENTICATION_FAILED:
            "Check security.protocol and the sasl.* properties."
        case RD_KAFKA_RESP_ERR__SSL:
            "Check security.protocol and the ssl.* properties."
        case RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED:
            "Grant the Kafka user Describe, Read and Write on the topic, and Create if the topic does not exist."
        case RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED:
            "Grant the Kafka user Describe and Read on the consumer group."
        case RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED:
            "Grant the Kafka user Describe and Write on the transactional id."
        case RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED: "Grant the Kafka user this operation on the cluster."
        default:
            switch kind {
            case .tooLarge:
                "Increase the client's message.max.bytes and the topic's max.message.bytes, or send smaller records."
            case .unknownTopic: "Create the topic, or check its name and its number of partitions."
            default: nil
            }
        }
    }
}

/// A copy of the contents of an `rd_kafka_error_t`.
struct CallFailure: Sendable {
    var code: rd_kafka_resp_err_t
    var message: String
    /// Whether the client can never be used again.
    var isFatal: Bool
    /// Whether the transaction must be aborted.
    var requiresAbort: Bool
    /// Whether retrying the call with the same arguments may succeed.
    var isRetriable: Bool

    init(
        code: rd_kafka_resp_err_t, message: String, isFatal: Bool = false, requiresAbort: Bool = false,
        isRetriable: Bool = false
    ) {
        self.code = code
        self.message = message
        self.isFatal = isFatal
        self.requiresAbort = requiresAbort
        self.isRetriable = isRetriable
    }

    /// Copies and destroys `error`. Returns `nil` if `error` is `nil`.
    init?(consuming error: OpaquePointer?) {
        guard let error else { return nil }
        defer { rd_kafka_error_destroy(error) }
        self.init(
            code: rd_kafka_error_code(error), message: String(cString: rd_kafka_error_string(error)),
            isFatal: rd_kafka_error_is_fatal(error) != 0,
            requiresAbort: rd_kafka_error_txn_requires_abort(error) != 0,
            isRetriable: rd_kafka_error_is_retriable(error) != 0)
    }
}
