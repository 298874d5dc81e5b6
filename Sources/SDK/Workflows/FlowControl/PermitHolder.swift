import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// The command with which a ``FlowControlGrain`` lets a workflow start, or tells it that a later workflow has replaced
/// it.
struct PermitDecision: GrainCommand {
    typealias Reply = NoReply

    /// The key of the queue's grain.
    var queue: String
    var permitID: String
    var isGranted: Bool
}

/// Acquires and releases the workflow's flow control permit.
struct PermitHolder: Sendable {
    /// The effect of a ``PermitDecision`` on the workflow.
    enum Verdict {
        case granted
        /// A later workflow with the same key has replaced this one.
        case replaced
        /// The workflow no longer waits for this permit.
        case obsolete
    }

    private var permit: FlowPermit?

    init(_ state: WorkflowState) { permit = state.permit }

    func save(to state: inout WorkflowState) { state.permit = permit }

    /// Requests the permit of an admission step.
    ///
    /// - Parameters:
    ///   - id: The id of the permit, which is unique to the step.
    ///   - workflow: The name of the workflow's type.
    mutating func request(_ step: StepRequest, id: String, workflow: String, turn: inout Turn) throws {
        var limits = try Payload(text: step.input ?? "", isJSON: true).decode(FlowControl.self)
        let requested = FlowPermit(queue: FlowControlGrain.key(of: workflow, limits.key), permitID: id)
        limits.key = limits.key.truncated(toBytes: 1_000)
        try turn.tell(
            FlowControlGrain.Acquire(permitID: id, workflow: workflow, limits: limits), to: FlowControlGrain.type,
            key: requested.queue)
        permit = requested
    }

    mutating func receive(_ decision: PermitDecision, _ turn: inout Turn) throws -> Verdict {
        guard permit?.permitID == decision.permitID else {
            // The request was withdrawn. The queue may not have remembered that, so the permit is returned.
            guard decision.isGranted else { return .obsolete }
            try turn.tell(
                FlowControlGrain.Release(permitID: decision.permitID, isWaiting: false), to: FlowControlGrain.type,
                key: decision.queue)
            return .obsolete
        }
        guard decision.isGranted else {
            permit = nil
            return .replaced
        }
        permit?.isGranted = true
        return .granted
    }

    /// Releases the permit or withdraws the request for it. Call this method whenever an execution ends.
    mutating func release(_ turn: inout Turn) throws {
        guard let permit = permit.take() else { return }
        try turn.tell(
            FlowControlGrain.Release(permitID: permit.permitID, isWaiting: !permit.isGranted),
            to: FlowControlGrain.type,
            key: permit.queue)
    }
}
