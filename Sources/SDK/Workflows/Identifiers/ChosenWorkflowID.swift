package import OrchestraCore

/// The id that a user has chosen for a new workflow.
///
/// It cannot be the id of another workflow's child or of another user's idempotency key, and it leaves room for the ids
/// of its own children. The rules depend only on the text and the user, so they also hold while the silos are
/// unreachable.
///
/// It is also in Unicode's composed form. Swift treats all spellings of a text as equal, but they are different keys,
/// so a table that is keyed by strings would otherwise mix up the workflows of two users. It has no characters
/// that the command line replaces, so an exact copy of a displayed id names the same workflow. It can still have
/// invisible characters, and letters that look like others.
package struct ChosenWorkflowID: Sendable {
    /// The maximum length in bytes, including the tenant's prefix.
    package static let maximumLength = GrainID.maximumKeyLength - 12

    /// The workflow's key in the cluster.
    package let key: String

    /// Checks an id.
    ///
    /// - Parameters:
    ///   - key: The id with its tenant's prefix.
    ///   - user: The user who starts the workflow.
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the id is empty, too long, not composed or not
    ///   displayable, and with `conflict` if it is reserved for a child workflow or for another user.
    package init(_ key: String, of user: Caller) throws(OrchestraError) {
        try PersonalWorkflowID.check(key, isAvailableTo: user)
        try ChosenWorkflowID.checkLength(of: key)
        let name = Tenant(owning: key).localName(of: key)
        guard name.isComposed else {
            throw OrchestraError(
                .invalidArgument, "The id \"\(name)\" is not in Unicode's composed form, so it can imitate another id.",
                nextStep: "Normalize the id to NFC.")
        }
        guard name.isEmpty || ChosenWorkflowID.isDisplayedUnchanged(name) else {
            throw OrchestraError(
                .invalidArgument, "The id has a control character or white space with which it can imitate another id.",
                nextStep: "Use only single spaces between words, and no control characters.")
        }
        if let step = StepID(child: name) {
            throw OrchestraError(
                .conflict, "The id \"\(name)\" is reserved for a child of the workflow \"\(step.workflow)\".",
                nextStep: "Choose an id that does not end in a dot and a number.")
        }
        self.key = try GrainID(type: WorkflowGrain.type, key: key).key
    }

    private static func isDisplayedUnchanged(_ name: String) -> Bool {
        let words = name.unicodeScalars.split(separator: " ", omittingEmptySubsequences: false)
        return !words.contains(where: \.isEmpty)
            && !words.joined().contains { scalar in
                let properties = scalar.properties
                return properties.generalCategory == .control || properties.isBidiControl || properties.isWhitespace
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
