internal import OrchestraCRdKafka
internal import OrchestraCore

/// Copies librdkafka messages into ``ConsumedRecord`` values.
struct RecordDecoder {
    private let names: ClusterNames
    /// The topic of the previous record. Consecutive records usually share a topic, so this avoids most string
    /// allocations.
    private var lastTopic: (native: OpaquePointer, name: String)?
    /// The total size of the keys and values copied so far, in bytes.
    private(set) var bytes = 0

    init(_ names: ClusterNames) { self.names = names }

    mutating func record(_ message: UnsafePointer<rd_kafka_message_t>) -> ConsumedRecord {
        let native = message.pointee
        let value = native.payload.map { copy($0, native.len) }
        let key = native.key.map { copy($0, native.key_len) }
        return ConsumedRecord(
            topicPartition: TopicPartition(topic: topic(of: native), partition: native.partition),
            offset: native.offset, timestamp: timestamp(of: message), key: key, value: value,
            headers: headers(of: message))
    }

    private mutating func topic(of message: rd_kafka_message_t) -> String {
        if let lastTopic, lastTopic.native == message.rkt { return lastTopic.name }
        let kafkaName = String(cString: rd_kafka_topic_name(message.rkt))
        let name = names.topic(ofKafkaName: kafkaName) ?? kafkaName
        if let native = message.rkt { lastTopic = (native, name) }
        return name
    }

    private mutating func copy(_ start: UnsafeMutableRawPointer, _ count: Int) -> Bytes {
        bytes += count
        return Bytes(UnsafeRawBufferPointer(start: start, count: count))
    }

    private func timestamp(of message: UnsafePointer<rd_kafka_message_t>) -> Timestamp {
        var kind = RD_KAFKA_TIMESTAMP_NOT_AVAILABLE
        let milliseconds = rd_kafka_message_timestamp(message, &kind)
        let isKnown = kind != RD_KAFKA_TIMESTAMP_NOT_AVAILABLE
        return Timestamp(millisecondsSinceEpoch: isKnown ? max(0, milliseconds) : 0)
    }

    private func headers(of message: UnsafePointer<rd_kafka_message_t>) -> [RecordHeader] {
        var native: OpaquePointer?
        guard rd_kafka_message_headers(message, &native) == RD_KAFKA_RESP_ERR_NO_ERROR, let native else { return [] }
        let count = rd_kafka_header_cnt(native)
        var headers: [RecordHeader] = []
        headers.reserveCapacity(count)
        for index in 0..<count {
            var name: UnsafePointer<CChar>?
            var value: UnsafeRawPointer?
            var length = 0
            let code = rd_kafka_header_get_all(native, index, &name, &value, &length)
            guard code == RD_KAFKA_RESP_ERR_NO_ERROR, let name else { break }
            headers.append(
                RecordHeader(
                    name: String(cString: name),
                    value: value.map { Bytes(UnsafeRawBufferPointer(start: $0, count: length)) }))
        }
        return headers
    }
}

/// An error event from a consumer's queue.
struct ConsumerFailure {
    var code: rd_kafka_resp_err_t
    var errorText: String
    var isFatal: Bool
    var partition: TopicPartition?
    /// The next offset to read, if this is an end-of-partition event.
    var offset: Int64

    init(_ event: OpaquePointer, _ names: ClusterNames) {
        code = rd_kafka_event_error(event)
        errorText = rd_kafka_event_error_string(event).map { String(cString: $0) } ?? ""
        isFatal = rd_kafka_event_error_is_fatal(event) != 0
        offset = -1
        guard let native = rd_kafka_event_topic_partition(event) else { return }
        partition = TopicPartition(native.pointee, names)
        offset = native.pointee.offset
        rd_kafka_topic_partition_destroy(native)
    }

    /// Returns the error to report to the reader, or `nil` if librdkafka retries the operation automatically.
    func error(on client: ClientHandle) -> KafkaError? {
        let context = partition.map { "read \($0)" } ?? "read from Kafka"
        let kind = KafkaError.kind(of: code)
        if isFatal {
            return KafkaError(code, context, detail: errorText, kind: kind == .fenced ? .fenced : .fatal, on: client)
        }
        switch kind {
        case .offsetOutOfRange, .unknownTopic, .fatal, .fenced:
            return KafkaError(code, context, detail: errorText, on: client)
        default:
            return nil
        }
    }
}

/// Decides when to notify librdkafka that a consumer's queue has free capacity again.
///
/// librdkafka stops fetching when a consumer's queue is full, which provides this module's backpressure. Version 2.0.2
/// then rechecks the queue only once per second. Waking the fetchers each time half the queue has been consumed keeps
/// them busy. Later versions have `fetch.queue.backoff.ms` for this purpose.
struct FetchPacer {
    private let records: Int
    private let bytes: Int
    private var consumedRecords = 0
    private var consumedBytes = 0

    init(queuedRecords: Int, queuedBytes: Int) {
        records = max(1, queuedRecords / 2)
        bytes = max(1, queuedBytes / 2)
    }

    /// Counts consumed records.
    ///
    /// - Returns: Whether to wake the fetchers now.
    mutating func recordConsumed(records count: Int, bytes size: Int) -> Bool {
        consumedRecords += count
        consumedBytes += size
        guard consumedRecords >= records || consumedBytes >= bytes else { return false }
        consumedRecords = 0
        consumedBytes = 0
        return true
    }
}

extension ClientConfiguration {
    /// The default fetch settings of consumers.
    ///
    /// A consumer prefetches enough to keep its reader busy, but not so much that megabyte-sized records exhaust
    /// memory. Each open stream holds at most one queue and one fetch response in memory.
    static let consumerDefaults = [
        "fetch.error.backoff.ms": "100",
        "queued.min.messages": "10000",
        "queued.max.messages.kbytes": "16384",
        "fetch.message.max.bytes": "1048576",
        "fetch.max.bytes": "8388608",
        // The delay before a full queue is checked again. See `FetcherWakeup` for versions without this property.
        "fetch.queue.backoff.ms": "10",
    ]

    /// The fixed properties of all consumers, which never store or commit offsets automatically.
    static let consumerFixed = [
        "enable.auto.commit": "false",
        "enable.auto.offset.store": "false",
    ]

    func makePacer() -> FetchPacer {
        FetchPacer(
            queuedRecords: value(of: "queued.min.messages").flatMap { Int($0) } ?? 10_000,
            queuedBytes: (value(of: "queued.max.messages.kbytes").flatMap { Int($0) } ?? 16_384) * 1024)
    }
}

/// Wakes librdkafka's fetcher threads so that they recheck their queues.
///
/// In librdkafka 2.0.2, setting the SASL credentials to their current values is the only call that wakes these threads
/// without another effect. The credentials are ignored if the SASL mechanism does not use a user name.
struct FetcherWakeup: Sendable {
    private let username: String
    private let password: String

    init(_ configuration: ClientConfiguration) {
        username = configuration.value(of: "sasl.username") ?? configuration.value(of: "sasl.user.name") ?? "-"
        password = configuration.value(of: "sasl.password") ?? "-"
    }

    func callAsFunction(_ client: OpaquePointer) {
        if let error = rd_kafka_sasl_set_credentials(client, username, password) { rd_kafka_error_destroy(error) }
    }
}
