package import OrchestraCore
import OrchestraGrains
package import OrchestraWorkflows
import ServiceContextModule

/// The code that a worker runs for the tasks that are addressed to one name.
///
/// Activities and agents are both turned into handlers. A task's record names its handler and its kind, and the handler
/// has one operation for each kind that it supports.
package struct TaskHandler: Sendable {
    typealias Operation = @Sendable (AgentContext) async throws -> TaskOutput

    /// The kind of definition from which a handler was created.
    package enum Source: Sendable {
        case activity
        case functionAgent
        case modelAgent
        case workflowAgent
        /// The tools of an agent, if they run in another pool than its model requests.
        case tools
    }

    package let name: String
    package let source: Source
    package let pool: AgentPool
    /// The maximum number of tasks that one worker runs at a time, or `nil` to use the worker's setting.
    package let concurrency: Int?
    private var operations: [TaskKind: Operation] = [:]

    init(_ name: String, source: Source, pool: AgentPool, concurrency: Int?) {
        self.name = name
        self.source = source
        self.pool = pool
        self.concurrency = concurrency.map { max($0, 1) }
    }

    /// Creates the handler of an activity.
    package init(_ activity: any AnyActivity) {
        let definition = activity.definition
        self.init(definition.name, source: .activity, pool: definition.pool, concurrency: definition.concurrency)
        handle(.activity) { task in
            var services = ServiceContext.topLevel
            services.task = task
            var context = ActivityContext(
                idempotencyKey: task.taskID, workflowID: task.workflowID, attempt: task.attempt,
                deadline: task.deadline, caller: task.caller, cluster: task.cluster, services: services)
            context.postponements = task.postponements
            return try await definition.run(task.input, context)
        }
    }

    /// Whether a duplicate run costs money or has side effects. A worker holds a possibly redelivered task of such a
    /// handler until the workflow confirms that it still needs the result.
    package var isCostly: Bool { source == .modelAgent || source == .tools }

    /// Adds the operation for a kind of task whose input and output are text.
    mutating func handle(_ kind: TaskKind, with operation: @escaping @Sendable (AgentContext) async throws -> String) {
        operations[kind] = { context in TaskOutput(try await operation(context)) }
    }

    /// Adds the operation for a kind of task that conversations send.
    mutating func handle<Work: ConversationTask>(
        _: Work.Type, with operation: @escaping @Sendable (Work, AgentContext) async throws -> Work.Reply
    ) {
        operations[Work.kind] = { context in
            let task = try MessageCoding.decode(Work.self, from: Bytes(context.input.utf8))
            return try Work.encode(await operation(task, context.working(for: task.origin)))
        }
    }

    /// Runs a task whose input or output may be too large for a record.
    ///
    /// - Throws: The operation's error, or ``OrchestraError`` with `invalidArgument` if the handler does not support
    ///   the kind.
    func run(_ kind: TaskKind, context original: AgentContext) async throws -> TaskOutput {
        guard let operation = operations[kind] else { throw unsupported(kind) }
        var context = original
        context.input = try await context.cluster.blobs.resolve(context.input)
        var output = try await operation(context)
        output.text = try await context.cluster.blobs.offload(output.text)
        return output
    }

    private func unsupported(_ kind: TaskKind) -> OrchestraError {
        let (what, nextStep) =
            switch source {
            case .activity: ("an activity, not an agent", "Run it from a workflow with executeActivity.")
            case .functionAgent: ("an agent without instructions or tools", "Create the agent with instructions.")
            case .workflowAgent: ("an agent that runs a workflow", "For a team, address its members.")
            case .modelAgent: ("an agent", "Run it with runAgent, and deploy the same application on all nodes.")
            case .tools: ("the tool pool of an agent", "Address the agent itself.")
            }
        return OrchestraError(
            .invalidArgument,
            "\"\(name)\" is \(what). It cannot run a task of the kind \"\(kind.rawValue.prefix(100))\".",
            nextStep: nextStep)
    }
}
