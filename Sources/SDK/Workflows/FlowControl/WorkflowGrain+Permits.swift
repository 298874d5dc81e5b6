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
extension WorkflowGrain {
    mutating func requestPermit(_ request: StepRequest, _ turn: inout Turn) throws {
        var limits = try Payload(text: request.input ?? "", isJSON: true).decode(FlowControl.self)
        let permit = FlowPermit(
            queue: FlowControlGrain.key(of: state.workflow, limits.key),
            permitID: taskID(ofStep: request.number, turn.key))
        limits.key = limits.key.truncated(toBytes: 1_000)
        try turn.tell(
            FlowControlGrain.Acquire(permitID: permit.permitID, workflow: state.workflow, limits: limits),
            to: FlowControlGrain.type,
            key: permit.queue)
        state.permit = permit
    }

    mutating func receive(_ decision: PermitDecision, _ turn: inout Turn) async throws {
        guard state.permit?.permitID == decision.permitID, let number = step(ofTask: decision.permitID, turn.key) else {
            // The request was withdrawn. The queue may not have remembered that, so the permit is returned.
            guard decision.isGranted else { return }
            try turn.tell(
                FlowControlGrain.Release(permitID: decision.permitID, isWaiting: false), to: FlowControlGrain.type,
                key: decision.queue)
            return
        }
        guard decision.isGranted else {
            state.permit = nil
            return try await cancelFunction("Debounced: a later workflow with the same key replaced this one.", &turn)
        }
        state.permit?.isGranted = true
        try await completeStep(number, ofKind: [.admission], result: .success(.empty), turn: &turn)
    }

    /// Releases the permit or withdraws the request for it. Call this method whenever an execution ends.
    mutating func releasePermit(_ turn: inout Turn) throws {
        guard let permit = state.permit.take() else { return }
        try turn.tell(
            FlowControlGrain.Release(permitID: permit.permitID, isWaiting: !permit.isGranted),
            to: FlowControlGrain.type,
            key: permit.queue)
    }
}
