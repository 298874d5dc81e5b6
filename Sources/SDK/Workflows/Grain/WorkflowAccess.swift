import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Records who owns a workflow, who has contributed to it, and under which identity its steps run.
struct WorkflowAccess: Sendable {
    /// The number of contributors beyond which only those are recorded who could approve. Every task carries the list.
    private static let maximumContributors = 256

    /// The encoded identity that started the workflow, with everyone who has requested its work.
    private(set) var encodedOwner: String?
    private(set) var ownerID: String?
    /// The requester ids of the other users whose data the workflow has copied. Deleting one of them deletes it.
    private(set) var copiedUsers: [String]
    /// The encoded identity under which the steps run now, unless that is the owner.
    private var encodedCaller: String?

    init(_ state: WorkflowState) {
        encodedOwner = state.owner
        ownerID = state.ownerId
        copiedUsers = state.copiedUsers
        encodedCaller = state.caller
    }

    /// Records the owner and the requesters of a new workflow.
    ///
    /// - Parameters:
    ///   - requesters: The users whose text the workflow starts with. They must not approve its requests.
    ///   - copiedUsers: The users whose data the workflow starts with.
    init(owner: Caller, requesters: Set<String>, copiedUsers: Set<String>) {
        self.copiedUsers = copiedUsers.filter { $0 != owner.requesterID }.sorted()
        encodedOwner = owner.inherited.addingRequesters(requesters).encoded
        ownerID = owner.ownerID
    }

    func save(to state: inout WorkflowState) {
        state.owner = encodedOwner
        state.ownerId = ownerID
        state.copiedUsers = copiedUsers
        state.caller = encodedCaller
    }

    /// The size of the stored identities in bytes.
    var storedSize: Int { (encodedOwner?.utf8.count ?? 0) + (encodedCaller?.utf8.count ?? 0) }

    /// The users who have asked for the work that runs now, or `nil` if the stored identity cannot be decoded.
    ///
    /// They are only displayed. Access checks decode the identity themselves, and fail if they cannot.
    var displayedRequester: Caller? { try? identity() }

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

    /// Records the users who have contributed to a signal or to the result of a child workflow. Their text can decide
    /// what the workflow does next, so they must not approve it.
    ///
    /// - Parameter mayApprove: Whether one of them may have the permission to decide.
    mutating func addContributors(_ contributors: Set<String>, mayApprove: Bool) throws(OrchestraError) {
        guard !contributors.isEmpty else { return }
        let owner = try owner()
        guard mayApprove || owner.requesters.count < WorkflowAccess.maximumContributors else { return }
        encodedOwner = owner.addingRequesters(contributors).encoded
    }

    /// Records the sender of a signal that is about to reach the function.
    mutating func recordSignal(from sender: Caller) throws(OrchestraError) {
        // The permissions of a sender's linked accounts, or of those for whom it works, are unknown here.
        let standsForOthers = sender.requesters.count > 1
        try addContributors(sender.requesters, mayApprove: sender.has(.decide) || standsForOthers)
        try recordInput(from: sender)
    }

    /// Runs all later steps under another identity, such as the sender of a message.
    ///
    /// - Parameter isRepeated: Whether a reset repeats an earlier message. The results that followed it can still have
    ///   another user's text.
    mutating func adopt(caller encoded: String, isRepeated: Bool, _ turn: inout Turn) throws(OrchestraError) {
        let hadForeignInput = try identity().fields.hasForeignInput
        encodedCaller = encoded == encodedOwner ?? "{}" ? nil : encoded
        let caller = try Caller(encoded: encoded)
        if try isGuest(caller) || isRepeated && hadForeignInput { try markForeignInput() }
        try addRequester(caller)
        turn.identity = try identity()
    }

    /// Returns whether a user takes part in work of others, who can read whatever a model recalls for that user.
    private func isGuest(_ caller: Caller) throws(OrchestraError) -> Bool {
        guard caller.isRestricted else { return false }
        if let ownerID { return caller.ownerID != ownerID }
        return try owner().requesters.contains { $0 != caller.requesterID }
    }

    /// Returns the identity under which a user continues existing work, by forking it or by resuming its schedule.
    ///
    /// Unlike the sender of a message, that user has not written the text that the work follows.
    func identity(takenOverBy user: Caller) throws(OrchestraError) -> Caller {
        let isMarked = try identity().fields.hasForeignInput
        let hasOtherAuthors = try hasAuthors(besides: user, ownerID: ownerID)
        guard user.isRestricted, isMarked || hasOtherAuthors else { return user }
        return user.changing { $0.hasForeignInput = true }
    }

    /// Returns whether anyone but a user has written text of the work. It is `false` for a trusted caller.
    private func hasAuthors(besides user: Caller, ownerID: String?) throws(OrchestraError) -> Bool {
        guard user.isRestricted else { return false }
        // A key and a token with the same name are one requester, but they have separate memories.
        if let ownerID, ownerID != user.ownerID { return true }
        return try owner().requesters.contains { $0 != user.requesterID }
    }

    /// Makes a user who resumes the workflow its owner, with the rights of their current credential. The earlier owner
    /// must not read results that have the rights of another user.
    mutating func transfer(to user: Caller) throws(OrchestraError) {
        let earlier = try owner()
        let hadForeignInput = try identity().fields.hasForeignInput
        // The input is still the earlier owner's data.
        let copied = Set(copiedUsers + [earlier.requesterID].compactMap(\.self))
        self = WorkflowAccess(owner: user, requesters: earlier.requesters, copiedUsers: copied)
        if hadForeignInput { try markForeignInput() }
    }

    /// Records the user who resumes a workflow that has never run, usually because its key was revoked.
    mutating func recordLateStart(by user: Caller) throws(OrchestraError) {
        // The owner's key may have been revoked because of the rights that it had.
        guard user.ownerID != ownerID else { return try transfer(to: user) }
        try recordIntervention(by: user)
    }

    /// Records a user who has changed the course of the work. The user must not approve what follows, and if the user
    /// is a guest, the work no longer reads private memory.
    mutating func recordIntervention(by user: Caller) throws(OrchestraError) {
        try addRequester(user)
        try recordInput(from: user)
    }

    /// Records that the owner has forked the work, which may have the text of other users.
    ///
    /// - Parameter originalOwnerID: The owner of the workflow that was forked, if it has one.
    mutating func recordFork(ofWorkOf originalOwnerID: String?) throws(OrchestraError) {
        if try hasAuthors(besides: owner(), ownerID: originalOwnerID) { try markForeignInput() }
    }

    /// Marks the identity of all later steps if another user's text is about to reach the function.
    ///
    /// A model may follow that text, so it must no longer see what is private to the workflow's own user. The mark ends
    /// when the workflow adopts its owner as the caller, as a conversation does for each of the owner's messages.
    mutating func recordInput(from sender: Caller) throws(OrchestraError) {
        let current = try Caller(encoded: encodedCaller ?? encodedOwner)
        // The user's own work passes the text on if it sends a signal after it has been marked.
        guard sender.isRestricted, sender.ownerID != current.ownerID || sender.fields.hasForeignInput else { return }
        try markForeignInput()
    }

    /// Records that another user's text has reached the workflow, here or in a child. See ``recordInput(from:)``.
    mutating func markForeignInput() throws(OrchestraError) {
        encodedCaller = try Caller(encoded: encodedCaller ?? encodedOwner).changing { $0.hasForeignInput = true }
            .encoded
    }
}
