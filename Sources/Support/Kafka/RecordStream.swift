internal import OrchestraCRdKafka
internal import Synchronization

/// An event of a ``RecordStream``.
package enum RecordStreamEvent: Sendable, Hashable {
    case record(ConsumedRecord)
    /// The stream has reached the current end of a partition, and reading continues at `nextOffset`.
    ///
    /// The offset includes entries that are never delivered (transaction markers, aborted records and compacted
    /// records), so it can be compared with an end offset. The event repeats each time the stream catches up with new
    /// records.
    case endOfPartition(TopicPartition, nextOffset: Int64)
}

/// A pull-based stream of records from one or more partitions.
///
/// The stream has a bounded buffer and preserves the order within each partition. Only one task may read it at a time.
package final class RecordStream: Sendable {
    private let client: ClientHandle
    private let assignment: Assignment
    private let stream: PartitionStream
    private let wakeFetchers: FetcherWakeup
    private let pacer: Mutex<FetchPacer>
    private let failure = Mutex<KafkaError?>(nil)

    init(
        client: ClientHandle, assignment: Assignment, stream: PartitionStream, pacer: FetchPacer,
        wakeFetchers: FetcherWakeup
    ) {
        self.client = client
        self.assignment = assignment
        self.stream = stream
        self.wakeFetchers = wakeFetchers
        self.pacer = Mutex(pacer)
    }

    deinit {
        client.enqueue { [assignment, stream] in assignment.release($0, stream) }
    }

    /// Returns the available events, at least one and at most `maximumRecords`.
    ///
    /// If no event is available, the call suspends without blocking a thread.
    ///
    /// - Throws: ``KafkaError`` with one of these kinds:
    ///   - `offsetOutOfRange`, `unknownTopic` or `fatal`, after all earlier events have been delivered. The stream
    ///     cannot continue, so open a new one.
    ///   - `closed` if the stream or its consumer was closed, or the task was cancelled. Cancellation loses no events,
    ///     and the next call continues from the same position.
    package func next(maximumRecords: Int) async throws(KafkaError) -> [RecordStreamEvent] {
        while true {
            try stream.queue.check()
            stream.queue.arm()
            let events = poll(maximum: max(1, maximumRecords))
            if !events.isEmpty { return events }
            if let failure = failure.withLock({ $0 }) { throw failure }
            try await stream.queue.wait()
        }
    }

    /// Stops reading. Afterwards the partitions can be opened again.
    package func close() async {
        stream.queue.close()
        // This fails only if the client is closed, which releases all partitions.
        try? await client.run { [assignment, stream] in assignment.release($0, stream) }
    }

    private func poll(maximum: Int) -> [RecordStreamEvent] {
        guard failure.withLock({ $0 == nil }) else { return [] }
        var events: [RecordStreamEvent] = []
        var decoder = RecordDecoder(client.names)
        stream.queue.poll { event in
            if rd_kafka_event_type(event) == RD_KAFKA_EVENT_FETCH {
                while let message = rd_kafka_event_message_next(event) {
                    events.append(.record(decoder.record(message)))
                }
            } else if rd_kafka_event_type(event) == RD_KAFKA_EVENT_ERROR {
                let failure = ConsumerFailure(event, client.names)
                if failure.code == RD_KAFKA_RESP_ERR__PARTITION_EOF, let partition = failure.partition {
                    events.append(.endOfPartition(partition, nextOffset: failure.offset))
                } else if let error = failure.error(on: client) {
                    self.failure.withLock { $0 = error }
                    return false
                }
            }
            return events.count < maximum
        }
        if pacer.withLock({ $0.recordConsumed(records: events.count, bytes: decoder.bytes) }) {
            // This fails only while the client is closing, when fetching has stopped anyway.
            try? client.use { wakeFetchers($0) }
        }
        return events
    }
}
