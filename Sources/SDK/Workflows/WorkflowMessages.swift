public import OrchestraCore
public import OrchestraGrains

/// The command that sends a signal to a running workflow. See ``WorkflowContext/waitForSignal(_:as:timeout:step:)``.
public struct DeliverSignal: GrainCommand {
    /// The command has no reply.
    public typealias Reply = NoReply
    /// The command's name on the wire.
    public static let name = "Signal"

    /// The signal's name.
    public var signal: String
    package var text: Payload
    /// The encoded identity of the sender. The workflow sets it when the signal arrives.
    var caller: String?
    /// The policy that applies if the workflow is still working on an earlier signal. The default is to queue.
    package var ifBusy: BusyPolicy?
    /// The only run that may receive the signal. The default is whichever run has the workflow's id.
    package var runID: String?

    /// Creates the command.
    ///
    /// - Parameters:
    ///   - signal: The signal's name.
    ///   - value: The value that the workflow receives.
    /// - Throws: ``OrchestraError`` with `invalidArgument` for a value that JSON cannot hold.
    public init(_ signal: String, _ value: some Codable & Sendable) throws(OrchestraError) {
        self.init(signal, text: try Payload(value))
        // Only a node that has the blob store may send a reference.
        guard BlobReference(text.text) == nil else {
            throw OrchestraError(.invalidArgument, "The signal's value has the form of a reference to a blob.")
        }
    }

    package init(_ signal: String, text: Payload) {
        self.signal = signal
        self.text = text
    }

    /// Returns whether a text is a valid name for a signal from an external caller: 1 to 200 bytes.
    package static func isName(_ text: String) -> Bool { (1...200).contains(text.utf8.count) }
}

/// The policy for a message that arrives while a workflow, such as a conversation, is working on an earlier message.
public enum BusyPolicy: String, Codable, Sendable, Hashable, CaseIterable {
    /// The message waits until the earlier messages have been answered.
    case queue
    /// The current work is abandoned, and the workflow continues with the next waiting message.
    case interrupt
    /// The message is rejected with `conflict`.
    case reject
}

/// The command that decides an approval request. Only the first decision counts.
public struct SubmitApproval: GrainCommand {
    /// The recorded decision, without its note and edited content.
    public typealias Reply = Approval
    /// The command's name on the wire.
    public static let name = "SubmitApproval"

    /// The step's number, which is the last part of the request's id.
    public var step: Int
    /// The approver's decision.
    public var decision: Approval
    /// Whether a requester is refused even if the request's rule would let them decide. It does not affect
    /// confirmations.
    package var excludesRequester: Bool?

    /// Creates the command.
    ///
    /// - Parameters:
    ///   - step: The step's number.
    ///   - decision: The approver's decision.
    public init(step: Int, _ decision: Approval) {
        self.step = step
        self.decision = decision
    }
}

/// The command that retries a suspended workflow. See ``WorkflowHandle/resume()``.
public struct ResumeWorkflow: GrainCommand {
    /// The workflow's status after the command.
    public typealias Reply = WorkflowSnapshot
    /// The command's name on the wire.
    public static let name = "Resume"

    /// Creates the command.
    public init() {}
}

/// The command that runs a workflow again from one of its steps. See ``WorkflowHandle/reset(to:)``.
public struct ResetWorkflow: GrainCommand {
    /// The workflow's status after the command.
    public typealias Reply = WorkflowSnapshot
    /// The command's name on the wire.
    public static let name = "Reset"

    /// The name of the first step to repeat.
    public var step: String

    /// Creates the command.
    ///
    /// - Parameter step: The name of the first step to repeat.
    public init(to step: String) { self.step = step }
}

/// The command that starts a workflow. Name it in `OnReply` to receive the result of
/// `Turn.start(_:id:at:replyTo:acrossTenants:)`.
public struct StartWorkflow: GrainCommand {
    /// The id of the workflow.
    public typealias Reply = String
    /// The command's name on the wire.
    public static let name = "Start"

    package var workflow: String
    package var input: Payload
    var startAt: Timestamp?
    /// Whether a silo made the input from the workflow's own type. A silo that lacks the type then suspends the
    /// workflow.
    package var isChecked: Bool?
    /// For a fork, the inherited results of the steps that are not repeated.
    var known: [StepCompletion]?
    /// Whether the input comes from an earlier workflow, whose type may have had more properties.
    var inputIsStored: Bool?
    /// For a fork, the original's id and the first step to run, as `id/step`.
    var origin: String?
    /// For a fork, the owner id of the original.
    var originalOwnerID: String?
    /// For a fork, the decisions that were made in the original.
    var decisions: [PastDecision]?
    /// The users who have requested the work that this workflow copies, as a fork does. They cannot approve its
    /// requests either.
    var requesters: Set<String>?
    /// For a fork, whether another user's text has reached the original.
    var hasForeignInput: Bool?
    /// For a fork and the workflows that it starts, the requester ids of the users whose data the original has.
    var copiedUsers: Set<String>?
    /// The id of the schedule that starts the workflow, and whose deletion deletes it.
    var schedule: String?
    /// The work that an input in a blob names, because the silo's gate cannot read that input.
    var target: WorkflowTarget?
    /// The time after which the workflow is discarded, whether it has ended or not. See ``DiscardWorkflow``.
    package var lifetime: Duration?
    /// The signal that the workflow receives, whether it is running already or starts now.
    package var signal: DeliverSignal?
    /// The scheduling values that the workflow inherits from the workflow that starts it.
    var priority: Int32?
    var fairnessKey: String?

    var digest: String { input.digest(of: workflow, at: startAt, origin: origin) }
}

extension StartWorkflow {
    package init(_ workflow: String, _ input: Payload) { self.init(workflow: workflow, input: input) }

    /// Creates the command for a workflow's value, which is moved to a blob if it is large.
    init<W: Workflow>(_ workflow: W, blobs: TenantBlobs) async throws(OrchestraError) {
        self.init(W.name, try await blobs.offload(Payload(workflow)))
        if BlobReference(input.text) != nil { target = (workflow as? any DelegatingWorkflow)?.target }
    }
}

/// The command that deletes a workflow whose user does not want it to be stored. The decisions on its approval
/// requests are kept, so that the requester cannot remove that record.
package struct DiscardWorkflow: GrainCommand {
    package typealias Reply = NoReply

    package init() {}
}

/// The query with which a fork begins. Its access rule decides whether a user may fork the workflow.
struct GetForkOrigin: GrainQuery {
    struct Reply: Codable, Sendable {
        /// The name of the workflow's type.
        var workflow: String
        /// Distinguishes the workflow from a later one with the same id.
        var runID: String
        /// The encoded identity that has started the workflow.
        var owner: String?
        var copiedUsers: [String]
        /// The time at which the current execution has started.
        var startedAt: Timestamp
    }
}

/// The query for who has contributed to a workflow. A copy of its work must keep this information.
package struct GetProvenance: GrainQuery {
    package struct Reply: Codable, Sendable {
        /// The requester ids of the users who have asked for the work.
        package var requesters: Set<String>
        /// Whether another user's text has reached the current work. An approver's note adds no requester.
        var hasForeignInput: Bool
        /// Whether the workflow has a copy of another user's data, and is deleted together with that user.
        package var hasCopiedData: Bool
    }

    package init() {}
}

/// The query for the step number of an approval request.
package struct FindApproval: GrainQuery {
    package typealias Reply = Int
    package static let name = "FindApproval"

    /// The step's name.
    var step: String
    /// Whether the query waits until the request is made. The default is `true`.
    var waits: Bool?

    package init(step: String, waits: Bool? = nil) {
        self.step = step
        self.waits = waits
    }
}

/// The command that reports a child workflow's result to its parent.
struct StepEnded: GrainCommand {
    typealias Reply = NoReply
    static let name = "StepEnded"

    var step: Int
    var outcome: StepCompletion.Outcome
    /// See ``StepCompletion/carriesApproval``.
    var carriesApproval: Bool?
    /// The requester ids of the other users who have contributed to the child, if there are any.
    var contributors: Set<String>?
    /// Whether another user's text has reached the child. It is absent otherwise.
    var hasForeignInput: Bool?
    /// See ``WorkflowInstance/isParent(ofChildStartedAt:)``.
    var childStartedAt: Timestamp?
}
