/// A tenant, which owns the grains and workflows whose keys start with `~NAME~`.
///
/// Keys are compared by byte, because the rest of a key may start with a combining character that merges with the `~`.
package struct Tenant: Sendable, Hashable, Codable {
    /// The owner of grains that belong to no tenant.
    package static let none = Tenant(name: "")

    /// The name of the tenant, which is empty for ``none``.
    package let name: String

    private static let mark = UInt8(ascii: "~")

    private init(name: String) { self.name = name }

    /// Creates a tenant, or returns `nil` unless the name is 1 to 40 of the characters `a-z 0-9 -`.
    package init?(_ name: String) {
        guard (1...40).contains(name.utf8.count),
            name.utf8.allSatisfy({ (0x61...0x7A).contains($0) || (0x30...0x39).contains($0) || $0 == 0x2D })
        else { return nil }
        self.name = name
    }

    /// Creates a tenant from the stored ``name`` of one.
    package init(stored name: String) { self.name = name }

    /// Creates the tenant that owns a key.
    package init(owning key: String) {
        let bytes = key.utf8.dropFirst()
        let end = key.utf8.first == Tenant.mark ? bytes.firstIndex(of: Tenant.mark) : nil
        name = end.map { String(key[bytes.startIndex..<$0]) } ?? ""
    }

    private var prefix: String { name.isEmpty ? "" : "~\(name)~" }

    package func owns(_ key: String) -> Bool {
        name.isEmpty ? key.utf8.first != Tenant.mark : key.utf8.starts(with: prefix.utf8)
    }

    /// Returns the cluster-wide key for a name by adding the tenant's prefix, unless the name already has it.
    package func key(_ name: String) -> String { name.utf8.starts(with: prefix.utf8) ? name : prefix + name }

    /// Returns a key without this tenant's prefix.
    package func localName(of key: String) -> String {
        owns(key) ? String(decoding: key.utf8.dropFirst(prefix.utf8.count), as: UTF8.self) : key
    }

    /// Resolves a name that this tenant's code uses to a key that belongs to the tenant.
    ///
    /// - Throws: ``OrchestraError`` with `forbidden` if code without a tenant names a key of a tenant.
    package func resolve(_ name: String) throws(OrchestraError) -> String {
        let key = key(name)
        guard owns(key) else {
            throw OrchestraError(
                .forbidden,
                "The key \"\(name.prefix(100))\" belongs to a tenant, but the code that uses it has no tenant.",
                nextStep: "Use a key that does not begin with ~, or use acrossTenants.")
        }
        return key
    }

    /// Removes this tenant's prefix wherever it occurs, so that texts are equal if they differ only in how they spell
    /// keys.
    package func removingPrefixes(from text: String) -> String {
        guard !name.isEmpty else { return text }
        return String(decoding: Array(text.utf8).replacing(prefix.utf8, with: EmptyCollection()), as: UTF8.self)
    }
}
