package import Logging
internal import OrchestraCRdKafka
internal import OrchestraCore
internal import Synchronization

/// The position at which to start reading a partition.
package enum StartOffset: Sendable, Hashable {
    /// The oldest retained record.
    case beginning
    /// The position after the newest record.
    case end
    /// A specific offset. Reading fails with `offsetOutOfRange` if it does not exist.
    case offset(Int64)

    fileprivate var native: Int64 {
        switch self {
        case .beginning: Int64(RD_KAFKA_OFFSET_BEGINNING)
        case .end: Int64(RD_KAFKA_OFFSET_END)
        case .offset(let offset): offset
        }
    }
}

/// The isolation level, which determines the records that a consumer receives.
package enum Isolation: Sendable, Hashable {
    /// Only committed records, up to the first open transaction.
    case readCommitted
    /// All records, including those of open and aborted transactions.
    case readUncommitted
}

/// A consumer that reads manually assigned partitions through one client, without a consumer group or committed
/// offsets.
///
/// Each call of ``open(_:)`` returns a stream with its own bounded buffer. librdkafka stops fetching for a stream whose
/// buffer is full, so a slow reader neither delays other streams nor increases memory use.
package final class PartitionConsumer: Sendable {
    private let client: ClientHandle
    private let assignment: Assignment
    private let makePacer: @Sendable () -> FetchPacer
    private let wakeFetchers: FetcherWakeup

    /// Creates a consumer, which connects in the background.
    ///
    /// - Parameter wait: The maximum time that the broker holds a fetch request. A partition that is opened while the
    ///   others are idle may wait this long for its first fetch. Shorter values cause more requests. The default is 200
    ///   ms.
    /// - Throws: ``KafkaError`` with `badConfiguration` if the Kafka configuration is invalid.
    package init(
        _ configuration: KafkaConfiguration, isolation: Isolation, wait: Duration = .milliseconds(200), logger: Logger
    ) throws(KafkaError) {
        var fixed = ClientConfiguration.consumerFixed
        // librdkafka requires a group id even for manual assignment. No offsets are ever committed for this group.
        fixed["group.id"] = "\(configuration.names.prefix)\(configuration.clientID).partitions"
        fixed["isolation.level"] = isolation == .readCommitted ? "read_committed" : "read_uncommitted"
        fixed["enable.partition.eof"] = "true"
        fixed["auto.offset.reset"] = "error"
        var defaults = ClientConfiguration.consumerDefaults
        defaults["fetch.wait.max.ms"] = "\(wait.wholeMilliseconds)"
        var properties = ClientConfiguration(configuration, role: .consumer, defaults: defaults, fixed: fixed)
        properties.events = RD_KAFKA_EVENT_ERROR
        let settled = properties
        makePacer = { settled.makePacer() }
        wakeFetchers = FetcherWakeup(properties)
        let client = try ClientHandle(properties, name: "\(configuration.clientID)/consumer", logger: logger)
        self.client = client
        assignment = Assignment(client: client)
        client.enqueue { handle in
            // Client-level events arrive in the consumer queue, which this class does not read. Forward them to the
            // client's thread, which logs the errors.
            let group = rd_kafka_queue_get_consumer(handle)
            let main = rd_kafka_queue_get_main(handle)
            rd_kafka_queue_forward(group, main)
            rd_kafka_queue_destroy(main)
            rd_kafka_queue_destroy(group)
        }
    }

    deinit {
        client.beginClosing(finally: { [assignment] _ in assignment.releaseAll() })
    }

    /// Starts reading partitions as one stream.
    ///
    /// The records of each partition arrive in order, interleaved with those of the other partitions.
    ///
    /// - Parameter starts: The start position of each partition. None of the partitions may already be open.
    /// - Returns: The stream. Close it to stop reading.
    /// - Throws: ``KafkaError`` with one of these kinds:
    ///   - `unknownTopic` if a topic or partition does not exist.
    ///   - `retriable` if a partition is still open.
    ///   - `timedOut` if no broker responds within 10 seconds.
    ///   - `fatal` or `closed`.
    package func open(_ starts: [TopicPartition: StartOffset]) async throws(KafkaError) -> RecordStream {
        let stream = try await client.run { [assignment] in assignment.open($0, starts.mapValues(\.native)) }
        return RecordStream(
            client: client, assignment: assignment, stream: stream, pacer: makePacer(), wakeFetchers: wakeFetchers)
    }

    /// Closes the consumer and all its streams. Their readers fail with `closed`.
    package func close() async {
        await client.close(finally: { [assignment] _ in assignment.releaseAll() })
    }
}

/// The queue of one stream, and the partition queues that are forwarded to it.
final class PartitionStream: Sendable {
    let queue: WakingQueue
    let partitions: [TopicPartition]
    fileprivate let partitionQueues: [NativePointer]

    fileprivate init(queue: WakingQueue, partitions: [TopicPartition], partitionQueues: [NativePointer]) {
        self.queue = queue
        self.partitions = partitions
        self.partitionQueues = partitionQueues
    }
}

/// Tracks the open partitions of a client and their streams. Call its methods only on the client's thread.
final class Assignment: Sendable {
    private struct State {
        var streams: [ObjectIdentifier: PartitionStream] = [:]
        var open: Set<TopicPartition> = []
        /// The cached partition counts. A topic's count never decreases.
        var counts: [String: Int32] = [:]
    }

    /// The timeout of the metadata request that is sent when a topic is first opened.
    private static let metadataTimeoutMilliseconds: Int32 = 10_000

    private let client: ClientHandle
    private let state = Mutex(State())

    init(client: ClientHandle) {
        self.client = client
    }

    func open(_ handle: OpaquePointer, _ starts: [TopicPartition: Int64]) -> Result<PartitionStream, KafkaError> {
        do throws(KafkaError) {
            try check(handle, starts.keys.sorted())
        } catch {
            return .failure(error)
        }
        let partitions = starts.keys.sorted()
        let native: OpaquePointer = rd_kafka_queue_new(handle)
        let partitionQueues = partitions.compactMap { partition in
            rd_kafka_queue_get_partition(handle, client.names.kafkaName(of: partition.topic), partition.partition)
                .map { NativePointer(raw: $0) }
        }
        // Set up forwarding first, because the assignment keeps any forwarding that already exists.
        for queue in partitionQueues { rd_kafka_queue_forward(queue.raw, native) }
        let stream = PartitionStream(
            queue: WakingQueue(native, name: "\(client.name) \(Assignment.summary(partitions))"),
            partitions: partitions, partitionQueues: partitionQueues)
        let error = PartitionList.with(starts, names: client.names) { rd_kafka_incremental_assign(handle, $0) }
        if let failure = CallFailure(consuming: error) {
            destroy(stream)
            return .failure(KafkaError(failure.code, "open partitions", detail: failure.message, on: client))
        }
        state.withLock { state in
            state.streams[ObjectIdentifier(stream)] = stream
            state.open.formUnion(partitions)
        }
        return .success(stream)
    }

    /// Stops reading a stream's partitions. Afterwards they can be opened again.
    func release(_ handle: OpaquePointer, _ stream: PartitionStream) {
        let wasOpen = state.withLock { state in
            state.open.subtract(stream.partitions)
            return state.streams.removeValue(forKey: ObjectIdentifier(stream)) != nil
        }
        guard wasOpen else { return }
        stream.queue.close()
        let error = PartitionList.with(stream.partitions, names: client.names) {
            rd_kafka_incremental_unassign(handle, $0)
        }
        if let error { rd_kafka_error_destroy(error) }
        // librdkafka stops the fetchers asynchronously on its main thread, and then clears the forwarding of their
        // queues. That must not clear the forwarding of a later `open`. The following call waits for that thread.
        var ignored: UnsafeMutablePointer<rd_kafka_topic_partition_list_t>?
        if rd_kafka_assignment(handle, &ignored) == RD_KAFKA_RESP_ERR_NO_ERROR, let ignored {
            rd_kafka_topic_partition_list_destroy(ignored)
        }
        destroy(stream)
    }

    /// Destroys all streams when the client closes. Destroying the client stops the fetchers.
    func releaseAll() {
        let streams = state.withLock { state in
            defer { state.streams = [:] }
            return state.streams
        }
        for stream in streams.values { destroy(stream) }
    }

    private func destroy(_ stream: PartitionStream) {
        for queue in stream.partitionQueues {
            rd_kafka_queue_forward(queue.raw, nil)
            rd_kafka_queue_destroy(queue.raw)
        }
        stream.queue.destroy()
    }

    /// Checks that the partitions exist and are not already open. librdkafka reports an unknown partition only in a log
    /// message, and only after a long delay.
    private func check(_ handle: OpaquePointer, _ partitions: [TopicPartition]) throws(KafkaError) {
        for partition in partitions {
            guard !state.withLock({ $0.open.contains(partition) }) else {
                throw KafkaError(
                    kind: .retriable, name: "_CONFLICT",
                    message: "The partition \(partition) is already open in \(client.name).",
                    nextStep: "Close the stream that reads it first.")
            }
            if let count = state.withLock({ $0.counts[partition.topic] }), partition.partition < count { continue }
            let count = try Metadata.partitionCount(
                of: partition.topic, handle, client, timeoutMilliseconds: Assignment.metadataTimeoutMilliseconds)
            state.withLock { $0.counts[partition.topic] = count ?? 0 }
            guard let count, (0..<count).contains(partition.partition) else {
                throw KafkaError(
                    RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART, "open \(partition)",
                    detail: count.map { "the topic has \($0) partitions" } ?? "the topic does not exist", on: client)
            }
        }
    }

    private static func summary(_ partitions: [TopicPartition]) -> String {
        guard let first = partitions.first else { return "(no partitions)" }
        return partitions.count == 1 ? "\(first)" : "\(first) and \(partitions.count - 1) more"
    }
}
