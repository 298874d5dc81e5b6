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
    private let requester: String?
    private var omitted = 0
    /// The included steps, in journal order.
    private var steps: [StepRequest] = []
    private var ends: [String: StepCompletion] = [:]
    private var outputs: Set<String> = []

    /// Creates a document from a workflow's state and its encoded journal.
    init(snapshot: WorkflowSnapshot, state: WorkflowState, journal elements: [Bytes]) {
        self.snapshot = snapshot
        requester = WorkflowAccess(state).requesterName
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
            if let step = entry.step { steps.append(step) }
            guard let completion = entry.completion else { continue }
            let step = completion.step
            ends[step] = completion
            remainingBytes -= completion.size
            if remainingBytes >= 0 { outputs.insert(step) }
        }
        steps.reverse()
    }

    /// Counts the steps before a given step. Steps are numbered consecutively, so only the first step in `elements` is
    /// decoded.
    private static func steps(in elements: ArraySlice<Bytes>, before step: StepRequest?) -> Int {
        let first = elements.lazy.compactMap { try? JournalEntry(json: $0).step }.first
        return (step?.number ?? 0) - (first?.number ?? 0)
    }

    var json: JSONValue {
        let functions = steps.flatMap { ends[$0.name]?.work?.functions ?? [] }
        guard case .object(var members) = snapshot.json(functions: functions) else { return .null }
        members.append(("steps", .array(steps.map(json))))
        if !pastDecisions.isEmpty { members.append(("pastDecisions", .array(pastDecisions.map(\.json)))) }
        if omitted > 0 { members.append(("earlierSteps", .integer(omitted))) }
        return .object(members)
    }

    private func json(_ step: StepRequest) -> JSONValue {
        let end = ends[step.name]
        let waiting = waiting[step.name]
        let status =
            if let end { end.failure == nil ? "completed" : "failed" } else if waiting != nil { "waiting" } else {
                "cancelled"
            }
        var members: [(String, JSONValue)] = [
            ("name", .string(step.name)), ("kind", .string(step.kind.rawValue)), ("target", .string(step.target)),
            ("status", .string(status)),
            ("attempts", .integer(end?.work?.attempts ?? Int(waiting?.attempts ?? 0))),
            ("worker", .string(end?.work?.worker)),
            ("queuedAt", .time(Timestamp(millisecondsSinceEpoch: step.at))),
            ("startedAt", .time(end?.work.map { Timestamp(millisecondsSinceEpoch: $0.startedAt) })),
            ("finishedAt", .time(end.map { Timestamp(millisecondsSinceEpoch: $0.at) })),
        ]
        if let value = end?.value {
            members.append(
                outputs.contains(step.name)
                    ? ("output", value.json)
                    : ("outputBytes", .integer(value.text.utf8.count)))
        }
        if let error = end?.failure?.message ?? waiting?.lastFailure { members.append(("error", .string(error))) }
        if let progress = waiting?.progress { members.append(("progress", .string(progress))) }
        if let model = end?.work?.model { members.append(("model", .string(model))) }
        // An agent with tools answers in a child workflow, so its step has no report from a worker.
        let hasChild = step.kind == .workflow || step.kind == .agent && end?.value != nil && end?.work == nil
        if waiting?.kind == .workflow || hasChild && end?.isInherited != true {
            let child = WorkflowGrain.child(of: snapshot.workflowID, step: step.number)
            members.append(("workflowId", .string(child)))
        }
        if let waiting,
            let request = ApprovalRequest(
                step, waiting, workflow: snapshot.workflowID, requester: requester, pastDecisions: pastDecisions)
        {
            members += [("approval", .string(request.id)), ("approvalRequest", request.json)]
        }
        return .object(members)
    }
}

extension WorkflowSnapshot {
    /// The HTTP API's representation of the workflow, without its steps.
    package var json: JSONValue { json(functions: []) }

    fileprivate func json(functions: [StepCompletion.FunctionCall]) -> JSONValue {
        var result: JSONValue = .null
        if status == .completed {
            result = .object([
                ("output", Payload(text: output ?? "", isJSON: outputIsJSON == true).json),
                ("functions", .array(functions.map(\.json))),
                ("model", .string(model)),
            ])
        }
        var members: [JSONValue.Member] = [
            ("workflowId", .string(workflowID)),
            ("workflow", .string(workflow)),
            ("status", .string(status.rawValue)),
            ("result", result),
            ("error", .string(error)),
            ("errorCode", .string(errorCode?.rawValue)),
            ("customStatus", .string(customStatus)),
            (
                "times",
                .object([
                    ("acceptedAt", .time(acceptedAt)), ("startedAt", .time(startedAt)),
                    ("finishedAt", .time(finishedAt)),
                ])
            ),
        ]
        if let searchAttributes {
            members.append(("searchAttributes", .object(searchAttributes.mapValues(JSONValue.string))))
        }
        if let owner { members.append(("owner", .string(owner))) }
        if let trace { members.append(("trace", .string(trace))) }
        return .object(members)
    }
}

extension Payload {
    package var json: JSONValue { isJSON ? (try? JSONValue(parsing: text)) ?? .string(text) : .string(text) }
}

extension StepCompletion.FunctionCall {
    var json: JSONValue {
        .object([
            ("step", .integer(step)), ("plugin", .string(plugin)), ("function", .string(function)),
            ("output", .string(output)),
        ])
    }
}
