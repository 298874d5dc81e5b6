import OrchestraAvro
public import OrchestraCore
public import OrchestraGrains
import OrchestraRecords

extension Turn {
    /// Starts a workflow in the turn's transaction.
    ///
    /// Starting the same workflow with the same id, input and time again has no effect. If the id belongs to a
    /// different start, the start fails with `conflict` after this turn has committed. The failure goes to the handler
    /// that `replyTo` names, or else to the dead letters and the silo's log.
    ///
    /// - Parameters:
    ///   - workflow: The workflow to run.
    ///   - id: The workflow's id, 1 to 512 bytes.
    ///   - instant: The start time. The default is immediately.
    ///   - replyTo: The name of an `OnReply(_:to: StartWorkflow.self)` handler of this grain. The default is none.
    ///   - acrossTenants: Pass `true` to use the id unchanged. By default, the id gets the tenant's prefix.
    /// - Throws: ``OrchestraError`` with `tooLarge` for an oversized input, or with `invalidArgument` for an invalid
    ///   id.
    public mutating func start<W: Workflow>(
        _ workflow: W, id: String, at instant: Timestamp? = nil, replyTo: String? = nil, acrossTenants: Bool = false
    ) throws {
        let start = StartWorkflow(
            workflow: W.name, input: try Payload(workflow), startAt: instant, isChecked: true)
        guard BlobReference(start.input.text) == nil else {
            throw OrchestraError(.invalidArgument, "The workflow's input has the form of a reference to a blob.")
        }
        try tell(start, to: WorkflowGrain.type, key: id, replyTo: replyTo, acrossTenants: acrossTenants)
    }

    /// Starts the child workflow that a step of this turn's workflow waits for.
    mutating func startChild<Child: Workflow>(_ child: Child, step: Int) throws {
        try startChild(Child.name, Payload(child), step: step)
    }

    mutating func startChild(_ workflow: String, _ input: Payload, step: Int) throws {
        let parent = StepID(workflow: key, number: step)
        let id = parent.childID
        try append("\(WorkflowGrain.type)/\(id)", to: WorkflowErasure.children)
        let event = WorkflowStartEvent(
            workflowId: id, workflow: workflow, input: input.text, acceptedAt: now, gateway: "",
            traceParent: traceParent(ofStep: parent), inputIsJSON: input.isJSON, parent: parent.description,
            caller: identity.recorded, priority: childScheduling.priority, fairnessKey: childScheduling.fairnessKey,
            pastDecisions: childDecisions, copiedUsers: childCopiedUsers)
        try append(
            OutgoingRecord(
                topic: Topics.workflowStartEvents, key: resolve(id, acrossTenants: true),
                value: environment.codec.encode(event)))
    }

    /// Returns the `traceparent` header for a child workflow that a step starts.
    private func traceParent(ofStep step: StepID) -> String? {
        guard let trace = traceParent.flatMap(TraceParent.init), trace.isSampled else { return traceParent }
        return trace.child(named: step.description).header
    }

    /// The application's workflows. Only turns of ``WorkflowGrain`` have them.
    var workflows: WorkflowCatalog { WorkflowCatalog.cast(environment.options.dependency) }
}
