package import OrchestraCore

/// The id that a user has chosen for a new workflow.
///
/// It cannot be the id of another workflow's child or of another user's idempotency key, and it leaves room for the ids
/// of its own children. The rules depend only on the text and the user, so they also hold while the silos are
/// unreachable.
///
/// The id of an authenticated user has only characters that need no escaping in a URL's path or in a shell, so that it
/// cannot make an approver name another request. Callers with full access need only use Unicode's composed form. Swift
/// treats all spellings of a text as equal, but they are different keys.
package struct ChosenWorkflowID: Sendable {
    /// The maximum length in bytes, including the tenant's prefix.
    package static let maximumLength = GrainID.maximumKeyLength - 12
    private static let punctuation = Set("-_.:@+".utf8)

    /// The workflow's key in the cluster.
    package let key: String

    /// Checks an id.
    ///
    /// - Parameters:
    ///   - key: The id with its tenant's prefix.
    ///   - user: The user who starts the workflow.
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the id is empty, too long or has a character
    ///   that is not allowed, and with `conflict` if it is reserved for a child workflow or for another user.
    package init(_ key: String, of user: Caller) throws(OrchestraError) {
        try PersonalWorkflowID.check(key, isAvailableTo: user)
        try ChosenWorkflowID.checkLength(of: key)
        let name = Tenant(owning: key).localName(of: key)
        guard !user.isRestricted || ChosenWorkflowID.needsNoEscaping(name) else {
            throw OrchestraError(
                .invalidArgument,
                "The id \"\(name.escapingInvisibleCharacters)\" has a character that is not allowed in its place.",
                nextStep: "Use only the characters A-Z a-z 0-9 - _ . : @ +, and do not begin with a dot or a hyphen.")
        }
        guard name.isComposed else {
            throw OrchestraError(
                .invalidArgument, "The id \"\(name)\" is not in Unicode's composed form, so it can imitate another id.",
                nextStep: "Normalize the id to NFC.")
        }
        if let step = StepID(child: name) {
            throw OrchestraError(
                .conflict, "The id \"\(name)\" is reserved for a child of the workflow \"\(step.workflow)\".",
                nextStep: "Choose an id that does not end in a dot and a number.")
        }
        self.key = try GrainID(type: WorkflowGrain.type, key: key).key
    }

    private static func needsNoEscaping(_ name: String) -> Bool {
        // HTTP clients remove the segments `.` and `..` from a path, and a command reads `-x` as an option.
        guard name.utf8.first != UInt8(ascii: "."), name.utf8.first != UInt8(ascii: "-") else { return false }
        return name.utf8.allSatisfy { byte in
            switch Unicode.Scalar(byte) {
            case "A"..."Z", "a"..."z", "0"..."9": true
            default: punctuation.contains(byte)
            }
        }
    }

    /// Throws `invalidArgument` if an id with its tenant's prefix leaves no room for the ids of children.
    package static func checkLength(of key: String) throws(OrchestraError) {
        let surplus = key.utf8.count - maximumLength
        guard surplus > 0 else { return }
        let length = Tenant(owning: key).localName(of: key).utf8.count
        throw OrchestraError(
            .invalidArgument, "The id is too long at \(length) bytes.",
            nextStep: "Use at most \(length - surplus) bytes, so that the ids of child workflows also fit.")
    }
}
