import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// The command with which a ``FlowQueue`` lets a workflow start, or tells it that a later workflow has replaced it.
struct PermitDecision: GrainCommand {
    typealias Reply = NoReply

    /// The key of the queue's grain.
    var queue: String
    var ticket: String
    var isGranted: Bool
}

/// Acquires and releases the workflow's flow control permit.
extension WorkflowGrain {
    mutating func requestPermit(_ request: StepRequest, _ turn: inout Turn) throws {
        var limits = try Payload(text: request.input ?? "", isJSON: true).decode(FlowControl.self)
        let permit = FlowPermit(
            queue: FlowQueue.key(of: state.workflow, limits.key), ticket: taskID(ofStep: request.number, turn.key))
        limits.key = limits.key.truncated(toBytes: 1_000)
        try turn.tell(
            FlowQueue.Acquire(ticket: permit.ticket, workflow: state.workflow, limits: limits), to: FlowQueue.type,
            key: permit.queue)
        state.permit = permit
    }

    mutating func receive(_ decision: PermitDecision, _ turn: inout Turn) async throws {
        guard state.permit?.ticket == decision.ticket, let number = step(ofTask: decision.ticket, turn.key) else {
            // The request was withdrawn. The queue may not have remembered that, so the permit is returned.
            guard decision.isGranted else { return }
            try turn.tell(
                FlowQueue.Release(ticket: decision.ticket, isWaiting: false), to: FlowQueue.type, key: decision.queue)
            return
        }
        guard decision.isGranted else {
            state.permit = nil
            return try await cancelFunction("Debounced: a later workflow with the same key replaced this one.", &turn)
        }
        state.permit?.isGranted = true
        try await completeStep(number, ofKind: [.admission], .success(.empty), &turn)
    }

    /// Releases the permit or withdraws the request for it. Call this method whenever an execution ends.
    mutating func releasePermit(_ turn: inout Turn) throws {
        guard let permit = state.permit.take() else { return }
        try turn.tell(
            FlowQueue.Release(ticket: permit.ticket, isWaiting: !permit.isGranted), to: FlowQueue.type,
            key: permit.queue)
    }
}
