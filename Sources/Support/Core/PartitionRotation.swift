/// A round-robin order over the partitions of a topic.
///
/// A consumer is often assigned adjacent partitions, so the rotation uses a large stride to alternate between
/// consumers.
package struct PartitionRotation: Sendable, Hashable {
    /// The current partition.
    package private(set) var current: Int32
    private let count: Int32
    /// The step size. It is coprime with `count`, so the rotation visits every partition.
    private let stride: Int32

    /// Creates a rotation.
    ///
    /// - Parameters:
    ///   - count: The number of partitions. Values below 1 are treated as 1.
    ///   - first: Any number. Its magnitude modulo `count` is the first partition.
    package init(count: Int32, first: Int32 = 0) {
        self.count = max(count, 1)
        current = Int32(first.magnitude % UInt32(self.count))
        var stride = max(self.count / 8 * 5, 1)
        while PartitionRotation.greatestDivisor(stride, self.count) > 1 { stride += 1 }
        self.stride = stride
    }

    package mutating func advance() { current = Int32((Int64(current) + Int64(stride)) % Int64(count)) }

    private static func greatestDivisor(_ a: Int32, _ b: Int32) -> Int32 { b == 0 ? a : greatestDivisor(b, a % b) }
}
