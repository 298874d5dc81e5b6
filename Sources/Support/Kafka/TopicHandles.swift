internal import OrchestraCRdKafka
internal import OrchestraCore
internal import Synchronization

/// A cache of librdkafka topic handles, which avoids a lookup in librdkafka for every record.
///
/// The cache is an array. There are few topics and callers usually pass the same string instance, so a linear search is
/// faster than hashing.
final class TopicHandles: Sendable {
    private struct Handle: @unchecked Sendable {
        // librdkafka's topic handles are reference counted and may be used from any thread.
        let raw: OpaquePointer
    }

    private let names: ClusterNames
    private let handles = Mutex<[(topic: String, handle: Handle)]>([])

    init(_ names: ClusterNames) { self.names = names }

    /// Returns the handle of a topic, or `nil` if librdkafka rejects the name.
    func handle(of topic: String, in client: OpaquePointer) -> OpaquePointer? {
        let handle = handles.withLock { handles -> Handle? in
            if let known = handles.first(where: { $0.topic == topic }) { return known.handle }
            guard let raw = rd_kafka_topic_new(client, names.kafkaName(of: topic), nil) else { return nil }
            let created = Handle(raw: raw)
            handles.append((topic, created))
            return created
        }
        return handle?.raw
    }

    /// Destroys all handles. Call it before their client is destroyed.
    func destroyAll() {
        let all = handles.withLock { handles in
            defer { handles = [] }
            return handles
        }
        for (_, handle) in all { rd_kafka_topic_destroy(handle.raw) }
    }
}

extension ProducerRecord {
    /// The total size of the key, value and headers, in bytes. librdkafka compares it with `message.max.bytes`.
    package var size: Int {
        let body = (key?.count ?? 0) + (value?.count ?? 0)
        return headers.reduce(body) { $0 + $1.name.utf8.count + ($1.value?.count ?? 0) }
    }

    /// The memory that the record occupies in the send queue, in bytes, including librdkafka's overhead.
    var queueSize: Int { size + 256 }

    /// Queues a copy of the record in librdkafka without blocking.
    ///
    /// - Parameter opaque: A pointer that librdkafka returns in the delivery report.
    func produce(
        to client: OpaquePointer, topics: TopicHandles, opaque: UnsafeMutableRawPointer?
    ) -> rd_kafka_resp_err_t {
        guard let topic = topics.handle(of: topic, in: client) else { return rd_kafka_last_error() }
        let native = nativeHeaders()
        let code = withBytes(of: key) { keyBytes in
            withBytes(of: value) { valueBytes in
                orchestra_produce(
                    client, topic, partition, keyBytes.baseAddress, keyBytes.count, valueBytes.baseAddress,
                    valueBytes.count, native, opaque)
            }
        }
        if code != RD_KAFKA_RESP_ERR_NO_ERROR, let native { rd_kafka_headers_destroy(native) }
        return code
    }

    private func nativeHeaders() -> OpaquePointer? {
        guard !headers.isEmpty, let native = rd_kafka_headers_new(headers.count) else { return nil }
        for header in headers {
            var name = header.name
            name.withUTF8 { name in
                withBytes(of: header.value) { value in
                    _ = name.withMemoryRebound(to: CChar.self) { name in
                        rd_kafka_header_add(native, name.baseAddress, name.count, value.baseAddress, value.count)
                    }
                }
            }
        }
        return native
    }
}

/// Calls `body` with a buffer whose address is `nil` only if `bytes` is `nil`. librdkafka uses the address to
/// distinguish an empty value from a tombstone.
private func withBytes<Outcome>(of bytes: Bytes?, _ body: (UnsafeRawBufferPointer) -> Outcome) -> Outcome {
    guard let bytes else { return body(UnsafeRawBufferPointer(start: nil, count: 0)) }
    guard !bytes.isEmpty else {
        return withUnsafeTemporaryAllocation(byteCount: 1, alignment: 1) { spare in
            body(UnsafeRawBufferPointer(start: spare.baseAddress, count: 0))
        }
    }
    return bytes.withUnsafeBytes(body)
}
