internal import OrchestraCRdKafka
internal import OrchestraCore

extension Admin {
    /// Increases the number of partitions of a topic.
    ///
    /// - Parameter count: The new total number of partitions.
    /// - Throws: ``KafkaError`` if the broker rejects the request, for example because the Kafka user lacks the
    ///   permission Alter or the topic already has that many partitions.
    package func addPartitions(to topic: String, total count: Int32, timeout: Duration) async throws(KafkaError) {
        let deadline = ContinuousClock.now + timeout
        try await client.run { [client] handle throws(KafkaError) in
            let context = "add partitions to the topic \(topic)"
            let (request, errorText) = withErrorText { text, size in
                rd_kafka_NewPartitions_new(client.names.kafkaName(of: topic), Int(count), text, size)
            }
            guard let request else {
                throw KafkaError(RD_KAFKA_RESP_ERR__INVALID_ARG, context, detail: errorText, on: client)
            }
            defer { rd_kafka_NewPartitions_destroy(request) }
            var requests: [OpaquePointer?] = [request]
            try sendAdminRequest(
                RD_KAFKA_ADMIN_OP_CREATEPARTITIONS, context: context, of: client, handle: handle, deadline: deadline
            ) {
                options, _, queue in
                rd_kafka_CreatePartitions(handle, &requests, 1, options, queue)
            } read: { event throws(KafkaError) in
                var count = 0
                guard let result = rd_kafka_event_CreatePartitions_result(event),
                    let responses = rd_kafka_CreatePartitions_result_topics(result, &count), count == 1
                else { throw KafkaError(RD_KAFKA_RESP_ERR__BAD_MSG, context, on: client) }
                let code = rd_kafka_topic_result_error(responses[0])
                guard code == RD_KAFKA_RESP_ERR_NO_ERROR else {
                    let errorText = rd_kafka_topic_result_error_string(responses[0]).map { String(cString: $0) }
                    throw KafkaError(code, context, detail: errorText, on: client)
                }
            }
        }
    }
}
