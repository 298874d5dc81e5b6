package import Logging
internal import OrchestraCRdKafka
internal import OrchestraCore
internal import Synchronization

/// An event that a member of a consumer group receives.
package enum GroupEvent: Sendable, Hashable {
    case record(ConsumedRecord)
    /// The group assigned these partitions to this member.
    case assigned([TopicPartition])
    /// The group is revoking these partitions. This member keeps them until the next call of `next`, for at most one
    /// session timeout, and should commit their offsets before then.
    case revoked([TopicPartition])
    /// This member lost these partitions because its heartbeats did not reach the group. Another member may already
    /// have read them, and commits for them are rejected.
    case lost([TopicPartition])
    /// The member has reached the current end of a partition. The next record is at `nextOffset` or later. The offset
    /// includes entries that are never delivered, such as transaction markers.
    case endOfPartition(TopicPartition, nextOffset: Int64)
}

/// A member of a consumer group, for workers that process every record at least once.
///
/// Partitions are assigned with the range strategy, which revokes all partitions from all members during a rebalance.
/// The sticky strategies are not used, because librdkafka 2.0.2 can lose assignments with them. A slow member keeps its
/// partitions as long as its process is alive, as determined by `sessionTimeout`, because tasks have their own
/// deadlines.
package final class GroupConsumer: Sendable {
    private let client: ClientHandle
    private let membership: GroupMembership
    private let pacer: Mutex<FetchPacer>
    private let wakeFetchers: FetcherWakeup
    /// A task that wakes the reader periodically. librdkafka leaves the group if the consumer is not polled within
    /// `max.poll.interval.ms`, even when there are no records.
    private let keepAliveTask: Task<Void, any Error>

    /// Creates a consumer that joins a group in the background. A group without committed offsets starts at the oldest
    /// records.
    ///
    /// - Parameters:
    ///   - groupID: The id of the group.
    ///   - topics: The topics to subscribe to.
    ///   - instanceID: An id that enables static membership. A process that returns with the same id within
    ///     `sessionTimeout` gets its partitions back without a rebalance, and closing the consumer does not release
    ///     them.
    ///   - sessionTimeout: How long a member can miss heartbeats before the group removes it. The default is 10
    ///     seconds.
    /// - Throws: ``KafkaError`` with `badConfiguration` if the Kafka configuration is invalid.
    package init(
        _ configuration: KafkaConfiguration, groupID: String, topics: [String], instanceID: String? = nil,
        sessionTimeout: Duration = .seconds(10), logger: Logger
    ) throws(KafkaError) {
        let session = max(1000, sessionTimeout.wholeMilliseconds)
        var fixed = ClientConfiguration.consumerFixed
        fixed["group.id"] = configuration.names.prefix + groupID
        fixed["group.instance.id"] = instanceID
        fixed["session.timeout.ms"] = "\(session)"
        fixed["isolation.level"] = "read_committed"
        fixed["enable.partition.eof"] = "true"
        fixed["auto.offset.reset"] = "earliest"
        fixed["partition.assignment.strategy"] = "range"
        var defaults = ClientConfiguration.consumerDefaults
        defaults["heartbeat.interval.ms"] = "\(min(1000, session / 3))"
        defaults["max.poll.interval.ms"] = "\(max(300_000, session))"
        // A long fetch wait adds little latency, because a rebalance involves waiting for the group anyway.
        defaults["fetch.wait.max.ms"] = "500"
        // Quickly discover new partitions, and a topic that is created after its consumers have started.
        defaults["topic.metadata.refresh.interval.ms"] = "2000"
        var properties = ClientConfiguration(configuration, role: .consumer, defaults: defaults, fixed: fixed)
        properties.events = RD_KAFKA_EVENT_ERROR | RD_KAFKA_EVENT_REBALANCE
        pacer = Mutex(properties.makePacer())
        wakeFetchers = FetcherWakeup(properties)
        let longestWait =
            Duration.milliseconds(properties.value(of: "max.poll.interval.ms").flatMap { Int($0) } ?? 300_000) / 5
        let client = try ClientHandle(properties, name: "\(configuration.clientID)/\(groupID)", logger: logger)
        self.client = client
        // This fails only after `close`, which cannot have been called yet.
        let queue = try client.use { NativePointer(raw: rd_kafka_queue_get_consumer($0)) }
        membership = GroupMembership(
            client: client, queue: WakingQueue(queue.raw, name: client.name), revocationTimeout: .milliseconds(session))
        // Use one long-lived task. A timer in `next` would be created for every batch and stay in memory for a minute.
        keepAliveTask = Task { [queue = membership.queue] in
            while true {
                try await Task.sleep(for: longestWait)
                queue.wake()
            }
        }
        let code = try client.use { handle in
            PartitionList.with(topics.map { TopicPartition($0) }, names: client.names) {
                rd_kafka_subscribe(handle, $0)
            }
        }
        guard code == RD_KAFKA_RESP_ERR_NO_ERROR else {
            throw KafkaError(code, "subscribe to \(topics)", kind: .badConfiguration, on: client)
        }
    }

    deinit {
        keepAliveTask.cancel()
        client.beginClosing(finally: { [membership] in membership.leave($0) })
    }

    /// Returns the available events, at least one and at most `maximumRecords`.
    ///
    /// If no event is available, the call suspends without blocking a thread. A rebalance event is always the last in
    /// its batch. Calling this method acknowledges a revocation that the previous call returned. Only one task may call
    /// it at a time.
    ///
    /// - Throws: ``KafkaError`` with one of these kinds:
    ///   - `unknownTopic` if a topic does not exist yet. Call again, because the consumer keeps checking for the topic.
    ///   - `fenced` if another process uses the same `instanceID`, or `fatal`. Close this consumer.
    ///   - `closed` if the consumer was closed or the task was cancelled. Cancellation loses no events, and the next
    ///     call continues from the same position.
    package func next(maximumRecords: Int) async throws(KafkaError) -> [GroupEvent] {
        if membership.hasOpenRevocation {
            try await client.run { [membership] in membership.acknowledgeRevocation($0) }
        }
        while true {
            try membership.queue.check()
            if let failure = membership.nextFailure() { throw failure }
            membership.queue.arm()
            var (events, change) = poll(maximum: max(1, maximumRecords))
            if let change {
                events.append(try await client.run { [membership] in membership.apply(change, $0) })
            }
            if !events.isEmpty { return events }
            if let failure = membership.nextFailure() { throw failure }
            try await membership.queue.wait()
        }
    }

    /// Commits offsets for the group.
    ///
    /// - Parameter nextOffsets: The next offset to read in each partition.
    /// - Throws: ``KafkaError`` with `fenced` if the group has reassigned the partitions, or with `retriable`,
    ///   `timedOut` or `closed`.
    package func commit(_ nextOffsets: [TopicPartition: Int64]) async throws(KafkaError) {
        guard !nextOffsets.isEmpty else { return }
        let outcome: Result<Void, KafkaError> = await withCheckedContinuation { continuation in
            membership.commit(nextOffsets, continuation)
        }
        try outcome.get()
    }

    /// Returns a partition's end offset as of the latest fetch response, or `nil` if there has been no response.
    package func knownEnd(of partition: TopicPartition) -> Int64? {
        var low: Int64 = -1
        var high: Int64 = -1
        let topic = client.names.kafkaName(of: partition.topic)
        let code = try? client.use { handle in
            rd_kafka_get_watermark_offsets(handle, topic, partition.partition, &low, &high)
        }
        return code == RD_KAFKA_RESP_ERR_NO_ERROR && high >= 0 ? high : nil
    }

    /// Stops fetching from partitions. They remain assigned to this member.
    package func pause(_ partitions: [TopicPartition]) {
        client.enqueue { [names = client.names] handle in
            _ = PartitionList.with(partitions, names: names) { rd_kafka_pause_partitions(handle, $0) }
        }
    }

    /// Resumes fetching at the position where ``next(maximumRecords:)`` stopped.
    package func resume(_ partitions: [TopicPartition]) {
        client.enqueue { [wakeFetchers, names = client.names] handle in
            _ = PartitionList.with(partitions, names: names) { rd_kafka_resume_partitions(handle, $0) }
            wakeFetchers(handle)
        }
    }

    /// Whether Kafka is unreachable or was unreachable a moment ago. If so, the outage explains any lost partitions.
    package var isKafkaUnavailable: Bool { client.outage.explainsFailure() }

    /// Gives the partitions back to the group, even if the consumer has an `instanceID`. Only ``close()`` may follow.
    ///
    /// The method returns when the consumer has asked to leave the group, or when the task is cancelled.
    package func unsubscribe() async {
        client.enqueue { _ = rd_kafka_unsubscribe($0) }
        // librdkafka leaves after the revocation has been acknowledged, and reports that only by clearing the member
        // id.
        while !Task.isCancelled {
            let isMember = try? await client.run { [self] handle throws(KafkaError) in
                if let change = poll(maximum: .max).change { _ = membership.apply(change, handle) }
                membership.acknowledgeRevocation(handle)
                return GroupConsumer.isMember(handle)
            }
            guard isMember == true else { return }
            try? await Task.sleep(for: .milliseconds(10))
        }
    }

    /// Leaves the group and joins it again, which makes the group rebalance. The reader receives the usual events.
    package func rejoin(topics: [String]) async {
        client.enqueue { _ = rd_kafka_unsubscribe($0) }
        // The consumer leaves after the reader has acknowledged the revocation, which must precede the next join.
        for _ in 0..<100 where !Task.isCancelled {
            let isMember = try? await client.run { handle throws(KafkaError) in GroupConsumer.isMember(handle) }
            guard isMember == true else { break }
            try? await Task.sleep(for: .milliseconds(50))
        }
        client.enqueue { [names = client.names] handle in
            _ = PartitionList.with(topics.map { TopicPartition($0) }, names: names) { rd_kafka_subscribe(handle, $0) }
        }
    }

    private static func isMember(_ handle: OpaquePointer) -> Bool {
        guard let id = rd_kafka_memberid(handle) else { return false }
        defer { rd_kafka_mem_free(handle, id) }
        return id.pointee != 0
    }

    /// Leaves the group and closes the consumer. The group reassigns its partitions immediately, unless the consumer
    /// has an `instanceID`.
    package func close() async {
        keepAliveTask.cancel()
        membership.queue.close()
        await client.close(finally: { [membership] in membership.leave($0) })
        membership.failCommits()
    }

    private func poll(maximum: Int) -> (events: [GroupEvent], change: GroupMembership.Change?) {
        var events: [GroupEvent] = []
        var change: GroupMembership.Change?
        var decoder = RecordDecoder(client.names)
        membership.queue.poll { event in
            switch rd_kafka_event_type(event) {
            case RD_KAFKA_EVENT_FETCH:
                while let message = rd_kafka_event_message_next(event) {
                    events.append(.record(decoder.record(message)))
                }
                return events.count < maximum
            case RD_KAFKA_EVENT_REBALANCE:
                change = GroupMembership.Change(event, client.names)
                return false
            case RD_KAFKA_EVENT_ERROR:
                let failure = ConsumerFailure(event, client.names)
                guard failure.code == RD_KAFKA_RESP_ERR__PARTITION_EOF, let partition = failure.partition else {
                    return !membership.recordFailure(failure)
                }
                events.append(.endOfPartition(partition, nextOffset: failure.offset))
                return events.count < maximum
            default:
                return true
            }
        }
        if pacer.withLock({ $0.recordConsumed(records: events.count, bytes: decoder.bytes) }) {
            // This fails only while the client is closing, when fetching has stopped anyway.
            try? client.use { wakeFetchers($0) }
        }
        return (events, change)
    }
}

extension TopicPartition {
    /// Creates a subscription entry, which has a topic but no partition.
    fileprivate init(_ topic: String) {
        self.init(topic: topic, partition: RD_KAFKA_PARTITION_UA)
    }
}
