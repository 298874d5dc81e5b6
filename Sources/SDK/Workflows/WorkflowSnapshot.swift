public import OrchestraCore
public import OrchestraGrains
package import OrchestraRecords

/// The status and result of a workflow at one point in time. It is the reply to ``GetStatus``.
public struct WorkflowSnapshot: Codable, Sendable, Hashable {
    enum OwnerRole: String, Codable, Sendable {
        case user
        /// A user who may read and change every workflow of the tenant.
        case administrator
    }

    /// The lifecycle state of a workflow.
    public enum Status: String, Codable, Sendable, Hashable, CaseIterable {
        /// The workflow's start time is in the future.
        case scheduled
        /// The workflow has started and has not finished.
        case running
        /// The function cannot continue, for the reason in ``WorkflowSnapshot/error``. No state is lost, and the
        /// workflow continues when a compatible version of the application runs.
        case suspended
        /// The function returned an output.
        case completed
        /// The workflow ended with an error.
        case failed
        /// The workflow was cancelled.
        case cancelled
    }

    /// The workflow's id.
    public var workflowID: String
    /// The name of the workflow's definition.
    public var workflow: String
    /// The workflow's lifecycle state.
    public var status: Status
    /// The output of a completed workflow. A string is stored as plain text, and any other value as JSON.
    ///
    /// An output above 700 kB appears as a reference to a blob. `WorkflowHandle.result(timeout:)` returns the value.
    public var output: String?
    package var outputIsJSON: Bool?
    /// The reason why the workflow failed, was cancelled or is suspended.
    ///
    /// For a running workflow, it is the last error of a step that is being retried, for example because its model is
    /// unavailable.
    public var error: String?
    /// The code of the error with which the workflow failed, or of the reason why it is suspended.
    public var errorCode: OrchestraError.Code?
    /// The progress message that the function set with ``WorkflowContext/setCustomStatus(_:)``.
    public var customStatus: String?
    /// The model that produced the latest response.
    public var model: String?
    /// The time at which the cluster accepted the start request.
    public var acceptedAt: Timestamp
    /// The time at which the function started or is scheduled to start.
    public var startedAt: Timestamp
    /// The time at which the workflow completed, failed or was cancelled.
    public var finishedAt: Timestamp?
    /// A digest that distinguishes a repeated start from a different start request. It is the SHA-256 of the workflow's
    /// name, a NUL byte and the input, in lowercase hexadecimal.
    public var inputDigest: String

    /// The name of the user who started the workflow, or `nil` if an anonymous caller did.
    public var owner: String?
    package var ownerID: String?
    /// The role that the owner had when the workflow started, or `nil` if no user owns it.
    var ownerRole: OwnerRole?
    /// The values by which lists find the workflow, or `nil` if it has set none.
    public var searchAttributes: [String: String]?

    /// The id of the workflow's trace, if it is sampled.
    package var trace: String?

    /// Whether the workflow has completed, failed or been cancelled.
    public var isFinished: Bool { [.completed, .failed, .cancelled].contains(status) }

    init(workflowID: String, state: WorkflowState) {
        self.workflowID = workflowID
        workflow = state.workflow
        status = Status(state)
        output = state.status == .completed ? state.output : nil
        outputIsJSON = state.execution.outputIsJSON
        // An owner that cannot be decoded has no name and no permissions.
        let identity = try? Caller(encoded: state.owner)
        owner = identity?.user
        if state.ownerId != nil { ownerRole = identity?.has(.manage) == true ? .administrator : .user }
        ownerID = state.ownerId
        searchAttributes = state.searchAttributes.isEmpty ? nil : state.searchAttributes
        error =
            state.status == .running
            ? state.execution.suspension?.message ?? state.execution.pause.flatMap { _ in state.execution.pauseReason }
                ?? WorkflowSnapshot.retryMessage(state)
            : state.error
        errorCode = (state.errorCode ?? state.execution.suspension?.code).map(OrchestraError.Code.init)
        customStatus = state.permit?.isGranted == false ? "waits for flow control" : state.execution.customStatus
        model = state.model
        acceptedAt = state.acceptedAt
        startedAt = state.startedAt
        finishedAt = state.finishedAt
        inputDigest = state.inputDigest
        trace = state.traceParent.flatMap(TraceParent.init).flatMap { $0.isSampled ? $0.traceID : nil }
    }

    private static func retryMessage(_ state: WorkflowState) -> String? {
        state.execution.pendingSteps.lazy.compactMap { step in
            step.lastFailure.map { "The step \"\(step.name)\" is being retried: \($0)" }
        }.first
    }
}

extension ExecutionState {
    /// The step at which a schedule waits to be resumed.
    var pause: PendingStep? { pendingSteps.first { $0.kind == .pause } }
}

extension WorkflowSnapshot {
    /// Returns whether a start event for this id repeats the original start.
    package func isRepeated(by event: WorkflowStartEvent) -> Bool {
        inputDigest == event.inputDigest
    }

    /// Returns whether a repeated start by this caller may reuse the existing workflow.
    ///
    /// No caller reuses the workflow of another ordinary user, not even an administrator or the application. Otherwise
    /// that user could create the workflow first, and read the data that is sent to it.
    package func acceptsRepeatedStart(from caller: Caller) -> Bool {
        if caller.ownerID == ownerID { return true }
        switch ownerRole {
        case .user: return false
        case .administrator: return caller.has(.manage)
        case nil: return caller.has(.manage) || caller.authority != .user
        }
    }

    /// Rejects a repeated start of a cancelled schedule, because the caller would wrongly assume that it is running.
    ///
    /// - Throws: ``OrchestraError`` with `conflict` if the workflow is a cancelled schedule.
    package func checkNotCancelledSchedule() throws(OrchestraError) {
        guard workflow == Schedule.name, status == .cancelled else { return }
        throw OrchestraError(
            .conflict, "The schedule \"\(workflowID)\" was cancelled.", nextStep: "Choose another id.")
    }
}

extension WorkflowSnapshot.Status {
    init(_ state: WorkflowState) {
        // The next check equals the start time only for a workflow that has not started yet.
        self.init(
            state.status, isSuspended: state.execution.suspension != nil || state.execution.pause != nil,
            isScheduled: state.execution.stepCount == 0 && state.execution.checkAt == state.startedAt)
    }

    init(_ stored: WorkflowStatus, isSuspended: Bool, isScheduled: Bool) {
        switch stored {
        case .running where isSuspended: self = .suspended
        case .running: self = isScheduled ? .scheduled : .running
        case .completed: self = .completed
        case .failed: self = .failed
        case .cancelled: self = .cancelled
        }
    }
}

/// The query for a workflow's status.
public struct GetStatus: GrainQuery {
    /// The workflow's status.
    public typealias Reply = WorkflowSnapshot
    /// The query's name on the wire.
    public static let name = "GetStatus"

    /// Whether the query waits until the workflow has ended or is suspended, up to the call's deadline.
    public var untilFinished: Bool
    /// The right that a user needs for this query, or `nil` if reading is enough. It checks the right before an
    /// operation that takes several calls.
    package var requiredRight: WorkflowRight?

    /// Creates the query.
    ///
    /// - Parameter untilFinished: Whether to wait until the workflow has ended or is suspended. The default is `false`.
    public init(untilFinished: Bool = false) {
        self.untilFinished = untilFinished
    }

    public init(from decoder: any Decoder) throws {
        let values = try decoder.container(keyedBy: CodingKeys.self)
        untilFinished = try values.decodeIfPresent(Bool.self, forKey: .untilFinished) ?? false
        requiredRight = try values.decodeIfPresent(WorkflowRight.self, forKey: .requiredRight)
    }
}

extension GetStatus {
    package init(requiring right: WorkflowRight) {
        self.init()
        requiredRight = right
    }
}

/// The query for the HTTP API's representation of a workflow. The owning silo renders it, so that gateways can forward
/// it unchanged.
package struct GetDocument: GrainQuery {
    package typealias Reply = JSONDocument
    package static let name = "GetDocument"

    /// Whether the query waits until the workflow has ended or is suspended, up to the call's deadline.
    package var untilFinished: Bool

    package init(untilFinished: Bool) {
        self.untilFinished = untilFinished
    }
}

/// The command that cancels a running workflow. Results that arrive later are dropped, and a finished workflow is left
/// unchanged.
public struct CancelWorkflow: GrainCommand {
    /// The workflow's status after the command.
    public typealias Reply = WorkflowSnapshot
    /// The command's name on the wire.
    public static let name = "Cancel"

    /// The reason, which is stored as the workflow's error. If it is `nil`, "cancelled" is stored.
    public var reason: String?
    /// The parent workflow's step, if the parent sends the cancellation.
    var parent: StepID?
    /// Whether a workflow that has already started is left unchanged.
    var onlyPreventsStart: Bool?

    /// Creates the command.
    ///
    /// - Parameter reason: The reason, at most 4,096 bytes. The default is "cancelled".
    public init(reason: String? = nil) {
        self.reason = reason
    }

    init(reason: String?, parent: StepID) {
        self.reason = reason
        self.parent = parent
    }
}

extension WorkflowSnapshot {
    /// The snapshot without its large parts, for lists and for replies to commands. A partition stores every such
    /// reply.
    var withoutOutput: WorkflowSnapshot {
        var snapshot = self
        snapshot.output = nil
        return snapshot
    }
}
