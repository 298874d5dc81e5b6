/// Returns the Murmur2 hash of a key, as Kafka's Java client computes it.
///
/// The result matches `org.apache.kafka.common.utils.Utils.murmur2`, so records from clients that use Kafka's default
/// partitioner reach the partition that Orchestra expects.
///
/// - Parameter bytes: The serialized key.
/// - Returns: The signed 32-bit hash. For example, the hash of `foobar` is -790332482.
package func murmur2(_ bytes: some Collection<UInt8>) -> Int32 {
    bytes.withContiguousStorageIfAvailable { hash($0) } ?? Array(bytes).withUnsafeBufferPointer { hash($0) }
}

private func hash(_ bytes: UnsafeBufferPointer<UInt8>) -> Int32 {
    let multiplier: UInt32 = 0x5bd1_e995
    let shift: UInt32 = 24
    var hash: UInt32 = 0x9747_b28c ^ UInt32(truncatingIfNeeded: bytes.count)
    var offset = 0
    // Local stores hash whole values with this function, so it must be fast in a development build too.
    while let start = bytes.baseAddress, offset + 4 <= bytes.count {
        var word = UInt32(littleEndian: UnsafeRawPointer(start + offset).loadUnaligned(as: UInt32.self))
        word &*= multiplier
        word ^= word >> shift
        word &*= multiplier
        hash = (hash &* multiplier) ^ word
        offset += 4
    }
    if offset < bytes.count {
        let word = bytes[offset...].reversed().reduce(UInt32(0)) { $0 << 8 | UInt32($1) }
        hash = (hash ^ word) &* multiplier
    }
    hash = (hash ^ (hash >> 13)) &* multiplier
    hash ^= hash >> 15
    return Int32(bitPattern: hash)
}

/// Returns the partition of a key under Kafka's default partitioner: `(murmur2(key) & 0x7fffffff) % count`.
///
/// - Precondition: `count` is at least 1.
public func partition(forKey key: some Collection<UInt8>, count: Int32) -> Int32 {
    precondition(count > 0, "The partition count must be at least 1, but it is \(count).")
    return (murmur2(key) & 0x7fff_ffff) % count
}
