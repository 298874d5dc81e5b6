/// The status of a partition on one silo, as shown to operators.
package struct PartitionReport: Sendable, Equatable, Codable {
    package var partition: Int32
    package var silo: String
    /// The name of a ``PartitionLifecycle/State``.
    package var state: String
    /// Whether the silo is the assigned owner according to its own view.
    package var isAssigned: Bool
    /// The changelog offset of the silo's claim, if it owns the partition. It increases with each change of owner.
    package var claim: Int64?
    /// The number of grains.
    package var grains: Int
    /// The size of the partition's state, in bytes.
    package var stateBytes: Int
    /// The sequence number of the last commit that the silo knows about.
    package var sequence: Int64
    /// The number of changelog offsets left to read during a restore. Compaction may have removed some of them.
    package var unread: Int64?
    /// The reason that the partition has stopped, with instructions for recovery.
    package var failure: String?
}
