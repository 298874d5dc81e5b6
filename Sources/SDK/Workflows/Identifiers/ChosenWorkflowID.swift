package import OrchestraCore

/// The id that a user has chosen for a new workflow.
///
/// It cannot be the id of another workflow's child, and it leaves room for the ids of its own children. The rules
/// depend only on the text, so they also hold while the silos are unreachable.
package struct ChosenWorkflowID: Sendable {
    /// The maximum length in bytes, including the tenant's prefix.
    package static let maximumLength = GrainID.maximumKeyLength - 12

    /// The workflow's key in the cluster.
    package let key: String

    /// Checks an id.
    ///
    /// - Parameter key: The id with its tenant's prefix.
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the id is empty, too long or contains NUL, and with
    ///   `conflict` if it is reserved for a child workflow.
    package init(_ key: String) throws(OrchestraError) {
        let name = Tenant(owning: key).localName(of: key)
        let limit = ChosenWorkflowID.maximumLength - (key.utf8.count - name.utf8.count)
        guard name.utf8.count <= limit else {
            throw OrchestraError(
                .invalidArgument, "The id is too long at \(name.utf8.count) bytes.",
                nextStep: "Use at most \(limit) bytes, so that the ids of child workflows also fit.")
        }
        if let step = StepID(child: name) {
            throw OrchestraError(
                .conflict, "The id \"\(name)\" is reserved for a child of the workflow \"\(step.workflow)\".",
                nextStep: "Choose an id that does not end in a dot and a number.")
        }
        self.key = try GrainID(type: WorkflowGrain.type, key: key).key
    }
}
