package import Logging
package import OrchestraCore
package import OrchestraGrains
package import OrchestraKernel
import OrchestraModels
package import OrchestraRecords
import OrchestraWorkflows
import Synchronization
import Tracing

/// Runs tasks with their handlers and converts the outcomes to results.
package struct TaskExecution: Sendable {
    /// The handlers, keyed by name.
    package let handlers: [String: TaskHandler]
    private let worker: String
    private let pool: AgentPool
    private let kernel: Kernel
    private let servers: [String: MCPServer]?
    private let cluster: OrchestraClient
    private let now: @Sendable () -> Timestamp
    private let logger: Logger
    /// The agents that were already logged as unknown or as having an unavailable model.
    private let loggedAgents = LoggedNames()
    private let deadlines = Deadlines<TaskOutput>()
    private let blocking: BlockingMonitor?
    private let transcripts = TranscriptCache()
    package let statistics = StatisticsRecorder()
    /// Lets a test cluster replace or interrupt tool calls.
    package var toolHook: ToolHook?
    /// The real time that a task may run beyond its deadline. A test cluster sets it, because the deadlines of its
    /// tasks are in virtual time.
    package var extraTime = Duration.zero
    /// The time after which a running task is watched for cancellation. Most activities have finished by then.
    private static let watchDelay = Duration.milliseconds(200)

    /// Creates an executor for tasks.
    ///
    /// - Parameters:
    ///   - handlers: The handlers that can run tasks.
    ///   - worker: The worker's name, which appears in results.
    ///   - pool: The pool that the handlers belong to.
    ///   - kernel: The kernel that the handlers use.
    ///   - servers: The MCP servers, keyed by name.
    ///   - cluster: The client through which handlers reach grains and workflows.
    ///   - blocking: The monitor that warns about tasks that block their threads.
    ///   - now: The clock against which task deadlines are checked.
    ///   - logger: The logger for task failures.
    package init(
        _ handlers: [TaskHandler], worker: String, pool: AgentPool, kernel: Kernel, servers: [String: MCPServer]? = nil,
        cluster: OrchestraClient, blocking: BlockingMonitor? = nil,
        now: @escaping @Sendable () -> Timestamp = { .now }, logger: Logger
    ) {
        self.handlers = Dictionary(handlers.map { ($0.name, $0) }) { first, _ in first }
        self.worker = worker
        self.pool = pool
        self.kernel = kernel
        self.cluster = cluster
        self.servers = servers
        self.blocking = blocking
        self.now = now
        self.logger = logger
    }

    /// Runs a task.
    ///
    /// - Returns: The result and, if the task failed permanently, the reason.
    package func run(_ task: AgentTask) async throws(TaskAbandoned) -> (AgentResult, failure: String?) {
        guard let handler = handlers[task.agent] else { return (unknownAgentResult(task), nil) }
        return try await run(task, by: handler)
    }

    /// Returns a retryable failure for a task whose agent this worker does not have. A worker of a newer version may
    /// have it.
    private func unknownAgentResult(_ task: AgentTask) -> AgentResult {
        // The name may come from a caller, so it is shortened and never becomes a metric label.
        let name = task.agent.truncated(toBytes: 100)
        if loggedAgents.insert(name) {
            logger.warning(
                "Returning tasks for an unknown agent to their workflows",
                metadata: ["agent": "\(name)", "task": "\(task.taskId)"])
        }
        AgentTelemetry.recordAgent("(unknown)", outcome: "unknown", duration: .zero)
        let names = handlers.keys.sorted().joined(separator: ", ")
        return result(
            task, now(),
            error: "The worker \(worker) of pool \(pool) has no agent \"\(name)\". "
                + "Available agents: \(names).",
            retryAfter: .zero)
    }

    /// Makes one attempt of a task. If it fails, the result tells the workflow whether to retry it.
    ///
    /// - Returns: The result and, if the task failed permanently, the reason.
    private func run(
        _ task: AgentTask, by handler: TaskHandler
    ) async throws(TaskAbandoned) -> (AgentResult, failure: String?) {
        let startedAt = now()
        let timeLeft = task.deadline.duration(since: startedAt)
        guard timeLeft > .zero else {
            let late = startedAt.duration(since: task.deadline)
            AgentTelemetry.recordAgent(handler.name, outcome: "expired", duration: .zero)
            // The workflow enforces the deadline itself. If it is still waiting, this worker's clock is ahead, and
            // another worker can run the task.
            let error = "According to the clock of worker \(worker), the task expired \(late) before it started."
            return (result(task, startedAt, error: error, retryAfter: .zero), nil)
        }
        guard let caller = try? Caller(encoded: task.caller) else {
            let error = "The caller identity of the task cannot be decoded."
            return (result(task, startedAt, error: error), error)
        }
        let started = ContinuousClock.now
        let deadline = started.advanced(by: timeLeft + extraTime)
        var context = AgentContext(
            taskID: task.taskId, workflowID: task.workflowId, workflow: task.workflow, input: task.input,
            attempt: Int(task.attempts) - Int(task.postponements) + 1, kernel: kernel, deadline: deadline,
            caller: caller, cluster: cluster)
        context.postponements = Int(task.postponements)
        context.servers = servers
        context.transcripts = transcripts
        context.agentName = handler.name
        context.toolHook = toolHook
        // The application's code could keep the client for longer than the task.
        defer { context.cluster.blobAccount?.close() }
        var hasFailed = true
        defer {
            statistics.record(
                queuedAt: task.createdAt, startedAt: startedAt, endedAt: now(), hasFailed: hasFailed,
                usage: context.report.usage)
        }
        do {
            let output = try await withSpan(
                "invoke_agent \(handler.name)", context: .traced(by: task.traceParent), ofKind: .consumer
            ) { span in
                span.attributes[AgentTelemetry.Name.operation] = "invoke_agent"
                span.attributes[AgentTelemetry.Name.agentName] = handler.name
                span.attributes["orchestra.task.id"] = task.taskId
                span.attributes["orchestra.worker"] = worker
                return try await self.run(handler, context, whileNeeded: task)
            }
            hasFailed = false
            AgentTelemetry.recordAgent(handler.name, outcome: "succeeded", duration: started.duration(to: .now))
            if loggedAgents.remove(handler.name) {
                logger.notice("Model is available again", metadata: ["agent": "\(handler.name)"])
            }
            return (result(task, startedAt, output: output, report: context.report), nil)
        } catch {
            hasFailed = !Task.isCancelled && !(error is TaskNotNeeded)
            guard !Task.isCancelled else { throw TaskAbandoned() }
            if error is TaskNotNeeded {
                AgentTelemetry.recordAgent(handler.name, outcome: "cancelled", duration: started.duration(to: .now))
                return (interruptedResult(task, "The workflow no longer needed the attempt."), nil)
            }
            // The workflow enforces the deadline itself, so that the step fails with the same error in every case.
            guard !(error is TaskTimedOut), ContinuousClock.now < deadline else {
                AgentTelemetry.recordAgent(handler.name, outcome: "expired", duration: started.duration(to: .now))
                let reason = "The task was still running at its deadline."
                return (result(task, startedAt, report: context.report, error: reason, retryAfter: .zero), nil)
            }
            let failure = AgentFailure(error)
            let counts = !failure.isOutage || task.countsOutages
            let isRetried =
                failure.isRetriable && !task.nonRetryableErrors.contains(failure.code)
                && (!counts || task.attemptsLeft > 1)
            let outcome = !isRetried ? "failed" : failure.isOutage ? "unavailable" : "retried"
            AgentTelemetry.recordAgent(handler.name, outcome: outcome, duration: started.duration(to: .now))
            logFailure(failure, of: task, isRetried: isRetried)
            var result = result(
                task, startedAt, report: context.report, error: failure.message,
                retryAfter: isRetried ? failure.retryAfter ?? .zero : nil)
            result.errorCode = failure.code
            result.countsAsAttempt = counts
            return (result, isRetried ? nil : failure.message)
        }
    }

    /// Logs a task failure. A model outage is logged once per agent, not for every task.
    private func logFailure(_ failure: AgentFailure, of task: AgentTask, isRetried: Bool) {
        let metadata: Logger.Metadata = [
            "agent": "\(task.agent)", "task": "\(task.taskId)", "error": "\(failure.message)",
        ]
        if !isRetried {
            logger.warning("Task failed", metadata: metadata)
        } else if !failure.isOutage {
            logger.info("Task failed and will be retried", metadata: metadata)
        } else if loggedAgents.insert(task.agent) {
            logger.warning("Model is unavailable, returning tasks to their workflows for retry", metadata: metadata)
        }
    }

    /// Runs the handler, and cancels it at its deadline or when its workflow no longer needs the result.
    ///
    /// - Throws: The handler's error, ``TaskTimedOut`` or ``TaskNotNeeded``.
    private func run(_ handler: TaskHandler, _ context: AgentContext, whileNeeded task: AgentTask) async throws
        -> TaskOutput
    {
        try await withThrowingTaskGroup(of: TaskOutput?.self) { group in
            defer { group.cancelAll() }
            group.addTask {
                let executor = blocking?.executor(for: handler.name, in: Tenant(owning: task.workflowId))
                let output = try await deadlines.run(until: context.deadline, on: executor) {
                    try await handler.run(TaskKind(task.kind), context: context)
                }
                guard let output else { throw TaskTimedOut() }
                return output
            }
            if task.workflow != nil {
                group.addTask {
                    try await Task.sleep(for: TaskExecution.watchDelay)
                    try await cluster.waitUntilNotNeeded(task)
                    if context.cancellation.cancel() { throw TaskNotNeeded() }
                    return nil
                }
            }
            for try await case let output? in group { return output }
            throw CancellationError()
        }
    }

    /// Returns the result of an attempt that ended through no fault of its own. The workflow retries the task if it
    /// still needs it.
    package func interruptedResult(_ task: AgentTask, _ reason: String) -> AgentResult {
        result(task, now(), error: reason, retryAfter: .zero)
    }

    private func result(
        _ task: AgentTask, _ startedAt: Timestamp, output: TaskOutput = TaskOutput(""),
        report: AgentReport = AgentReport(),
        error: String? = nil, retryAfter: Duration? = nil
    ) -> AgentResult {
        AgentResult(
            taskId: task.taskId, workflowId: task.workflowId, agent: task.agent, worker: worker,
            outcome: error == nil ? .succeeded : .failed, output: output.text,
            functions: report.functions.map {
                FunctionOutput(plugin: $0.plugin, function: $0.function, output: $0.output)
            },
            error: error, model: report.model, attempts: Int32(clamping: Int(task.attempts) + 1),
            startedAt: startedAt, finishedAt: now(), traceParent: task.traceParent,
            retryAfterMilliseconds: retryAfter?.wholeMilliseconds, privateOutput: output.privateText)
    }
}

/// An error that indicates that the worker stopped before it finished a record.
package struct TaskAbandoned: Error {
    package init() {}
}

private struct TaskTimedOut: Error {}
private struct TaskNotNeeded: Error {}

/// Resolves the race between cancelling a task and starting a side effect. The first request wins.
final class CancellationGate: Sendable {
    private let isCancelled = Mutex<Bool?>(nil)

    /// Marks the task as cancelled unless a side effect has started, and returns whether it is cancelled.
    func cancel() -> Bool { decide(isCancelled: true) }

    /// Keeps the workflow from cancelling the task from now on. The deadline still applies.
    ///
    /// - Throws: `CancellationError` if the task is already being cancelled.
    func preventCancellation() throws { if decide(isCancelled: false) { throw CancellationError() } }

    private func decide(isCancelled request: Bool) -> Bool {
        isCancelled.withLock { decision in
            decision = decision ?? request
            return decision == true
        }
    }
}

/// A bounded set of the names that have already been logged.
private final class LoggedNames: Sendable {
    /// The maximum number of names. A limit is needed because a task can contain any name.
    private static let limit = 1_000
    private let names = Mutex<Set<String>>([])

    func insert(_ name: String) -> Bool {
        names.withLock { $0.count < LoggedNames.limit && $0.insert(name).inserted }
    }

    func remove(_ name: String) -> Bool { names.withLock { $0.remove(name) != nil } }
}

/// The reason for an agent's failure, and whether a retry may succeed.
package struct AgentFailure {
    /// The error's code, or the name of its type.
    var code: String
    package var message: String
    var isRetriable: Bool
    /// Whether a dependency, usually the model, is temporarily unavailable.
    var isOutage = false
    /// The delay that the server requested before a retry, if it requested one.
    var retryAfter: Duration?

    package init(_ error: any Error) {
        switch (error as? KernelError)?.modelError ?? error {
        case let error as KernelError:
            code = error.code.rawValue
            message = error.description
            isRetriable = error.isRetriable
        case let error as ModelError:
            code = error.code.rawValue
            message = error.description
            isRetriable = error.isRetriable
            isOutage = error.isOutage
            retryAfter = error.retryAfter
        case let error as OrchestraError:
            code = error.code.rawValue
            message = error.description
            isOutage = [.unavailable, .overloaded].contains(error.code)
            isRetriable = [.unavailable, .overloaded, .outcomeUnknown].contains(error.code)
        default:
            code = OrchestraError.Code.type(type(of: error)).rawValue
            message = "\(error)"
            isRetriable = true
        }
        // An error can quote a whole input. The first cut is generous, so that the second removes any split secret.
        message = String(Secrets.shared.redacting(message.truncated(toBytes: 64 << 10)).prefix(2000))
    }
}
