internal import OrchestraCRdKafka
internal import OrchestraCore

/// The members and committed offsets of a consumer group.
package struct ConsumerGroupDescription: Sendable, Equatable {
    /// The client ids of the members, sorted and without duplicates.
    package var members: [String] = []
    /// The total number of partitions that are assigned to the members. It is 0 during a rebalance.
    package var assignedCount = 0
    /// The committed offsets. Partitions without a committed offset are absent.
    package var offsets: [TopicPartition: Int64] = [:]
}

extension Admin {
    /// Returns the members and committed offsets of a consumer group. Both are empty if the group does not exist.
    ///
    /// - Throws: ``KafkaError`` with `fatal` if the Kafka user lacks permission, or with `timedOut`, `retriable` or
    ///   `closed`.
    package func describeGroup(_ name: String, timeout: Duration) async throws(KafkaError)
        -> ConsumerGroupDescription
    {
        let deadline = ContinuousClock.now + timeout
        return try await client.run { [client] handle throws(KafkaError) in
            let request = GroupRequest(name: client.names.prefix + name, client: client, handle: handle)
            let (members, assignedCount) = try request.members(deadline: deadline)
            return try ConsumerGroupDescription(
                members: members, assignedCount: assignedCount, offsets: request.offsets(deadline: deadline))
        }
    }
}

/// Sends blocking requests about one consumer group. Use it only on the client's thread.
private struct GroupRequest {
    let name: String
    let client: ClientHandle
    let handle: OpaquePointer

    func members(deadline: ContinuousClock.Instant) throws(KafkaError) -> (ids: [String], assignedCount: Int) {
        let context = "list the members of the group \(name)"
        return try sendAdminRequest(
            RD_KAFKA_ADMIN_OP_DESCRIBECONSUMERGROUPS, context: context, of: client, handle: handle, deadline: deadline
        ) {
            options, _, queue in
            name.withCString { name in
                var names: [UnsafePointer<CChar>?] = [name]
                rd_kafka_DescribeConsumerGroups(handle, &names, 1, options, queue)
            }
        } read: { event throws(KafkaError) in
            var count = 0
            let result = rd_kafka_event_DescribeConsumerGroups_result(event)
            guard let groups = rd_kafka_DescribeConsumerGroups_result_groups(result, &count), count == 1,
                let group = groups[0]
            else { throw KafkaError(RD_KAFKA_RESP_ERR__BAD_MSG, context, on: client) }
            if let error = rd_kafka_ConsumerGroupDescription_error(group),
                rd_kafka_error_code(error) != RD_KAFKA_RESP_ERR_NO_ERROR
            {
                // Newer brokers return this error for a group that has never existed.
                if rd_kafka_error_code(error) == RD_KAFKA_RESP_ERR_GROUP_ID_NOT_FOUND { return ([], 0) }
                throw KafkaError(rd_kafka_error_code(error), context, on: client)
            }
            let members = (0..<rd_kafka_ConsumerGroupDescription_member_count(group)).compactMap { index in
                rd_kafka_ConsumerGroupDescription_member(group, index)
                    .flatMap { rd_kafka_MemberDescription_client_id($0) }.map { String(cString: $0) }
            }
            var assignedCount = 0
            for index in 0..<rd_kafka_ConsumerGroupDescription_member_count(group) {
                guard let member = rd_kafka_ConsumerGroupDescription_member(group, index),
                    let assignment = rd_kafka_MemberDescription_assignment(member),
                    let partitions = rd_kafka_MemberAssignment_partitions(assignment)
                else { continue }
                assignedCount += Int(partitions.pointee.cnt)
            }
            return (Set(members).sorted(), assignedCount)
        }
    }

    func offsets(deadline: ContinuousClock.Instant) throws(KafkaError) -> [TopicPartition: Int64] {
        let context = "fetch the offsets of the group \(name)"
        var requests: [OpaquePointer?] = [rd_kafka_ListConsumerGroupOffsets_new(name, nil)]
        defer { rd_kafka_ListConsumerGroupOffsets_destroy(requests[0]) }
        return try sendAdminRequest(
            RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPOFFSETS, context: context, of: client, handle: handle, deadline: deadline
        ) {
            options, _, queue in
            rd_kafka_ListConsumerGroupOffsets(handle, &requests, 1, options, queue)
        } read: { event throws(KafkaError) in
            var count = 0
            let result = rd_kafka_event_ListConsumerGroupOffsets_result(event)
            guard let groups = rd_kafka_ListConsumerGroupOffsets_result_groups(result, &count), count == 1,
                let group = groups[0], let list = rd_kafka_group_result_partitions(group)
            else { return [:] }
            let known = PartitionList.elements(of: list).filter { $0.offset >= 0 }
            return Dictionary(known.map { (TopicPartition($0, client.names), $0.offset) }) { first, _ in first }
        }
    }
}
