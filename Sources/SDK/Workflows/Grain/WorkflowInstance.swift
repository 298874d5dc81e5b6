import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// The part of a workflow's state that does not belong to one execution: its name, owner, status and result.
struct WorkflowInstance: Sendable {
    /// The bytes that are reserved for the envelope and other fields, next to an output in the state or a signal in the
    /// journal.
    static let reservedSize = 16 << 10

    /// The name of the workflow's type. It is empty if no workflow has the id.
    var name: String
    var inputDigest: String
    /// Distinguishes this workflow from earlier ones with the same id.
    var runID: String
    /// The step that has started this child workflow.
    var parent: StepID?
    /// The id of the parent or the schedule whose deletion deletes this workflow. Unlike ``parent``, it outlasts a
    /// reset. It is empty, and so matches no workflow, once another workflow is known to have taken that id.
    var startedBy: String?
    var acceptedAt: Timestamp
    /// The time at which the current execution has started, or will start.
    var startedAt: Timestamp
    var priority: Int32
    var fairnessKey: String
    /// The model of the latest task that has used one.
    var model: String?

    private(set) var status: WorkflowStatus
    private(set) var finishedAt: Timestamp?
    private var output: Payload?
    /// The reason for the failure or the cancellation.
    private(set) var error: String?
    private(set) var errorCode: String?
    private var customStatus: String?
    private(set) var queryValues: [String: String]
    private(set) var searchAttributes: [String: String]

    var access: WorkflowAccess
    var approvals: ApprovalLedger
    var permit: PermitHolder
    var tracer: WorkflowTracer
    var erasure: WorkflowErasure

    init(_ state: WorkflowState) {
        name = state.workflow
        inputDigest = state.inputDigest
        runID = state.runId
        parent = state.execution.parent.flatMap { StepID($0) }
        startedBy = state.startedBy ?? parent?.workflow
        acceptedAt = state.acceptedAt
        startedAt = state.startedAt
        priority = state.priority
        fairnessKey = state.fairnessKey
        model = state.model
        status = state.status
        finishedAt = state.finishedAt
        output = state.output.map { Payload(text: $0, isJSON: state.execution.outputIsJSON) }
        error = state.error
        errorCode = state.errorCode
        customStatus = state.execution.customStatus
        queryValues = state.queryValues
        searchAttributes = state.searchAttributes
        access = WorkflowAccess(state)
        approvals = ApprovalLedger(state)
        permit = PermitHolder(state)
        tracer = WorkflowTracer(traceParent: state.traceParent)
        erasure = WorkflowErasure(state)
    }

    func save(to state: inout WorkflowState) {
        state.workflow = name
        state.inputDigest = inputDigest
        state.runId = runID
        state.execution.parent = parent?.description
        state.startedBy = startedBy
        state.acceptedAt = acceptedAt
        state.startedAt = startedAt
        state.priority = priority
        state.fairnessKey = fairnessKey
        state.model = model
        state.status = status
        state.finishedAt = finishedAt
        state.output = output?.text
        state.execution.outputIsJSON = output?.isJSON ?? false
        state.error = error
        state.errorCode = errorCode
        state.execution.customStatus = customStatus
        state.queryValues = queryValues
        state.searchAttributes = searchAttributes
        state.traceParent = tracer.traceParent
        access.save(to: &state)
        approvals.save(to: &state)
        permit.save(to: &state)
        erasure.save(to: &state)
    }

    /// Whether the id is unused, because no workflow was started with it or because that workflow was deleted.
    var isVacant: Bool { name.isEmpty }
    var isRunning: Bool { status == .running }
    /// Whether the workflow does the runtime's own work.
    var isInternal: Bool { name.hasPrefix(WorkflowGrain.internalPrefix) }

    static func notFound(_ key: String) -> OrchestraError {
        OrchestraError(.notFound, "There is no workflow \"\(key)\".")
    }

    /// Throws `notFound` if no workflow has the id.
    func checkExists(_ key: String) throws(OrchestraError) {
        if isVacant { throw WorkflowInstance.notFound(key) }
    }

    /// Returns `false` if a child belongs to an earlier workflow with this id, which may have been another user's.
    ///
    /// - Parameter time: The time of this partition at which the child was started. Earlier builds do not send it.
    func isParent(ofChildStartedAt time: Timestamp?) -> Bool {
        guard let time, let start = approvals.logStartedAt else { return true }
        return time >= start
    }

    // MARK: Running and ending

    /// Stores the values that the function has set.
    mutating func apply(_ metadata: RunMetadata, _ turn: inout Turn) {
        if let status = metadata.customStatus { customStatus = status.truncated(toBytes: 1_000) }
        queryValues = metadata.queryValues ?? queryValues
        searchAttributes = metadata.searchAttributes ?? searchAttributes
        priority = metadata.priority?.rawValue ?? priority
        fairnessKey = metadata.fairnessKey ?? fairnessKey
        turn.childScheduling = (priority, fairnessKey)
    }

    /// Stores the reason for a cancellation while the function is still compensating.
    mutating func recordCancellation(reason: String) { error = WorkflowInstance.shortened(reason) }

    /// Removes everything that the function of a finished workflow has returned or set.
    mutating func removeResults() {
        if output != nil { output = .empty }
        if error != nil { error = "The workflow's data was deleted." }
        inputDigest = ""
        customStatus = nil
        queryValues = [:]
        searchAttributes = [:]
    }

    /// The way in which a workflow ends.
    enum Ending {
        case completed(Payload)
        case failed(OrchestraError)
        case cancelled(reason: String?)
    }

    /// Records the end, and returns the outcome that a parent receives.
    mutating func finish(_ ending: Ending, at now: Timestamp) -> StepCompletion.Outcome {
        output = nil
        error = nil
        errorCode = nil
        finishedAt = now
        switch ending {
        case .completed(let value):
            status = .completed
            output = value
            return .success(value)
        case .failed(let failure):
            let code = failure.code.rawValue.truncated(toBytes: 100)
            let message = WorkflowInstance.shortened(failure.wholeMessage)
            status = .failed
            error = message
            errorCode = code
            let cause = failure.causeCode?.rawValue.truncated(toBytes: 100)
            return .failure(StoredError(code: code, message: message, causeCode: cause))
        case .cancelled(let reason):
            status = .cancelled
            error = reason.map(WorkflowInstance.shortened)
            return .failure(
                StoredError(code: OrchestraError.Code.workflowCancelled.rawValue, message: error ?? "cancelled"))
        }
    }

    /// Makes the workflow run again after a reset. If it had ended, it no longer belongs to its parent.
    mutating func reopen() {
        if !isRunning { parent = nil }
        status = .running
        finishedAt = nil
        output = nil
        error = nil
        errorCode = nil
        customStatus = nil
        queryValues = [:]
    }

    /// Returns the maximum size of an output that fits into the state, in bytes.
    func outputLimit(_ turn: Turn) -> Int {
        let values = QueryValues.size(of: queryValues) + QueryValues.size(of: searchAttributes)
        return turn.environment.limits.maximumStateSize - WorkflowInstance.reservedSize - access.storedSize - values
    }

    /// Returns an error message in a form that may be stored.
    static func shortened(_ error: String) -> String {
        Secrets.shared.redacting(error).truncated(toBytes: reservedSize / 4)
    }
}
