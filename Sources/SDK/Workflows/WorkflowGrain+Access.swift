import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Records who owns a workflow and under which identity its steps run, and rejects other users.
///
/// The grain makes these checks itself, so they are atomic with the operation and the same for every endpoint.
extension WorkflowGrain {
    enum Access {
        /// Read the workflow.
        case read
        /// Signal, resume or cancel the workflow, or repeat its start.
        case change
        /// Reset or delete the workflow.
        case manage
    }

    /// Checks that the workflow exists and that the caller may use it.
    ///
    /// Only calls that a user sends directly are limited. Application code reaches every workflow of its tenant.
    ///
    /// - Throws: ``OrchestraError`` with `notFound` if the caller may not even read the workflow, and otherwise with
    ///   `forbidden`.
    func authorize(_ caller: Caller, to access: Access, _ key: String) throws(OrchestraError) {
        try checkExists(key)
        if caller.isDirect, isInternal { throw WorkflowGrain.notFound(key) }
        guard caller.isDirect, !caller.has(.manage) else { return }
        let isOwner = caller.ownerID == state.ownerId
        guard isOwner || caller.has(.read) else { throw WorkflowGrain.notFound(key) }
        guard access == .read || access == .change && isOwner else {
            throw OrchestraError(
                .forbidden,
                access == .manage
                    ? "Resetting or deleting a workflow needs the scope workflows:manage."
                    : "The workflow \"\(key)\" belongs to another user.",
                nextStep: "Use a key or token with the scope workflows:manage.")
        }
    }

    /// Checks that the caller may read a workflow's lists, such as its journal and its transcript.
    static func authorizeListRead(of grain: any Grain, _ context: QueryContext) throws(OrchestraError) {
        guard let workflow = grain as? WorkflowGrain else { throw WorkflowGrain.notFound(context.grain.key) }
        // A deleted workflow reads as empty, like one that has not started, so that a listener can wait for the start.
        guard !workflow.isVacant else { return }
        try workflow.authorize(context.caller, to: .read, context.grain.key)
    }

    /// Prevents users from directly starting, forking or resetting a non-public workflow, which would bypass its
    /// parent's checks and approvals.
    static func checkPublic(_ function: WorkflowFunction?, for caller: Caller) throws(OrchestraError) {
        guard caller.isDirect, let function, !function.isPublic else { return }
        throw OrchestraError(
            .forbidden, "Only other workflows can run the workflow \"\(function.name)\".",
            nextStep: "Start, fork or reset the workflow that runs it.")
    }

    /// Returns the identity under which the workflow's steps run now.
    func identity() throws(OrchestraError) -> Caller {
        let owner = try Caller(encoded: state.owner)
        guard let current = state.caller else { return owner }
        return try Caller(encoded: current).addingRequesters(owner.requesters)
    }

    /// Records that a user has asked for this workflow's work and must not approve it.
    mutating func addRequester(_ caller: Caller) throws(OrchestraError) {
        state.owner = try Caller(encoded: state.owner).addingRequesters(caller.requesters).encoded
    }

    /// Runs all later steps under another identity, such as the sender of a message.
    mutating func adopt(caller encoded: String, _ turn: inout Turn) throws(OrchestraError) {
        state.caller = encoded == state.owner ?? "{}" ? nil : encoded
        try addRequester(Caller(encoded: encoded))
        turn.identity = try identity()
    }

    /// Marks the identity of all later steps if another user's text is about to reach the function.
    ///
    /// A model may follow that text, so it must no longer see what is private to the workflow's own user. The mark ends
    /// when the workflow adopts a caller, as a conversation does for each message.
    mutating func recordInput(from sender: Caller) throws(OrchestraError) {
        let current = try Caller(encoded: state.caller ?? state.owner)
        guard sender.isRestricted, sender.ownerID != current.ownerID else { return }
        state.caller = current.changing { $0.hasForeignInput = true }.encoded
    }

    /// Logs a decision, reset or fork. A turn that is retried logs it again.
    func audit(_ action: String, by caller: Caller, details: [String: String], turn: Turn) {
        turn.workflows.logger.audit(action, by: caller, workflow: turn.key, details.mapValues { "\($0)" })
    }
}
