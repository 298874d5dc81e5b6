import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Records who owns a workflow and under which identity its steps run, and rejects other users.
///
/// The grain makes these checks itself, so they are atomic with the operation and the same for every endpoint.
struct WorkflowAccess: Sendable {
    enum Action {
        /// Read the workflow.
        case read
        /// Signal, resume or cancel the workflow, or repeat its start.
        case change
        /// Reset or delete the workflow.
        case manage
    }

    /// The encoded identity that started the workflow, with everyone who has requested its work.
    private(set) var encodedOwner: String?
    private(set) var ownerID: String?
    /// The encoded identity under which the steps run now, unless that is the owner.
    private var encodedCaller: String?

    init(_ state: WorkflowState) {
        encodedOwner = state.owner
        ownerID = state.ownerId
        encodedCaller = state.caller
    }

    /// Creates the access rules of a new workflow.
    ///
    /// - Parameter requesters: Further users who must not approve the workflow's requests.
    init(owner: Caller, requesters: Set<String>) {
        encodedOwner = owner.inherited.addingRequesters(requesters).encoded
        ownerID = owner.ownerID
    }

    func save(to state: inout WorkflowState) {
        state.owner = encodedOwner
        state.ownerId = ownerID
        state.caller = encodedCaller
    }

    /// The size of the stored identities in bytes.
    var storedSize: Int { (encodedOwner?.utf8.count ?? 0) + (encodedCaller?.utf8.count ?? 0) }

    /// The name of the user for whom the steps run now.
    ///
    /// It is only displayed. Access checks decode the identity themselves, and fail if they cannot.
    var requesterName: String? { (try? Caller(encoded: encodedCaller ?? encodedOwner))?.user }

    /// Checks that the caller may use the workflow.
    ///
    /// Only calls that a user sends directly are limited. Application code reaches every workflow of its tenant.
    ///
    /// - Throws: ``OrchestraError`` with `notFound` if the caller may not even read the workflow, and otherwise with
    ///   `forbidden`.
    func authorize(_ caller: Caller, to action: Action, key: String) throws(OrchestraError) {
        guard caller.isDirect, !caller.has(.manage) else { return }
        let isOwner = caller.ownerID == ownerID
        guard isOwner || caller.has(.read) else { throw WorkflowInstance.notFound(key) }
        guard action == .read || action == .change && isOwner else {
            throw OrchestraError(
                .forbidden,
                action == .manage
                    ? "Resetting or deleting a workflow needs the scope workflows:manage."
                    : "The workflow \"\(key)\" belongs to another user.",
                nextStep: "Use a key or token with the scope workflows:manage.")
        }
    }

    /// Prevents users from directly starting, forking or resetting a non-public workflow, which would bypass its
    /// parent's checks and approvals.
    static func checkPublic(_ function: WorkflowFunction?, for caller: Caller) throws(OrchestraError) {
        guard caller.isDirect, let function, !function.isPublic else { return }
        throw OrchestraError(
            .forbidden, "Only other workflows can run the workflow \"\(function.name)\".",
            nextStep: "Start, fork or reset the workflow that runs it.")
    }

    /// Returns the identity that started the workflow.
    func owner() throws(OrchestraError) -> Caller { try Caller(encoded: encodedOwner) }

    /// Returns the encoded identity under which a task runs.
    func taskCaller() throws(OrchestraError) -> String? { encodedCaller == nil ? encodedOwner : try identity().encoded }

    /// Returns the identity under which the workflow's steps run now.
    func identity() throws(OrchestraError) -> Caller {
        let owner = try Caller(encoded: encodedOwner)
        guard let current = encodedCaller else { return owner }
        return try Caller(encoded: current).addingRequesters(owner.requesters)
    }

    /// Records that a user has asked for this workflow's work and must not approve it.
    mutating func addRequester(_ caller: Caller) throws(OrchestraError) {
        encodedOwner = try Caller(encoded: encodedOwner).addingRequesters(caller.requesters).encoded
    }

    /// Runs all later steps under another identity, such as the sender of a message.
    mutating func adopt(caller encoded: String, _ turn: inout Turn) throws(OrchestraError) {
        encodedCaller = encoded == encodedOwner ?? "{}" ? nil : encoded
        try addRequester(Caller(encoded: encoded))
        turn.identity = try identity()
    }

    /// Marks the identity of all later steps if another user's text is about to reach the function.
    ///
    /// A model may follow that text, so it must no longer see what is private to the workflow's own user. The mark ends
    /// when the workflow adopts a caller, as a conversation does for each message.
    mutating func recordInput(from sender: Caller) throws(OrchestraError) {
        let current = try Caller(encoded: encodedCaller ?? encodedOwner)
        guard sender.isRestricted, sender.ownerID != current.ownerID else { return }
        encodedCaller = current.changing { $0.hasForeignInput = true }.encoded
    }
}
