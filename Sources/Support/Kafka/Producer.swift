package import Logging
internal import OrchestraCRdKafka
internal import OrchestraCore
internal import Synchronization

/// An idempotent Kafka producer.
///
/// Each record is acknowledged by all replicas and is written only once, even if librdkafka retries after a network
/// error. Records that one task sends to one partition keep their order.
///
/// The number and total size of outstanding records are limited. At the limit, `send` fails immediately with
/// `queueFull` instead of waiting, so that the caller can reject its own request.
///
/// Under load, records linger for one millisecond to form batches, because the cost to the broker and its consumers is
/// per batch. An isolated record gains nothing from lingering and is sent immediately.
package final class Producer: Sendable {
    /// The limits on outstanding records, which have been sent but have not yet succeeded or failed.
    package struct Bounds: Sendable, Hashable {
        /// The maximum number of records.
        package var records: Int
        /// The maximum total size, in bytes. It counts keys, values, headers and 256 bytes of overhead per record.
        package var bytes: Int

        /// Creates limits.
        ///
        /// - Parameters:
        ///   - records: The maximum number of records. The default is 10,000.
        ///   - bytes: The maximum total size, in bytes. The default is 32 MiB.
        package init(records: Int = 10_000, bytes: Int = 32 << 20) {
            self.records = records
            self.bytes = bytes
        }
    }

    /// Distinguishes isolated records from records that are part of a burst.
    struct BurstDetector {
        /// How long records wait to form a batch. librdkafka waits only in whole milliseconds.
        static let linger = Duration.milliseconds(1)
        /// How long batching stays on after two records have arrived less than `linger` apart.
        static let burstDuration = Duration.milliseconds(100)

        private var last: ContinuousClock.Instant?
        private var burstEnd: ContinuousClock.Instant?

        /// Registers the arrival of a record, and returns whether it is outside a burst.
        mutating func isIsolated(at now: ContinuousClock.Instant) -> Bool {
            if let last = exchange(&last, with: now), now - last < BurstDetector.linger {
                burstEnd = now + BurstDetector.burstDuration
            }
            return now >= burstEnd ?? now
        }
    }

    private let burstDetector = Mutex(BurstDetector())
    private let client: ClientHandle
    private let topics: TopicHandles
    private let outstanding: Outstanding

    /// Creates a producer, which connects in the background.
    ///
    /// - Throws: ``KafkaError`` with `badConfiguration` if the Kafka configuration is invalid.
    package init(
        _ configuration: KafkaConfiguration, bounds: Bounds = Bounds(), logger: Logger
    ) throws(KafkaError) {
        let properties = ClientConfiguration(
            configuration, role: .producer,
            defaults: [
                "linger.ms": "\(BurstDetector.linger.wholeMilliseconds)",
                "message.timeout.ms": "30000",
                // `Outstanding` enforces the limits, so librdkafka's own limits are set slightly higher.
                "queue.buffering.max.messages": "\(bounds.records + 1)",
                "queue.buffering.max.kbytes": "\(bounds.bytes / 1024 + 8192)",
            ],
            fixed: ["enable.idempotence": "true"])
        let outstanding = Outstanding(bounds: bounds)
        self.outstanding = outstanding
        topics = TopicHandles(configuration.names)
        let outage = OutageMonitor.shared(configuration, logger: logger)
        client = try ClientHandle(
            properties, name: "\(configuration.clientID)/producer", logger: logger,
            onDelivery: { message in Producer.delivered(message, outstanding: outstanding, outage: outage) })
    }

    deinit {
        client.beginClosing(finally: finish(timeout: .zero))
    }

    /// Sends one record.
    ///
    /// - Returns: The record's offset, after all replicas have acknowledged it.
    /// - Throws: ``KafkaError`` with one of these kinds:
    ///   - `queueFull`, immediately, if too many records are outstanding.
    ///   - `timedOut` if the record was definitely not written within `message.timeout.ms` (30 seconds by default).
    ///   - `outcomeUnknown` if the record may have been written.
    ///   - `fatal` if the producer must be closed and replaced.
    ///   - `tooLarge`, `unknownTopic` or `closed`.
    package func send(_ record: ProducerRecord) async throws(KafkaError) -> Int64 {
        let outcome: Result<Int64, KafkaError> = await withCheckedContinuation { continuation in
            submit(record) { continuation.resume(returning: $0) }
        }
        return try outcome.get()
    }

    /// Sends records in order, without waiting for one acknowledgement before sending the next record.
    ///
    /// - Returns: The offset or error of each record, after all records have completed. See ``send(_:)->Int64`` for the
    ///   errors.
    package func send(_ records: [ProducerRecord]) async -> [Result<Int64, KafkaError>] {
        guard !records.isEmpty else { return [] }
        return await withCheckedContinuation { continuation in
            let collector = Collector(count: records.count) { continuation.resume(returning: $0) }
            for (index, record) in records.enumerated() {
                submit(record) { collector.set(index, to: $0) }
            }
        }
    }

    /// Waits for outstanding records and closes the producer.
    ///
    /// Records that do not complete in time fail with `closed` or `outcomeUnknown`. Later sends fail with `closed`.
    ///
    /// - Parameter timeout: How long to wait for acknowledgements.
    package func close(timeout: Duration) async {
        await client.close(finally: finish(timeout: timeout))
    }

    private func finish(timeout: Duration) -> ClientHandle.Job {
        { [topics] handle in
            let milliseconds = Int32(clamping: max(0, timeout.wholeMilliseconds))
            // A flush also runs the delivery report callbacks.
            if rd_kafka_flush(handle, milliseconds) != RD_KAFKA_RESP_ERR_NO_ERROR {
                rd_kafka_purge(handle, RD_KAFKA_PURGE_F_QUEUE | RD_KAFKA_PURGE_F_INFLIGHT)
                // Only the delivery reports of the purged records remain, so this loop terminates.
                while rd_kafka_flush(handle, 100) != RD_KAFKA_RESP_ERR_NO_ERROR {}
            }
            topics.destroyAll()
        }
    }

    private func submit(_ record: ProducerRecord, _ completion: @escaping Delivery.Completion) {
        let size = record.queueSize
        guard outstanding.reserve(size) else {
            completion(.failure(outstanding.full(client.name)))
            return
        }
        let delivery = Delivery(size: size, completion: completion)
        let opaque = Unmanaged.passRetained(delivery)
        do {
            let code = try client.use { record.produce(to: $0, topics: topics, opaque: opaque.toOpaque()) }
            guard code != RD_KAFKA_RESP_ERR_NO_ERROR else { return flushIfIsolated() }
            opaque.release()
            outstanding.release(size)
            completion(.failure(sendError(for: record, code)))
        } catch {
            opaque.release()
            outstanding.release(size)
            completion(.failure(error))
        }
    }

    private func flushIfIsolated() {
        guard burstDetector.withLock({ $0.isIsolated(at: .now) }) else { return }
        // A flush ignores `linger.ms`, and it also runs the delivery report callbacks.
        client.enqueue { rd_kafka_flush($0, 1) }
    }

    private func sendError(for record: ProducerRecord, _ code: rd_kafka_resp_err_t) -> KafkaError {
        let isFatal = code == RD_KAFKA_RESP_ERR__FATAL || code == RD_KAFKA_RESP_ERR__FENCED
        return KafkaError(code, "send \(record)", kind: isFatal ? .fatal : nil, on: client)
    }

    /// Handles a delivery report on the client's thread.
    private static func delivered(
        _ message: UnsafePointer<rd_kafka_message_t>, outstanding: Outstanding, outage: OutageMonitor
    ) {
        guard let opaque = message.pointee._private else { return }
        let delivery = Unmanaged<Delivery>.fromOpaque(opaque).takeRetainedValue()
        outstanding.release(delivery.size)
        delivery.completion(outcome(of: message, outage))
    }

    private static func outcome(
        of message: UnsafePointer<rd_kafka_message_t>, _ outage: OutageMonitor
    ) -> Result<Int64, KafkaError> {
        let code = message.pointee.err
        guard code != RD_KAFKA_RESP_ERR_NO_ERROR else { return .success(message.pointee.offset) }
        let topic = String(cString: rd_kafka_topic_name(message.pointee.rkt))
        let context = "send a record of \(message.pointee.len) bytes for \(topic)[\(message.pointee.partition)]"
        let mayBeWritten = rd_kafka_message_status(message) == RD_KAFKA_MSG_STATUS_POSSIBLY_PERSISTED
        return .failure(
            KafkaError(code, context, kind: mayBeWritten ? .outcomeUnknown : nil, outage: outage))
    }
}

/// An outstanding record. librdkafka stores it as the message's opaque pointer.
private final class Delivery: Sendable {
    typealias Completion = @Sendable (Result<Int64, KafkaError>) -> Void

    let size: Int
    let completion: Completion

    init(size: Int, completion: @escaping Completion) {
        self.size = size
        self.completion = completion
    }
}

/// Counts outstanding records and enforces the producer's limits.
private final class Outstanding: Sendable {
    private let bounds: Producer.Bounds
    private let used = Mutex((records: 0, bytes: 0))

    init(bounds: Producer.Bounds) {
        self.bounds = bounds
    }

    /// Reserves capacity for a record, and returns `false` if there is none.
    ///
    /// A record that exceeds the byte limit is accepted if no other record is outstanding. `message.max.bytes` still
    /// applies to it.
    func reserve(_ size: Int) -> Bool {
        used.withLock { used in
            guard used.records < bounds.records, used.records == 0 || used.bytes + size <= bounds.bytes else {
                return false
            }
            used.records += 1
            used.bytes += size
            return true
        }
    }

    func release(_ size: Int) {
        used.withLock { used in
            used.records -= 1
            used.bytes -= size
        }
    }

    func full(_ name: String) -> KafkaError {
        let (records, bytes) = used.withLock { $0 }
        return KafkaError(
            kind: .queueFull, name: "_QUEUE_FULL",
            message: "The producer \(name) has \(records) outstanding records with a total of \(bytes) bytes. "
                + "Its limits are \(bounds.records) records and \(bounds.bytes) bytes.",
            nextStep: "Retry after the outstanding records have completed.")
    }
}

/// Collects the results of a batch.
private final class Collector: Sendable {
    private struct State {
        var results: [Result<Int64, KafkaError>?]
        var missing: Int
    }

    private let state: Mutex<State>
    private let completion: @Sendable ([Result<Int64, KafkaError>]) -> Void

    init(count: Int, completion: @escaping @Sendable ([Result<Int64, KafkaError>]) -> Void) {
        state = Mutex(State(results: Array(repeating: nil, count: count), missing: count))
        self.completion = completion
    }

    func set(_ index: Int, to result: Result<Int64, KafkaError>) {
        let complete = state.withLock { state -> [Result<Int64, KafkaError>]? in
            precondition(state.results[index] == nil, "Record \(index) completed twice.")
            state.results[index] = result
            state.missing -= 1
            return state.missing == 0 ? state.results.map { $0! } : nil
        }
        if let complete { completion(complete) }
    }
}
