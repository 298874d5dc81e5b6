package import OrchestraCore

/// The name of an object in a ``BlobStore``, which is safe to append to a path or a URL.
///
/// Keys come from backup files, from stored records and from other nodes, so a store never receives unchecked text.
package struct ObjectKey: Sendable, Hashable {
    /// One or two names of the characters `a-z 0-9 _ -`, separated by a slash.
    package let path: String

    /// Checks a key.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the text is not a valid key.
    package init(_ text: String) throws(OrchestraError) {
        guard ObjectKey.nameCount(in: text) != nil else {
            throw OrchestraError(
                .invalidArgument, "\(String(text.prefix(100)).debugDescription) is not a valid key in the blob store.")
        }
        path = text
    }

    /// Returns whether a text is the key of a blob, which has the form `tenant/name`. The store's own objects, such as
    /// its id, have keys without a slash.
    package static func namesBlob(_ text: String) -> Bool { nameCount(in: text) == 2 }

    /// Returns the number of names in a key, or `nil` if the key is invalid.
    private static func nameCount(in text: String) -> Int? {
        let names = Array(text.utf8).split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false)
        guard names.count <= 2 else { return nil }
        for name in names {
            guard (1...255).contains(name.count), name.allSatisfy(isAllowed) else { return nil }
        }
        return names.count
    }

    private static func isAllowed(_ byte: UInt8) -> Bool {
        switch byte {
        case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "0")...UInt8(ascii: "9"): true
        case UInt8(ascii: "_"), UInt8(ascii: "-"): true
        default: false
        }
    }
}

/// The storage that holds the contents of blobs. All nodes of a cluster must use the same store.
///
/// All methods throw ``OrchestraError`` with `unavailable` if the store cannot be reached.
package protocol BlobStore: Sendable, CustomStringConvertible {
    /// Stores an object atomically and durably, and replaces any object with the same key.
    func write(_ bytes: [UInt8], to key: ObjectKey) async throws(OrchestraError)
    /// Returns an object, or `nil` if it does not exist.
    func read(_ key: ObjectKey) async throws(OrchestraError) -> [UInt8]?
    func contains(_ key: ObjectKey) async throws(OrchestraError) -> Bool
    /// Deletes an object if it exists.
    func delete(_ key: ObjectKey) async throws(OrchestraError)
}

/// The same operations for a key that has not been checked. They throw `invalidArgument` if it is not an ``ObjectKey``.
extension BlobStore {
    package func write(_ bytes: [UInt8], to key: String) async throws(OrchestraError) {
        try await write(bytes, to: ObjectKey(key))
    }

    package func read(_ key: String) async throws(OrchestraError) -> [UInt8]? { try await read(ObjectKey(key)) }
    package func contains(_ key: String) async throws(OrchestraError) -> Bool { try await contains(ObjectKey(key)) }
    package func delete(_ key: String) async throws(OrchestraError) { try await delete(ObjectKey(key)) }
}
