import OrchestraCore

/// The workflow ids that only one user can start, such as those of the user's idempotency keys.
///
/// Other users can compute such an id, so it cannot rely on secrecy. It ends in a digest of its user instead: 40
/// hexadecimal digits, a hyphen, and 16 digits for the user.
package enum PersonalWorkflowID {
    private static let nameLength = 40
    private static let tagLength = 16

    /// Returns an id for a user.
    ///
    /// - Parameters:
    ///   - digest: At least 40 lowercase hexadecimal digits that distinguish the id from the user's other ids.
    ///   - ownerID: The user's ``Caller/ownerID``.
    package static func id(digest: String, ownerID: String) -> String {
        "\(digest.prefix(nameLength))-\(tag(of: ownerID))"
    }

    /// Throws `conflict` if a workflow's key is a personal id of another user, or that of one of its descendants.
    static func check(_ key: String, isAvailableTo user: Caller) throws(OrchestraError) {
        let name = Tenant(owning: key).localName(of: key)
        // The ids of descendants continue after a dot.
        let parts = name.utf8.prefix { $0 != UInt8(ascii: ".") }.split(
            separator: UInt8(ascii: "-"), omittingEmptySubsequences: false)
        guard parts.map(\.count) == [nameLength, tagLength], parts.joined().allSatisfy(isDigit) else { return }
        if let ownerID = user.ownerID, parts[1].elementsEqual(tag(of: ownerID).utf8) { return }
        throw OrchestraError(
            .conflict, "The id \"\(name)\" is reserved for the idempotency keys of another user.",
            nextStep: "Choose an id of another form.")
    }

    private static func tag(of ownerID: String) -> Substring { shortDigest(of: ownerID).prefix(tagLength) }

    private static func isDigit(_ byte: UInt8) -> Bool { "0123456789abcdef".utf8.contains(byte) }
}
