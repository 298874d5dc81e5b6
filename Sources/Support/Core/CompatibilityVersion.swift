import Synchronization

/// The version of the wire protocol and of the stored formats.
///
/// Nodes whose versions differ by one run together and read each other's data. A release therefore changes a format in
/// two steps: one version learns to read the new form, and the next version starts to write it.
package enum CompatibilityVersion {
    private static let value = Atomic(1)

    /// The version of this process.
    package static var current: Int { value.load(ordering: .relaxed) }

    /// Returns whether this process can work with a node or with data of another version.
    package static func isCompatible(with other: Int) -> Bool { (current - 1...current + 1).contains(other) }

    /// Makes a test program pose as a later release. Call it before any node starts.
    package static func pretend(toBe version: Int) { value.store(version, ordering: .relaxed) }
}
