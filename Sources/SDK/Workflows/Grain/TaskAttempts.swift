import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// The ids of a workflow's tasks, which have the form `workflow/step@run`.
///
/// They differ between runs that use the same workflow id, so that they can serve as idempotency keys.
struct TaskIDs {
    private let key: String
    private let runSuffix: String

    init(of workflow: WorkflowInstance, key: String) {
        self.key = key
        runSuffix = workflow.runID.isEmpty ? "" : "@\(workflow.runID)"
    }

    func id(ofStep number: Int) -> String { "\(key)/\(number)\(runSuffix)" }

    /// Returns the number of the step that a task is for, or `nil` if the task belongs to another workflow or run.
    func step(ofTask id: String) -> Int? {
        guard let slash = id.utf8.lastIndex(of: UInt8(ascii: "/")), id[..<slash] == key else { return nil }
        let rest = id[id.utf8.index(after: slash)...]
        return rest.hasSuffix(runSuffix) ? Int(rest.dropLast(runSuffix.count)) : nil
    }
}

/// Publishes the tasks of activity and agent steps, and tracks their attempts in the pending steps.
///
/// A worker makes one attempt for each task record. The grain waits between attempts, so the delay is durable and
/// occupies no worker.
struct TaskAttempts {
    /// The longest delay between attempts during an outage, unless the model's server requests a longer delay.
    private static let maximumOutageDelay = Duration.seconds(15)
    /// The maximum total size of the checkpoints and progress messages of the pending steps, in bytes.
    private static let maximumProgressBytes = 256 << 10
    /// The maximum number of pending steps with which the leases of workers are stored.
    private static let maximumLeases = 1_000
    /// The size up to which a result is stored even if its tenant uses twice its quota, in bytes.
    private static let smallResultSize = 16 << 10

    /// The effect of a worker's result on its step.
    enum Verdict {
        case completes(StepCompletion)
        /// Another attempt is scheduled.
        case retries
        /// The failure is a duplicate, or its attempt was replaced.
        case obsolete
    }

    private let workflow: WorkflowInstance
    private let ids: TaskIDs

    init(of workflow: WorkflowInstance, key: String) {
        self.workflow = workflow
        ids = TaskIDs(of: workflow, key: key)
    }

    /// Returns whether the tenant's ``TaskWindow`` has room for another task of the turn's workflow.
    static func mayPublish(in turn: Turn) -> Bool {
        let limit = turn.environment.limits.taskQuota(of: Tenant(owning: turn.key))
        return turn.workflows.taskWindow.hasRoom(for: turn.key, limit: limit, at: turn.now)
    }

    /// Publishes the task for the next attempt of a step. Check ``mayPublish(in:)`` first.
    func publish(_ request: StepRequest, step: PendingStep, turn: inout Turn) throws {
        let policy = request.retry ?? .default
        let id = ids.id(ofStep: Int(step.number))
        try turn.publish(
            AgentTask(
                taskId: id, workflowId: turn.key, agent: request.target,
                input: request.input ?? "", createdAt: turn.now, deadline: step.dueAt,
                traceParent: workflow.tracer.header(ofStep: step.number, key: turn.key), attempts: step.attempts,
                workflow: workflow.name, caller: try workflow.access.taskCaller(),
                attemptsLeft: policy.attemptsLeft(afterFailures: Int(step.failures)),
                countsOutages: policy.countsOutages,
                nonRetryableErrors: policy.nonRetryableErrors.map(\.rawValue).sorted(), priority: workflow.priority,
                fairnessKey: workflow.fairnessKey, crashes: step.crashes, crashMilliseconds: step.crashMilliseconds,
                kind: request.taskKind.rawValue, postponements: step.postponements),
            to: .agentTasks(for: turn.workflows.routes[request.target]?.pool ?? .default), key: turn.key)
        turn.workflows.taskWindow.add(task: id, of: turn.key, at: turn.now)
    }

    /// Returns the pending step that a task is for.
    func step(ofTask id: String, in steps: PendingSteps) -> PendingStep? {
        ids.step(ofTask: id).flatMap { steps[number: $0] }
    }

    /// Returns the pending step that a task is for, unless the attempt has been replaced.
    func step(ofTask id: String, attempts: Int32, in steps: PendingSteps) -> PendingStep? {
        step(ofTask: id, in: steps).flatMap { $0.attempts <= attempts ? $0 : nil }
    }

    /// Turns a worker's result into the completion of its step, or schedules a retry.
    func receive(_ result: AgentResult, for step: PendingStep, in steps: inout PendingSteps, turn: Turn) throws
        -> Verdict
    {
        let reason = result.error ?? "\"\(result.agent)\" failed without an error message."
        let outcome: Result<Payload, OrchestraError>
        if result.outcome == .succeeded {
            outcome = .success(Payload(text: result.output, isJSON: step.kind == .activity))
        } else if result.attempts <= step.attempts {
            // A failure can be delivered twice, and an attempt is replaced if its worker appears to have crashed.
            return .obsolete
        } else if result.retryAfterMilliseconds != nil {
            try scheduleRetry(of: step, after: result, reason: reason, in: &steps, turn: turn)
            return .retries
        } else {
            outcome = .failure(OrchestraError(step.kind.failureCode, reason, causeCode: result.errorCode))
        }
        let work = StepCompletion.Work(result, of: step)
        var completion = StepCompletion(step.name, at: turn.now, outcome, work: work)
        completion.privateValue = result.privateOutput
        // A suspension does not stop the tasks that are already queued, and their results could fill the silo.
        if turn.hasExhaustedQuota, completion.decodedSize > TaskAttempts.smallResultSize {
            let error = OrchestraError(
                step.kind.failureCode,
                "The step has run, but its result was not stored because the tenant uses twice its storage quota. "
                    + "Delete data, or ask an operator to raise quota.tenant.bytes.",
                causeCode: OrchestraError.Code.quotaExceeded.rawValue)
            completion = StepCompletion(step.name, at: turn.now, .failure(error), work: work)
            completion.work?.functions = []
        }
        return .completes(completion)
    }

    private func scheduleRetry(
        of step: PendingStep, after result: AgentResult, reason: String, in steps: inout PendingSteps, turn: Turn
    ) throws {
        let failures = step.failures + (result.countsAsAttempt ? 1 : 0)
        let isCrash = result.errorCode == OrchestraError.Code.workerCrashed.rawValue
        let backoff: Duration
        if isCrash {
            backoff = .zero
        } else if result.countsAsAttempt {
            backoff = (try turn.request(of: step)?.retry ?? .default).delay(afterFailures: Int(failures))
        } else {
            backoff = min(.seconds(Int64(result.attempts)), TaskAttempts.maximumOutageDelay)
        }
        let requested = Duration.milliseconds(result.retryAfterMilliseconds ?? 0)
        // The requested delay comes from a worker, so it is capped to keep the instant from overflowing.
        let retryAt = turn.now.advanced(by: max(backoff, min(requested, .days(1))))
        // Thousands of steps can wait for the same model, and all their errors must fit into the state.
        let room = min(1_000, turn.environment.limits.maximumStateSize / 8 / steps.count)
        steps.update(Int(step.number)) { step in
            step.attempts = result.attempts
            step.failures = failures
            step.retryAt = retryAt
            if result.errorCode == OrchestraError.Code.taskPostponed.rawValue { step.postponements += 1 }
            if isCrash {
                let time = max(result.finishedAt.duration(since: result.startedAt).wholeMilliseconds, 0)
                step.crashMilliseconds = step.crashes == 0 ? time : min(step.crashMilliseconds, time)
                step.crashes += 1
            }
            step.lastFailure = reason.truncated(toBytes: room)
        }
    }

    /// Records which worker runs an attempt, unless another worker has started it.
    func grant(_ claim: ClaimTask, in steps: inout PendingSteps, turn: Turn) throws -> ClaimTask.Reply {
        guard let step = step(ofTask: claim.task, attempts: claim.attempts, in: steps) else { return .notNeeded }
        if let lease = step.lease, lease != claim.lease { return .held(lease: lease) }
        // Leases must fit into the state. Without one, a crash is only detected if the silo remembers the start.
        if steps.count <= TaskAttempts.maximumLeases { steps.update(Int(step.number)) { $0.lease = claim.lease } }
        return .granted(input: claim.needsInput ? try turn.request(of: step)?.input ?? "" : nil)
    }

    /// Stores an activity's progress. A report from an attempt that was replaced or cancelled is ignored.
    func store(_ report: ReportProgress, in steps: inout PendingSteps) throws(OrchestraError) {
        guard let step = step(ofTask: report.task, attempts: report.attempts, in: steps) else { return }
        steps.update(Int(step.number)) { step in
            // An activity that makes progress between crashes is not a poison task.
            if let checkpoint = report.checkpoint, checkpoint != step.checkpoint { step.crashes = 0 }
            step.progress = report.message ?? step.progress
            step.checkpoint = report.checkpoint ?? step.checkpoint
        }
        let size = steps.reduce(0) { $0 + ($1.checkpoint?.utf8.count ?? 0) + ($1.progress?.utf8.count ?? 0) }
        guard size <= TaskAttempts.maximumProgressBytes else {
            throw OrchestraError(
                .tooLarge,
                "The workflow's checkpoints and progress messages would have \(size) bytes, and the limit is "
                    + "\(TaskAttempts.maximumProgressBytes).",
                nextStep: "Store a position, such as an index, instead of the data.")
        }
    }

    /// Returns whether the workflow still needs a task.
    ///
    /// A worker can ask before this state includes the commit that scheduled the task, so a task that is newer than the
    /// state is needed.
    func awaits(_ query: AwaitsTask, in steps: WorkflowSteps) -> Bool {
        guard !workflow.isVacant || workflow.erasure.isDeleted else { return true }
        guard !workflow.isVacant, let number = ids.step(ofTask: query.task) else {
            // A new run may be starting with this id. The step numbers of such a run continue.
            let number = query.task.split(atLast: "/").flatMap { Int($0.tail.prefix { $0 != "@" }) }
            return (workflow.isVacant || !workflow.isRunning) && number ?? -1 >= steps.count
        }
        return number >= steps.count || steps.pending[number: number].map { $0.attempts <= query.attempts } == true
    }
}

extension StepCompletion.Work {
    fileprivate init(_ result: AgentResult, of step: PendingStep) {
        self.init(
            worker: result.worker, attempts: Int(result.attempts) - Int(step.postponements),
            startedAt: result.startedAt.millisecondsSinceEpoch,
            finishedAt: result.finishedAt.millisecondsSinceEpoch, model: result.model,
            functions: result.functions.map {
                StepCompletion.FunctionCall(
                    step: Int(step.number), plugin: $0.plugin, function: $0.function, output: $0.output)
            })
    }
}
