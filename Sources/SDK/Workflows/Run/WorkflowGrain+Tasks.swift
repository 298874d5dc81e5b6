import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Schedules the tasks of activity and agent steps, and retries them.
///
/// A worker makes one attempt for each task record. The grain waits between attempts, so the delay is durable and
/// occupies no worker.
extension WorkflowGrain {
    /// The longest delay between attempts during an outage, unless the model's server requests a longer delay.
    static let maximumOutageDelay = Duration.seconds(15)
    /// The maximum total size of the checkpoints and progress messages of the pending steps, in bytes.
    private static let maximumProgressBytes = 256 << 10
    /// The maximum number of pending steps with which the leases of workers are stored.
    private static let maximumLeases = 1_000

    /// Publishes the task for the next attempt of a step.
    func scheduleTask(_ request: StepRequest, step: PendingStep, turn: inout Turn) throws {
        let policy = request.retry ?? .default
        try turn.publish(
            AgentTask(
                taskId: taskID(ofStep: Int(step.number), turn.key), workflowId: turn.key, agent: request.target,
                input: request.input ?? "", createdAt: turn.now, deadline: step.dueAt,
                traceParent: traceParent(ofStep: step.number, turn.key), attempts: step.attempts,
                workflow: state.workflow, caller: state.caller == nil ? state.owner : try identity().encoded,
                attemptsLeft: policy.attemptsLeft(afterFailures: Int(step.failures)),
                countsOutages: policy.countsOutages,
                nonRetryableErrors: policy.nonRetryableErrors.map(\.rawValue).sorted(), priority: state.priority,
                fairnessKey: state.fairnessKey, crashes: step.crashes, crashMilliseconds: step.crashMilliseconds,
                kind: request.taskKind.rawValue),
            to: .agentTasks(for: turn.workflows.routes[request.target]?.pool ?? .default), key: turn.key)
    }

    /// Completes the step of a task, or schedules its retry.
    mutating func taskDidEnd(_ result: AgentResult, _ turn: inout Turn) async throws {
        guard let step = step(ofTask: result.taskId, turn.key).flatMap(pendingStep), step.kind.isTask else { return }
        state.model = result.model ?? state.model
        let reason = result.error ?? "\"\(result.agent)\" failed without an error message."
        let outcome: Result<Payload, OrchestraError>
        if result.outcome == .succeeded {
            outcome = .success(Payload(text: result.output, isJSON: step.kind == .activity))
        } else if let requested = result.retryAfterMilliseconds {
            return try scheduleRetry(of: step, after: result, reason, atLeast: .milliseconds(requested), &turn)
        } else if result.attempts <= step.attempts {
            // This attempt was already replaced, because its worker appeared to have crashed.
            return
        } else {
            outcome = .failure(OrchestraError(step.kind.failureCode, reason, causeCode: result.errorCode))
        }
        let work = StepCompletion.Work(result, step: Int(step.number))
        var completion = StepCompletion(step.name, at: turn.now, outcome, work: work)
        completion.privateValue = result.privateOutput
        try await advance([.completion(completion)], &turn)
    }

    private mutating func scheduleRetry(
        of step: PendingStep, after result: AgentResult, _ reason: String, atLeast requested: Duration,
        _ turn: inout Turn
    ) throws {
        // A result can be delivered twice. A result from an earlier attempt must not cause another retry.
        guard result.attempts > step.attempts else { return }
        let failures = step.failures + (result.countsAsAttempt ? 1 : 0)
        let isCrash = result.errorCode == OrchestraError.Code.workerCrashed.rawValue
        let backoff =
            isCrash
            ? .zero
            : result.countsAsAttempt
                ? (try stepRequest(of: step, turn)?.retry ?? .default).delay(afterFailures: Int(failures))
                : min(.seconds(Int64(result.attempts)), WorkflowGrain.maximumOutageDelay)
        // The requested delay comes from a worker, so it is capped to keep the instant from overflowing.
        let retryAt = turn.now.advanced(by: max(backoff, min(requested, .days(1))))
        // Thousands of steps can wait for the same model, and all their errors must fit into the state.
        let room = min(1_000, turn.environment.limits.maximumStateSize / 8 / pendingSteps.count)
        updateStep(step.number) { step in
            step.attempts = result.attempts
            step.failures = failures
            step.retryAt = retryAt
            if isCrash {
                let time = max(result.finishedAt.duration(since: result.startedAt).wholeMilliseconds, 0)
                step.crashMilliseconds = step.crashes == 0 ? time : min(step.crashMilliseconds, time)
                step.crashes += 1
            }
            step.lastFailure = reason.truncated(toBytes: room)
        }
        try scheduleCheck(&turn)
    }

    /// Returns the step of a task, or `nil` if the step has ended or the attempt has been replaced.
    func pendingStep(ofTask id: String, attempts: Int32, _ key: String) -> PendingStep? {
        step(ofTask: id, key).flatMap(pendingStep).flatMap { $0.attempts <= attempts ? $0 : nil }
    }

    /// Records which worker runs an attempt, unless another worker has started it.
    mutating func grant(_ claim: ClaimTask, _ turn: Turn) throws -> ClaimTask.Reply {
        guard let step = pendingStep(ofTask: claim.task, attempts: claim.attempts, turn.key) else { return .notNeeded }
        if let lease = step.lease, lease != claim.lease { return .held(lease: lease) }
        // Leases must fit into the state. Without one, a crash is only detected if the silo remembers the start.
        if pendingSteps.count <= WorkflowGrain.maximumLeases { updateStep(step.number) { $0.lease = claim.lease } }
        return .granted(input: claim.needsInput ? try stepRequest(of: step, turn)?.input ?? "" : nil)
    }

    /// Stores an activity's progress. A report from an attempt that was replaced or cancelled is ignored.
    mutating func store(_ report: ReportProgress, _ key: String) throws(OrchestraError) {
        guard let step = pendingStep(ofTask: report.task, attempts: report.attempts, key) else { return }
        updateStep(step.number) { step in
            // An activity that makes progress between crashes is not a poison task.
            if let checkpoint = report.checkpoint, checkpoint != step.checkpoint { step.crashes = 0 }
            step.progress = report.message ?? step.progress
            step.checkpoint = report.checkpoint ?? step.checkpoint
        }
        let size = pendingSteps.reduce(0) { $0 + ($1.checkpoint?.utf8.count ?? 0) + ($1.progress?.utf8.count ?? 0) }
        guard size <= WorkflowGrain.maximumProgressBytes else {
            throw OrchestraError(
                .tooLarge,
                "The workflow's checkpoints and progress messages would have \(size) bytes, and the limit is "
                    + "\(WorkflowGrain.maximumProgressBytes).",
                nextStep: "Store a position, such as an index, instead of the data.")
        }
    }

    func taskID(ofStep number: Int, _ key: String) -> String { "\(key)/\(number)\(runSuffix)" }

    /// Makes task ids differ between runs that use the same workflow id, so that they can serve as idempotency keys.
    private var runSuffix: String { state.runId.isEmpty ? "" : "@\(state.runId)" }

    /// Returns the number of the step that a task is for, or `nil` if the task belongs to another workflow or run.
    func step(ofTask id: String, _ key: String) -> Int? {
        guard let slash = id.utf8.lastIndex(of: UInt8(ascii: "/")), id[..<slash] == key else { return nil }
        let rest = id[id.utf8.index(after: slash)...]
        let suffix = runSuffix
        return rest.hasSuffix(suffix) ? Int(rest.dropLast(suffix.count)) : nil
    }

    /// Returns whether the workflow still needs a task.
    ///
    /// A worker can ask before this state includes the commit that scheduled the task, so a task that is newer than the
    /// state is needed.
    func awaits(_ query: AwaitsTask, _ key: String) -> Bool {
        guard !isVacant || state.deletedAt != nil else { return true }
        guard !isVacant, let number = step(ofTask: query.task, key) else {
            // A new run may be starting with this id. The step numbers of such a run continue.
            let number = query.task.split(separator: "/").last.flatMap { Int($0.prefix { $0 != "@" }) }
            return (isVacant || state.status != .running) && number ?? -1 >= state.execution.stepCount
        }
        return number >= state.execution.stepCount || pendingStep(number).map { $0.attempts <= query.attempts } == true
    }
}

extension StepCompletion.Work {
    fileprivate init(_ result: AgentResult, step: Int) {
        self.init(
            worker: result.worker, attempts: Int(result.attempts), startedAt: result.startedAt.millisecondsSinceEpoch,
            finishedAt: result.finishedAt.millisecondsSinceEpoch, model: result.model,
            functions: result.functions.map {
                StepCompletion.FunctionCall(step: step, plugin: $0.plugin, function: $0.function, output: $0.output)
            })
    }
}
