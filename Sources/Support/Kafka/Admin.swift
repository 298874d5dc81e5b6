package import Logging
internal import OrchestraCRdKafka
internal import OrchestraCore

/// A topic to be created.
package struct TopicSpecification: Sendable, Hashable {
    package var name: String
    package var partitions: Int32
    /// The number of replicas of each partition, or -1 for the broker's default.
    package var replicationFactor: Int16
    /// Kafka's topic configuration, such as `cleanup.policy`.
    package var configuration: [String: String]

    package init(
        name: String, partitions: Int32, replicationFactor: Int16 = 1, configuration: [String: String] = [:]
    ) {
        self.name = name
        self.partitions = partitions
        self.replicationFactor = replicationFactor
        self.configuration = configuration
    }
}

/// The number of brokers in the Kafka cluster and the replication factors of its topics.
package struct Replication: Sendable, Hashable {
    /// The number of brokers.
    package var brokers: Int
    /// The lowest replica count among the partitions of each topic.
    package var replicationFactors: [String: Int]

    package init(brokers: Int, replicationFactors: [String: Int]) {
        self.brokers = brokers
        self.replicationFactors = replicationFactors
    }
}

/// A Kafka admin client that creates topics and describes topics and consumer groups.
package final class Admin: Sendable {
    let client: ClientHandle

    /// Creates an admin client.
    ///
    /// - Throws: ``KafkaError`` with `badConfiguration` if the Kafka configuration is invalid.
    /// - Parameter isolation: With `readCommitted`, an end offset stops at the first open transaction.
    package init(_ configuration: KafkaConfiguration, isolation: Isolation = .readUncommitted, logger: Logger)
        throws(KafkaError)
    {
        // The client is a consumer, because a producer's metadata request for a topic may create that topic.
        // Metadata expires quickly, because librdkafka 2.8 corrupts its cache when a cached topic returns with a new
        // id.
        let properties = ClientConfiguration(
            configuration, role: .consumer, defaults: ["statistics.interval.ms": "0", "metadata.max.age.ms": "100"],
            fixed: [
                "allow.auto.create.topics": "false",
                "isolation.level": isolation == .readCommitted ? "read_committed" : "read_uncommitted",
            ])
        client = try ClientHandle(properties, name: "\(configuration.clientID)/admin", logger: logger)
    }

    /// Runs `body` with a new admin client, and closes the client afterwards.
    ///
    /// - Throws: ``KafkaError`` with `badConfiguration`, or the error that `body` throws.
    package static func with<Value>(
        _ configuration: KafkaConfiguration, logger: Logger, _ body: (Admin) async throws -> Value
    ) async throws -> Value {
        let admin = try Admin(configuration, logger: logger)
        do {
            let value = try await body(admin)
            await admin.close()
            return value
        } catch {
            await admin.close()
            throw error
        }
    }

    deinit {
        client.beginClosing()
    }

    /// Creates topics and waits until they appear in the cluster's metadata with all their partitions.
    ///
    /// A topic that already exists keeps its partitions and configuration.
    ///
    /// - Throws: ``KafkaError`` with `badConfiguration` and the broker's message if the broker rejects a
    ///   specification, or with `timedOut`, `retriable`, `fatal` or `closed`.
    package func create(_ topics: [TopicSpecification], timeout: Duration) async throws(KafkaError) {
        guard !topics.isEmpty else { return }
        let deadline = ContinuousClock.now + timeout
        try await client.run { [client] handle throws(KafkaError) in
            let request = try CreateTopicsRequest(topics, client: client, handle: handle)
            try request.perform(deadline: deadline)
        }
        try await client.run { [client] handle throws(KafkaError) in
            var missing = Set(topics.map(\.name))
            var backoff = Backoff(minimum: .milliseconds(10), maximum: .milliseconds(200))
            while true {
                let counts = try Metadata.allPartitionCounts(
                    handle, client, timeoutMilliseconds: Admin.milliseconds(until: deadline))
                missing.subtract(counts.keys)
                if missing.isEmpty { return }
                guard ContinuousClock.now < deadline else {
                    throw KafkaError(
                        RD_KAFKA_RESP_ERR__TIMED_OUT, "find the new topics \(missing.sorted())", on: client)
                }
                // Serve callbacks during the backoff before the next metadata request.
                rd_kafka_poll(handle, Int32(backoff.next().wholeMilliseconds))
            }
        }
    }

    /// Returns the number of partitions of each of the cluster's topics.
    package func allPartitionCounts(timeout: Duration) async throws(KafkaError) -> [String: Int32] {
        try await client.run { [client] handle throws(KafkaError) in
            try Metadata.allPartitionCounts(
                handle, client, timeoutMilliseconds: Admin.milliseconds(until: .now + timeout))
        }
    }

    /// Returns the number of partitions of each topic.
    ///
    /// - Returns: The counts by topic. Topics that do not exist are absent.
    /// - Throws: ``KafkaError`` with `timedOut`, `retriable`, `fatal` or `closed`.
    package func partitionCounts(
        of topics: [String], timeout: Duration
    ) async throws(KafkaError) -> [String: Int32] {
        let deadline = ContinuousClock.now + timeout
        return try await client.run { [client] handle throws(KafkaError) in
            let wanted = Set(topics)
            return try Metadata.allPartitionCounts(
                handle, client, timeoutMilliseconds: Admin.milliseconds(until: deadline)
            ).filter { wanted.contains($0.key) }
        }
    }

    /// Returns the number of brokers and the replication factor of each topic.
    ///
    /// - Throws: ``KafkaError`` with `timedOut`, `retriable`, `fatal` or `closed`.
    package func replication(timeout: Duration) async throws(KafkaError) -> Replication {
        let deadline = ContinuousClock.now + timeout
        return try await client.run { [client] handle throws(KafkaError) in
            try Metadata.replication(
                handle, client, timeoutMilliseconds: Admin.milliseconds(until: deadline))
        }
    }

    /// Returns the oldest offset of a partition and the offset after its newest record, committed or not.
    ///
    /// - Throws: ``KafkaError`` with `unknownTopic`, `timedOut`, `retriable`, `fatal` or `closed`.
    package func watermarks(
        of partition: TopicPartition, timeout: Duration
    ) async throws(KafkaError) -> (low: Int64, high: Int64) {
        let deadline = ContinuousClock.now + timeout
        return try await client.run { [client] handle throws(KafkaError) in
            var low: Int64 = 0
            var high: Int64 = 0
            let code = rd_kafka_query_watermark_offsets(
                handle, client.names.kafkaName(of: partition.topic), partition.partition, &low, &high,
                Admin.milliseconds(until: deadline))
            guard code == RD_KAFKA_RESP_ERR_NO_ERROR else {
                throw KafkaError(code, "fetch the offsets of \(partition)", on: client)
            }
            return (low, high)
        }
    }

    /// Returns configuration values of a topic, including those that it inherits from the broker's defaults.
    ///
    /// - Parameter names: The Kafka names of the settings, such as `delete.retention.ms`.
    /// - Returns: The values by name. Settings that the broker does not know are absent.
    /// - Throws: ``KafkaError`` with `fatal` if the Kafka user lacks permission, or with `unknownTopic`, `timedOut`,
    ///   `retriable` or `closed`.
    package func configuration(
        of topic: String, _ names: Set<String>, timeout: Duration
    ) async throws(KafkaError) -> [String: String] {
        let deadline = ContinuousClock.now + timeout
        return try await client.run { [client] handle throws(KafkaError) in
            try DescribeTopicRequest(topic: topic, client: client, handle: handle)
                .perform(deadline: deadline).filter { names.contains($0.key) }
        }
    }

    /// Closes the client. Later calls fail with `closed`.
    package func close() async {
        await client.close()
    }

    static func milliseconds(until deadline: ContinuousClock.Instant) -> Int32 {
        Int32(clamping: max(1, (deadline - .now).wholeMilliseconds))
    }
}

/// Sends one admin request and blocks until its response arrives. Call it on the client's thread.
///
/// - Parameters:
///   - send: Sends the request. It receives the request options, the timeout that they contain, and the queue for the
///     response.
///   - read: Extracts the result from the response event.
func sendAdminRequest<Response>(
    _ operation: rd_kafka_admin_op_t, context: String, of client: ClientHandle, handle: OpaquePointer,
    deadline: ContinuousClock.Instant,
    send: (_ options: OpaquePointer?, _ timeoutMilliseconds: Int32, _ queue: OpaquePointer?) -> Void,
    read: (_ event: OpaquePointer) throws(KafkaError) -> Response
) throws(KafkaError) -> Response {
    let timeout = Admin.milliseconds(until: deadline)
    let options = rd_kafka_AdminOptions_new(handle, operation)
    defer { rd_kafka_AdminOptions_destroy(options) }
    _ = withErrorText { text, size in
        rd_kafka_AdminOptions_set_request_timeout(options, timeout, text, size)
    }
    let queue = rd_kafka_queue_new(handle)
    defer { rd_kafka_queue_destroy(queue) }
    send(options, timeout, queue)
    // The request has its own timeout. The longer timeout here is only a safeguard.
    guard let event = rd_kafka_queue_poll(queue, timeout &+ 1000) else {
        throw KafkaError(RD_KAFKA_RESP_ERR__TIMED_OUT, context, on: client)
    }
    defer { rd_kafka_event_destroy(event) }
    let code = rd_kafka_event_error(event)
    guard code == RD_KAFKA_RESP_ERR_NO_ERROR else {
        let errorText = rd_kafka_event_error_string(event).map { String(cString: $0) }
        throw KafkaError(code, context, detail: errorText, on: client)
    }
    return try read(event)
}

/// A blocking DescribeConfigs request. Use it only on the client's thread.
private struct DescribeTopicRequest {
    let topic: String
    let client: ClientHandle
    let handle: OpaquePointer

    func perform(deadline: ContinuousClock.Instant) throws(KafkaError) -> [String: String] {
        let context = "read the configuration of the topic \(topic)"
        guard let resource = rd_kafka_ConfigResource_new(RD_KAFKA_RESOURCE_TOPIC, client.names.kafkaName(of: topic))
        else {
            throw KafkaError(RD_KAFKA_RESP_ERR__INVALID_ARG, context, on: client)
        }
        defer { rd_kafka_ConfigResource_destroy(resource) }
        var resources: [OpaquePointer?] = [resource]
        return try sendAdminRequest(
            RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS, context: context, of: client, handle: handle, deadline: deadline
        ) {
            options, _, queue in
            rd_kafka_DescribeConfigs(handle, &resources, 1, options, queue)
        } read: { event throws(KafkaError) in
            try values(rd_kafka_event_DescribeConfigs_result(event), context)
        }
    }

    private func values(_ result: OpaquePointer?, _ context: String) throws(KafkaError) -> [String: String] {
        var count = 0
        guard let result, let resources = rd_kafka_DescribeConfigs_result_resources(result, &count), count == 1 else {
            throw KafkaError(RD_KAFKA_RESP_ERR__BAD_MSG, context, on: client)
        }
        let code = rd_kafka_ConfigResource_error(resources[0])
        guard code == RD_KAFKA_RESP_ERR_NO_ERROR else {
            let errorText = rd_kafka_ConfigResource_error_string(resources[0]).map { String(cString: $0) }
            throw KafkaError(code, context, detail: errorText, on: client)
        }
        var values: [String: String] = [:]
        let entries = rd_kafka_ConfigResource_configs(resources[0], &count)
        for entry in UnsafeBufferPointer(start: entries, count: count) {
            guard let entry, let name = rd_kafka_ConfigEntry_name(entry), let value = rd_kafka_ConfigEntry_value(entry)
            else { continue }
            values[String(cString: name)] = String(cString: value)
        }
        return values
    }
}

/// A blocking CreateTopics request. Use it only on the client's thread.
private final class CreateTopicsRequest {
    private let client: ClientHandle
    private let handle: OpaquePointer
    private var topics: [OpaquePointer?] = []

    init(_ specifications: [TopicSpecification], client: ClientHandle, handle: OpaquePointer) throws(KafkaError) {
        self.client = client
        self.handle = handle
        for topic in specifications {
            let (native, errorText) = withErrorText { text, size in
                rd_kafka_NewTopic_new(
                    client.names.kafkaName(of: topic.name), topic.partitions, Int32(topic.replicationFactor), text, size
                )
            }
            guard let native else {
                throw KafkaError(
                    RD_KAFKA_RESP_ERR__INVALID_ARG, "create the topic \"\(topic.name)\"", detail: errorText, on: client)
            }
            topics.append(native)
            for (name, value) in topic.configuration {
                let code = rd_kafka_NewTopic_set_config(native, name, value)
                guard code == RD_KAFKA_RESP_ERR_NO_ERROR else {
                    throw KafkaError(code, "set \(name)=\(value) on the topic \(topic.name)", on: client)
                }
            }
        }
    }

    deinit {
        for topic in topics { rd_kafka_NewTopic_destroy(topic) }
    }

    func perform(deadline: ContinuousClock.Instant) throws(KafkaError) {
        try sendAdminRequest(
            RD_KAFKA_ADMIN_OP_CREATETOPICS, context: "create topics", of: client, handle: handle, deadline: deadline
        ) {
            options, timeout, queue in
            // The operation timeout is how long the broker waits for the new topics to propagate to all brokers.
            _ = withErrorText { text, size in
                rd_kafka_AdminOptions_set_operation_timeout(options, timeout, text, size)
            }
            rd_kafka_CreateTopics(handle, &topics, topics.count, options, queue)
        } read: { event throws(KafkaError) in
            try check(rd_kafka_event_CreateTopics_result(event))
        }
    }

    private func check(_ result: OpaquePointer?) throws(KafkaError) {
        var count = 0
        guard let result, let responses = rd_kafka_CreateTopics_result_topics(result, &count) else { return }
        for response in UnsafeBufferPointer(start: responses, count: count) {
            let code = rd_kafka_topic_result_error(response)
            guard code != RD_KAFKA_RESP_ERR_NO_ERROR, code != RD_KAFKA_RESP_ERR_TOPIC_ALREADY_EXISTS else { continue }
            let name = rd_kafka_topic_result_name(response).map { String(cString: $0) } ?? ""
            let errorText = rd_kafka_topic_result_error_string(response).map { String(cString: $0) }
            throw KafkaError(code, "create the topic \(name)", detail: errorText, on: client)
        }
    }
}
