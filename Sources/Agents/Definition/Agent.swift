public import OrchestraCore
public import OrchestraGrains
public import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// A participant in workflows and conversations that receives text and answers with text.
///
/// Create an agent from instructions and tools for a language model, from a closure, or from a workflow.
///
/// ```swift
/// let greeter = Agent("greeter", description: "Greets a person by name.") { context in
///     "Hello, \(context.input)!"
/// }
/// ```
public struct Agent: Sendable {
    /// The way in which an agent answers.
    enum Behavior: Sendable {
        case model(AgentRunner)
        case function(@Sendable (AgentContext) async throws -> String)
        case workflow(WorkflowAgent)
    }

    /// The name that identifies the agent in tasks. It has 1 to 100 characters from `A-Z a-z 0-9 . _ -`.
    public let name: String
    /// A description of the agent for people and models.
    public let description: String
    /// The pool whose workers run the agent.
    public let pool: AgentPool
    /// The maximum number of tasks of this agent that one worker runs at a time, or `nil` to use `agent.concurrency`.
    public let concurrency: Int?
    let behavior: Behavior
    /// Distinguishes a second agent with the same name from a copy of this one.
    package let identity = UInt64.random(in: .min ... .max)

    /// Creates an agent from a closure.
    ///
    /// - Parameters:
    ///   - name: The agent's name, with 1 to 100 characters from `A-Z a-z 0-9 . _ -`. An invalid name stops the
    ///     program.
    ///   - description: A description for people and models. The default is empty.
    ///   - pool: The pool whose workers run the agent. Start workers for a custom pool with `agent --pool`.
    ///   - concurrency: The maximum number of tasks that one worker runs at a time. The default is the setting
    ///     `agent.concurrency`, or else 4,096.
    ///   - run: A closure that runs one task and returns its output. It runs again after a retryable error, as the
    ///     step's `RetryPolicy` allows, and after a crash of its worker. It must return soon after its Swift task is
    ///     cancelled.
    public init(
        _ name: String, description: String = "", pool: AgentPool = .default, concurrency: Int? = nil,
        run: @escaping @Sendable (AgentContext) async throws -> String
    ) {
        self.init(name, description: description, pool: pool, concurrency: concurrency, behavior: .function(run))
    }

    init(_ name: String, description: String, pool: AgentPool, concurrency: Int?, behavior: Behavior) {
        precondition(Agent.isValid(name), "Invalid agent name \"\(name)\". Use 1 to 100 of A-Z a-z 0-9 . _ -")
        self.name = name
        self.description = description
        self.pool = pool
        self.concurrency = concurrency.map { max($0, 1) }
        self.behavior = behavior
    }

    /// Whether callers can have a conversation with the agent.
    package var holdsConversations: Bool {
        switch behavior {
        case .model, .workflow: true
        case .function: false
        }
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
    public private(set) var caller: Caller
    /// A client that acts as ``caller`` and is restricted to the workflow's tenant. A command whose request id is made
    /// from ``taskID`` has one effect even if the task is retried.
    public let cluster: OrchestraClient
    private let recorder: ReportRecorder
    /// The MCP servers whose tools agents may use, by name. In tests it is `nil`, and agents run without those tools.
    var servers: [String: MCPServer]?
    /// The transcripts that this worker has read before.
    var transcripts: TranscriptCache?
    /// The number of times that workers have postponed the task, which ``attempt`` does not include.
    var postponements = 0

    /// The id of the workflow's run, which differs if a workflow id is reused. A task id ends with it.
    var runID: String { taskID.split(atLast: "/")?.tail.split(atLast: "@")?.tail ?? "" }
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
        self.cluster = cluster.acting(as: caller, in: Tenant(owning: workflowID)).withNewBlobAccount()
        var kernel = kernel
        kernel.deadline = min(kernel.deadline ?? deadline, deadline)
        recorder = ReportRecorder()
        kernel.recorder = recorder
        kernel.usageLimiter.cluster = cluster
        kernel.usageLimiter.tenant = Tenant(owning: workflowID)
        kernel.caller = self.caller
        kernel.services.cluster = self.cluster
        if Tenant(owning: workflowID) != .none { kernel.taskMemory = self.cluster.blobAccount }
        kernel.loadBlob = { [blobs = self.cluster.blobs] id, limit in
            do throws(OrchestraError) {
                return try await blobs.info(of: id).size <= limit ? blobs.read(id) : nil
            } catch  where error.code == .notFound {
                return nil
            }
        }
        self.kernel = kernel
    }

    /// Returns the context for work on a text that another user may have written. The caller's own memory is withheld.
    func withForeignInput() -> AgentContext {
        var context = self
        context.caller = caller.changing { $0.hasForeignInput = true }
        return context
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
