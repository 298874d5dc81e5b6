package import OrchestraCore

/// The storage that holds the contents of blobs. All nodes of a cluster must use the same store.
///
/// A key is a relative path of the characters `a-z 0-9 _ - /`. All methods throw ``OrchestraError`` with `unavailable`
/// if the store cannot be reached.
package protocol BlobStore: Sendable, CustomStringConvertible {
    /// Stores an object atomically and durably, and replaces any object with the same key.
    func write(_ bytes: [UInt8], to key: String) async throws(OrchestraError)
    /// Returns an object, or `nil` if it does not exist.
    func read(_ key: String) async throws(OrchestraError) -> [UInt8]?
    func contains(_ key: String) async throws(OrchestraError) -> Bool
    /// Deletes an object if it exists.
    func delete(_ key: String) async throws(OrchestraError)
}
