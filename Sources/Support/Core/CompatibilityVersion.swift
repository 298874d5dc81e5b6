import Synchronization

/// The version of the wire protocol and of the stored formats.
///
/// Nodes whose versions differ by one run together and read each other's data. A release therefore changes a format in
/// two steps: one version learns to read the new form, and the next version starts to write it.
package enum CompatibilityVersion {
    /// The version of the first release. Development builds had version 1, and their data cannot be read. Version 2 is
    /// unused, so that those builds also refuse this one.
    package static let firstRelease = 3

    private static let value = Atomic(firstRelease)

    /// The version of this process.
    package static var current: Int { value.load(ordering: .relaxed) }

    /// The oldest version whose nodes and data this process can work with.
    package static var oldestSupported: Int { max(current - 1, firstRelease) }

    /// Returns whether this process can work with a node or with data of another version.
    package static func isCompatible(with other: Int) -> Bool { (oldestSupported...current + 1).contains(other) }

    /// Makes a test program pose as a later release. Call it before any node starts.
    package static func pretend(toBe version: Int) { value.store(version, ordering: .relaxed) }
}
