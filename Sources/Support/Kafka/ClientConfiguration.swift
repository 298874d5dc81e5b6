internal import OrchestraCRdKafka

/// The properties of one librdkafka client.
///
/// There are three layers, in increasing order of precedence: Orchestra's defaults, the user's properties, and the
/// fixed properties that this module's guarantees depend on. No librdkafka object exists until ``makeNative()`` is
/// called.
struct ClientConfiguration: Sendable {
    enum Role: Sendable { case producer, consumer }

    /// The properties that users cannot set, each with the reason that the error message gives.
    static let reserved: [String: String] = [
        "bootstrap.servers": "it comes from KafkaConfiguration.bootstrapServers",
        "metadata.broker.list": "it comes from KafkaConfiguration.bootstrapServers",
        "client.id": "it comes from KafkaConfiguration.clientID",
        "enable.idempotence": "producers are always idempotent",
        "acks": "producers always wait for all replicas",
        "request.required.acks": "producers always wait for all replicas",
        "transactional.id": "it identifies the owner of a partition",
        "transaction.timeout.ms": "it is a parameter of the transactional producer",
        "group.id": "it is a parameter of the consumer",
        "group.instance.id": "it is a parameter of the consumer",
        "session.timeout.ms": "it is a parameter of the consumer",
        "partition.assignment.strategy": "librdkafka 2.0.2 loses assignments with the sticky strategies",
        "enable.auto.commit": "offsets are committed together with the results of processing",
        "auto.commit.enable": "offsets are committed together with the results of processing",
        "enable.auto.offset.store": "offsets are committed together with the results of processing",
        "auto.offset.reset": "Orchestra always chooses the start offset",
        "isolation.level": "it is a parameter of the consumer",
        "enable.partition.eof": "restoring state depends on end-of-partition events",
        "partitioner": "Orchestra always chooses the partition",
        "log.queue": "Orchestra handles librdkafka's logging",
        "plugin.library.paths": "it would load code into this process",
        "ssl.engine.location": "it would load code into this process",
        "sasl.kerberos.kinit.cmd": "it would run a shell command",
    ]

    let role: Role
    let base: KafkaConfiguration
    /// The properties that a user may override.
    private(set) var defaults: [String: String]
    /// The properties that a user cannot override.
    var fixed: [String: String]
    /// The `RD_KAFKA_EVENT_…` types that librdkafka delivers through queues instead of callbacks.
    var events: Int32 = 0
    /// Whether the client leaves its consumer group when it is destroyed. If `false`, destroying the client does not
    /// wait for an unavailable coordinator.
    var leavesGroup = true

    init(_ base: KafkaConfiguration, role: Role, defaults: [String: String], fixed: [String: String]) {
        self.role = role
        self.base = base
        var merged = ClientConfiguration.commonDefaults
        merged.merge(defaults) { _, specific in specific }
        self.defaults = merged
        var fixed = fixed
        fixed["bootstrap.servers"] = base.bootstrapServers
        fixed["client.id"] = base.clientID
        self.fixed = fixed
    }

    private static let commonDefaults = [
        // Requests are small and callers wait for them, so send them without delay.
        "socket.nagle.disable": "true",
        "socket.timeout.ms": "10000",
        // A restarting broker is available again within a second or two, so a longer backoff would only delay recovery.
        "reconnect.backoff.ms": "50",
        "reconnect.backoff.max.ms": "1000",
        // Discover new leaders and new topics quickly.
        "topic.metadata.refresh.fast.interval.ms": "100",
        // A record must be able to hold a 1 MB text plus its own overhead.
        "message.max.bytes": "4194304",
        // Brokers routinely close idle connections, which is not worth logging.
        "log.connection.close": "false",
        "statistics.interval.ms": "10000",
    ]

    /// The defaults that librdkafka added after 2.0.2. They are skipped with versions that do not know them.
    private static let newerDefaults: Set = ["fetch.queue.backoff.ms"]

    /// Returns the effective value of a property, or `nil` if neither Orchestra nor the user sets it.
    func value(of property: String) -> String? {
        fixed[property] ?? base.properties[property] ?? defaults[property]
    }

    /// Creates the librdkafka configuration object. The caller owns it.
    ///
    /// - Throws: ``KafkaError`` with `badConfiguration`. The message names the property, its value and the reason.
    func makeNative() throws(KafkaError) -> OpaquePointer {
        try validate()
        guard let native = rd_kafka_conf_new() else {
            throw KafkaError(
                kind: .fatal, name: "_CRIT_SYS_RESOURCE",
                message: "There is not enough memory to create a Kafka configuration.")
        }
        do throws(KafkaError) {
            let known = defaults.filter { name, _ in
                !ClientConfiguration.newerDefaults.contains(name) || ClientConfiguration.isKnown(name, to: native)
            }
            for layer in [known, base.properties, fixed] {
                for (name, value) in layer.sorted(by: { $0.key < $1.key }) {
                    try ClientConfiguration.set(name, to: value, in: native)
                }
            }
        } catch {
            rd_kafka_conf_destroy(native)
            throw error
        }
        if events != 0 { rd_kafka_conf_set_events(native, events) }
        return native
    }

    private func validate() throws(KafkaError) {
        guard base.bootstrapServers.contains(where: { !$0.isWhitespace }) else {
            throw KafkaError(
                kind: .badConfiguration, name: "_INVALID_ARG",
                message: "The Kafka property bootstrap.servers is empty.",
                nextStep: "Specify at least one broker as host:port.")
        }
        for name in base.properties.keys.sorted() {
            guard let reason = ClientConfiguration.reserved[name] else { continue }
            throw KafkaError(
                kind: .badConfiguration, name: "_INVALID_ARG",
                message: "The Kafka property \(name) cannot be set, because \(reason).",
                nextStep: "Remove \(name) from the configuration.")
        }
    }

    private static func isKnown(_ name: String, to native: OpaquePointer) -> Bool {
        var size = 0
        return rd_kafka_conf_get(native, name, nil, &size) == RD_KAFKA_CONF_OK
    }

    private static func set(_ name: String, to value: String, in native: OpaquePointer) throws(KafkaError) {
        let (result, errorText) = withErrorText { text, size in rd_kafka_conf_set(native, name, value, text, size) }
        switch result {
        case RD_KAFKA_CONF_OK: return
        case RD_KAFKA_CONF_UNKNOWN:
            throw KafkaError(
                kind: .badConfiguration, name: "_INVALID_ARG",
                message: "The Kafka property \(name) does not exist: \(errorText)",
                nextStep: "Check its spelling against librdkafka's CONFIGURATION.md.")
        default:
            let shown = name.contains("password") || name.contains("secret") ? "(hidden)" : "\"\(value)\""
            throw KafkaError(
                kind: .badConfiguration, name: "_INVALID_ARG",
                message: "The Kafka property \(name) cannot be \(shown): \(errorText)",
                nextStep: "Correct the value of \(name).")
        }
    }
}

/// Calls a librdkafka function that writes its error message to a buffer.
///
/// - Returns: The function's result and the message.
func withErrorText<Outcome>(
    _ body: (UnsafeMutablePointer<CChar>, Int) -> Outcome
) -> (outcome: Outcome, text: String) {
    withUnsafeTemporaryAllocation(of: CChar.self, capacity: 512) { buffer in
        buffer.initialize(repeating: 0)
        let outcome = body(buffer.baseAddress!, buffer.count)
        return (outcome, String(cString: buffer.baseAddress!))
    }
}
