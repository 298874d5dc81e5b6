package import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// The HTTP API's representation of a workflow and its steps.
struct WorkflowDocument {
    /// The maximum number of steps in a document. A run can have many thousands, so only the latest are included.
    private static let maximumSteps = 1_000
    /// The maximum total size of the included step outputs, in bytes.
    private static let maximumOutput = 1 << 20

    private let snapshot: WorkflowSnapshot
    private let waiting: [String: PendingStep]
    private let pastDecisions: [PastDecision]
    private let requester: Caller?
    private var omitted = 0
    /// The included steps, in journal order.
    private var steps: [StepRequest] = []
    private var ends: [String: StepCompletion] = [:]
    /// The sizes of the outputs that are not included, by step.
    private var omittedOutputSizes: [String: Int] = [:]

    /// Creates a document from a workflow's state and its encoded journal.
    init(snapshot: WorkflowSnapshot, state: WorkflowState, journal elements: [Bytes]) {
        self.snapshot = snapshot
        let awaitsApproval = state.execution.pendingSteps.contains { $0.kind == .approval }
        requester = awaitsApproval ? WorkflowAccess(state).displayedRequester : nil
        pastDecisions = ApprovalLedger(state).pastDecisions(in: elements)
        waiting = Dictionary(state.execution.pendingSteps.map { ($0.name, $0) }) { first, _ in first }
        var remainingBytes = WorkflowDocument.maximumOutput
        // The first entry is the run's input, which is not included.
        let elements = elements.dropFirst(Int(state.execution.firstEntry) + 1)
        // A step's result follows its request, so the backward scan finds the result first.
        for element in elements.reversed() {
            guard steps.count < WorkflowDocument.maximumSteps else {
                omitted = WorkflowDocument.steps(in: elements, before: steps.last)
                break
            }
            // Skip an unreadable entry, so that operators can still inspect the rest of the workflow.
            guard let entry = try? JournalEntry(json: element) else { continue }
            // A journal can have a hundred megabytes, so only the parts that the document shows are kept.
            if var step = entry.step {
                if waiting[step.name]?.kind != .approval { step.input = nil }
                steps.append(step)
            }
            guard var completion = entry.completion else { continue }
            completion.privateValue = nil
            remainingBytes -= completion.size
            if remainingBytes < 0, completion.value != nil {
                omittedOutputSizes[completion.step] = completion.size
                completion.outcome = .success(.empty)
            }
            ends[completion.step] = completion
        }
        steps.reverse()
    }

    /// Counts the steps before a given step. Steps are numbered consecutively, so only the first step in `elements` is
    /// decoded.
    private static func steps(in elements: ArraySlice<Bytes>, before step: StepRequest?) -> Int {
        let first = elements.lazy.compactMap { try? JournalEntry(json: $0).step }.first
        return (step?.number ?? 0) - (first?.number ?? 0)
    }

    /// The workflow with its steps.
    var workflow: API.Workflow {
        var workflow = API.Workflow(snapshot)
        workflow.result?.functions = steps.flatMap { ends[$0.name]?.work?.functions ?? [] }.map {
            API.Workflow.FunctionCall(step: $0.step, plugin: $0.plugin, function: $0.function, output: $0.output)
        }
        workflow.steps = steps.map(describe)
        if !pastDecisions.isEmpty { workflow.pastDecisions = pastDecisions.map(API.PastDecision.init) }
        if omitted > 0 { workflow.earlierSteps = omitted }
        return workflow
    }

    private func describe(_ request: StepRequest) -> API.Step {
        let end = ends[request.name]
        let waiting = waiting[request.name]
        var step = API.Step(
            name: request.name, kind: request.kind.rawValue, target: request.target,
            status: end?.status ?? (waiting == nil ? .cancelled : .waiting),
            attempts: end?.work?.attempts ?? waiting.map { Int($0.attempts - $0.postponements) } ?? 0,
            worker: end?.work?.worker,
            queuedAt: Timestamp(millisecondsSinceEpoch: request.at),
            startedAt: end?.work.map { Timestamp(millisecondsSinceEpoch: $0.startedAt) },
            finishedAt: end.map { Timestamp(millisecondsSinceEpoch: $0.at) },
            error: end?.failure?.message ?? waiting?.lastFailure, progress: waiting?.progress, model: end?.work?.model)
        if waiting?.isHeldBack == true { step.progress = "The tenant has too many tasks in flight." }
        if request.kind.isTask { step.task = request.taskKind.rawValue }
        if let size = omittedOutputSizes[request.name] {
            step.outputBytes = size
        } else if let value = end?.value {
            step.output = value.json
        }
        // A failed step without a worker's report may have timed out before any child started.
        let hasSucceededInChild = end?.value != nil && request.mayHaveChild(after: end)
        let hasChild = request.kind == .workflow || hasSucceededInChild
        if waiting?.kind == .workflow || hasChild && end?.isInherited != true {
            step.workflowId = StepID(workflow: snapshot.workflowID, number: request.number).childID
        }
        if let waiting,
            let approval = ApprovalRequest(
                request, waiting, workflow: snapshot.workflowID, requester: requester, pastDecisions: pastDecisions)
        {
            step.approval = approval.id
            step.approvalRequest = API.ApprovalRequest(approval)
        }
        return step
    }
}

extension StepCompletion {
    /// The status of the step that has ended.
    var status: API.Step.Status { failure == nil ? .completed : .failed }
}

extension Payload {
    package var json: JSONValue { isJSON ? (try? JSONValue(parsing: text)) ?? .string(text) : .string(text) }
}
