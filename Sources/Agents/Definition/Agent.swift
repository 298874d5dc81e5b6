public import OrchestraCore
public import OrchestraGrains
public import OrchestraKernel
package import OrchestraModels
public import OrchestraWorkflows

/// A named handler that workers run for workflows and conversations. It receives text and returns text.
///
/// Create an agent from a closure, or from instructions and tools for a language model.
///
/// ```swift
/// let greeter = Agent("greeter", description: "Greets a person by name.") { context in
///     "Hello, \(context.input)!"
/// }
/// ```
public struct Agent: Sendable {
    /// The name that identifies the agent in tasks. It has 1 to 100 characters from `A-Z a-z 0-9 . _ -`.
    public let name: String
    /// A description of the agent for people and models.
    public let description: String
    /// The pool whose workers run the agent.
    public let pool: AgentPool
    /// The maximum number of tasks of this agent that one worker runs at a time, or `nil` to use `agent.concurrency`.
    public let concurrency: Int?
    /// Runs one task and returns its output.
    ///
    /// It runs again after a retryable error, as the step's `RetryPolicy` allows, and after a crash of its worker. It
    /// must return soon after its Swift task is cancelled.
    public internal(set) var run: @Sendable (AgentContext) async throws -> String
    /// The runner for model requests and tool calls, or `nil` if the agent was created from a closure.
    var runner: AgentRunner?
    /// The type of the workflow with which the agent answers, if it has one.
    var workflow: (any Workflow.Type)?
    /// The agents that are registered with this one: the members of a team, or the agent that runs tools in another
    /// pool.
    var helpers: [Agent] = []
    /// Whether the agent is registered only because another agent needs it.
    var isHelper = false
    /// Distinguishes a second agent with the same name from a copy of this one.
    let identity = UInt64.random(in: .min ... .max)
    /// Whether the agent wraps an activity, which only workflows may run.
    package private(set) var isActivity = false
    /// Whether the agent only runs the tools of another agent.
    var isExecutor = false
    /// Whether a duplicate run costs money or has side effects. A worker holds a possibly redelivered task of such an
    /// agent until the workflow confirms that it still needs the result.
    package var isCostly: Bool { runner != nil || isExecutor }
    /// Whether the agent sends model requests with instructions of its own.
    package var hasInstructions: Bool { runner != nil }
    /// Whether callers can have a conversation with the agent.
    package var holdsConversations: Bool { (runner != nil || workflow != nil) && !isHelper }
    /// The tools that clients may call directly, without the agent's model.
    package var publicTools: [ToolDefinition] { (runner?.tools ?? []).filter(\.isPublic).map(\.definition) }

    /// Creates an agent from a closure.
    ///
    /// - Parameters:
    ///   - name: The agent's name, with 1 to 100 characters from `A-Z a-z 0-9 . _ -`. An invalid name stops the
    ///     program.
    ///   - description: A description for people and models. The default is empty.
    ///   - pool: The pool whose workers run the agent. Start workers for a custom pool with `agent --pool`.
    ///   - concurrency: The maximum number of tasks that one worker runs at a time. The default is the setting
    ///     `agent.concurrency`, or else 4,096.
    ///   - run: A closure that runs one task and returns its output.
    public init(
        _ name: String, description: String = "", pool: AgentPool = .default, concurrency: Int? = nil,
        run: @escaping @Sendable (AgentContext) async throws -> String
    ) {
        precondition(Agent.isValid(name), "Invalid agent name \"\(name)\". Use 1 to 100 of A-Z a-z 0-9 . _ -")
        self.name = name
        self.description = description
        self.pool = pool
        self.concurrency = concurrency.map { max($0, 1) }
        self.run = run
    }

    /// Wraps an activity, so that a worker can run it.
    package init(_ activity: any AnyActivity) {
        let definition = activity.definition
        self.init(definition.name, pool: definition.pool, concurrency: definition.concurrency) { task in
            let context = ActivityContext(
                idempotencyKey: task.taskID, workflowID: task.workflowID, attempt: task.attempt,
                deadline: task.deadline,
                caller: task.caller, cluster: task.cluster, worker: task)
            return try await definition.run(task.input, context)
        }
        isActivity = true
    }

    package static func isValid(_ name: String) -> Bool {
        (1...100).contains(name.utf8.count)
            && name.utf8.allSatisfy { $0 == UInt8(ascii: ".") || $0 == UInt8(ascii: "-") || $0.isTemplateNameByte }
    }
}

/// The input of an agent's task, and the services that the agent can use to run it.
public struct AgentContext: Sendable {
    /// The task's id, which can serve as an idempotency key. It is the same in every retry of the task, and differs for
    /// every other step and for a later run that uses the same workflow id.
    public let taskID: String
    /// The id of the workflow that scheduled the task.
    public let workflowID: String
    /// The name of the workflow's type, or `nil` if the task's producer did not provide it.
    public let workflow: String?
    /// The task's input. In a conversation, it is the latest user message.
    public internal(set) var input: String
    /// The attempt number. It starts at 1 and increases with each retry.
    public let attempt: Int
    /// The worker's functions, prompts and model. The kernel's deadline is the task's deadline.
    public internal(set) var kernel: Kernel
    /// The instant after which the workflow no longer waits for a result.
    public let deadline: ContinuousClock.Instant
    /// The identity on whose behalf the task runs.
    public let caller: Caller
    /// A client that acts as ``caller`` and is restricted to the workflow's tenant. A command whose request id is made
    /// from ``taskID`` has one effect even if the task is retried.
    public let cluster: OrchestraClient
    private let recorder: ReportRecorder
    /// The MCP servers whose tools agents may use, by name. In tests it is `nil`, and agents run without those tools.
    var servers: [String: MCPServer]?
    /// The transcripts that this worker has read before.
    var transcripts: TranscriptCache?

    /// The id of the workflow's run, which differs if a workflow id is reused. A task id ends with it.
    var runID: String { String(taskID.dropFirst(workflowID.count).drop { $0 != "@" }.dropFirst()) }
    /// The name of the agent that runs the task.
    var agentName = ""
    /// The message that the task's conversation works on.
    var origin = Origin()
    let cancellation = CancellationGate()
    /// Lets a test cluster replace or interrupt tool calls.
    var toolHook: ToolHook?

    package init(
        taskID: String, workflowID: String, workflow: String? = nil, input: String, attempt: Int = 1,
        kernel: Kernel, deadline: ContinuousClock.Instant, caller: Caller = .anonymous,
        cluster: OrchestraClient = .unconnected
    ) {
        self.taskID = taskID
        self.workflowID = workflowID
        self.workflow = workflow
        self.input = input
        self.attempt = attempt
        self.deadline = deadline
        self.caller = caller.visiting(workflowID)
        self.cluster = cluster.acting(as: caller, in: Tenant(owning: workflowID))
        var kernel = kernel
        kernel.deadline = min(kernel.deadline ?? deadline, deadline)
        recorder = ReportRecorder()
        kernel.recorder = recorder
        kernel.usageLimiter.cluster = cluster
        kernel.usageLimiter.tenant = Tenant(owning: workflowID)
        kernel.caller = self.caller
        kernel.cluster = self.cluster
        kernel.loadBlob = { [blobs = self.cluster.blobs] id, limit in
            do throws(OrchestraError) {
                return try await blobs.info(of: id).size <= limit ? blobs.read(id) : nil
            } catch  where error.code == .notFound {
                return nil
            }
        }
        self.kernel = kernel
    }

    /// Calls a kernel function and records its output in the task's result.
    ///
    /// - Parameters:
    ///   - plugin: The plugin's name.
    ///   - function: The function's name.
    ///   - arguments: The function's arguments. By default, the task's input is passed as `input`.
    /// - Returns: The function's output as text.
    /// - Throws: `KernelError` if the function does not exist or fails.
    public func invoke(
        _ plugin: String, _ function: String, arguments: KernelArguments? = nil
    ) async throws(KernelError) -> String {
        try await kernel.invoke(plugin, function, arguments: arguments ?? KernelArguments(input: input)).text
    }

    /// The function calls and the model that have been recorded so far.
    package var report: AgentReport { recorder.report }
}

extension [Agent] {
    /// The routes that the workflow grain uses to schedule these agents and activities, keyed by name.
    package var routes: [String: TaskRoute] {
        let routes = map { agent in
            var route = TaskRoute(pool: agent.pool, isActivity: agent.isActivity)
            if agent.runner?.needsConversation == true || agent.workflow != nil {
                route.workflow = { [name = agent.name] input, timeout, retry in
                    var conversation = Conversation(with: name, input: input)
                    if BlobReference(input) != nil {
                        conversation.input = nil
                        conversation.storedInput = input
                    }
                    conversation.timeout = timeout
                    conversation.retry = retry
                    return conversation
                }
            }
            return (agent.name, route)
        }
        return Dictionary(routes) { first, _ in first }
    }
}

extension ActivityContext {
    /// The worker's prompts, functions and model. Its deadline is the step's deadline.
    public var kernel: Kernel { (worker as? AgentContext)?.kernel ?? Kernel() }
}
