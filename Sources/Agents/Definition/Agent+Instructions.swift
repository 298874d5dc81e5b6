public import OrchestraCore
import OrchestraGrains
public import OrchestraKernel
public import OrchestraModels

extension Agent {
    /// Creates an agent that uses a language model and tools to answer messages.
    ///
    /// See ``Conversation`` for how the agent runs.
    ///
    /// ```swift
    /// let desk = Agent(
    ///     "desk", instructions: "You are the support desk of a shop.",
    ///     tools: [.tool(LookUpOrder.self), .tool(Refund.self)])
    /// ```
    ///
    /// - Parameters:
    ///   - name: The agent's name, with 1 to 100 characters from `A-Z a-z 0-9 . _ -`.
    ///   - description: A description for people and models. The default is empty.
    ///   - pool: The pool whose workers send the model requests and run the tools. The default is `.default`.
    ///   - concurrency: The maximum number of model requests and tool calls that one worker runs at a time. The default
    ///     is the setting `agent.concurrency`, or else 4,096.
    ///   - instructions: The system prompt.
    ///   - model: A model's name from the configuration (`model.NAME.*`), or `PROVIDER:MODEL` such as `ollama:qwen3`.
    ///     By default, the agent uses the model in `settings`, or else the worker's default model.
    ///   - fallbacks: The models to try in order if a request to the model fails. The default is none.
    ///   - tools: The tools that the model may call. Their names must be unique. The default is none.
    ///   - memory: The agent's long-term memory, such as `.user`. The default is none.
    ///   - toolPool: A separate pool for the tools, so that they can have their own secrets and limits. By default,
    ///     tools run in `pool`.
    ///   - settings: The parameters of model requests, such as the temperature.
    ///   - output: The schema that answers must match. By default, answers are plain text.
    ///   - middleware: The guardrails and other hooks, in the order in which they run. Duplicate names stop the
    ///     program. The default is none.
    ///   - limits: The limits for answering one message. The default is 10 responses with tool calls, and 50 calls.
    ///   - budget: A spending limit that the agent can share with other agents. The default is none.
    public init(
        _ name: String, description: String = "", pool: AgentPool = .default, concurrency: Int? = nil,
        instructions: String,
        model: String? = nil, fallbacks: [String] = [], tools: [AgentTool] = [], memory: AgentMemory? = nil,
        toolPool: AgentPool? = nil,
        settings: ExecutionSettings = ExecutionSettings(), output: OutputSchema? = nil, middleware: [Middleware] = [],
        limits: AgentLimits = AgentLimits(), budget: Budget? = nil
    ) {
        self.init(
            name, description: description, pool: pool, concurrency: concurrency, instructions: { _ in instructions },
            model: model,
            fallbacks: fallbacks, tools: tools, memory: memory, toolPool: toolPool, settings: settings, output: output,
            middleware: middleware, limits: limits, budget: budget)
    }

    /// Creates an agent whose instructions depend on the caller or on the application's state.
    ///
    /// ```swift
    /// let desk = Agent("desk", instructions: { context in "You are talking to \(context.caller.user ?? "a guest")." })
    /// ```
    ///
    /// The closure runs on a worker before each model request, so it may query grains. If it throws an error, the
    /// request is retried. The transcript stores the text whenever it changes, for users with `workflows:manage`. A
    /// provider can reuse its prompt cache only while the text stays the same. The other parameters are the same as for
    /// an agent with fixed instructions.
    public init(
        _ name: String, description: String = "", pool: AgentPool = .default, concurrency: Int? = nil,
        instructions: @escaping @Sendable (AgentContext) async throws -> String, model: String? = nil,
        fallbacks: [String] = [], tools: [AgentTool] = [], memory: AgentMemory? = nil, toolPool: AgentPool? = nil,
        settings: ExecutionSettings = ExecutionSettings(), output: OutputSchema? = nil, middleware: [Middleware] = [],
        limits: AgentLimits = AgentLimits(), budget: Budget? = nil
    ) {
        let tools = tools + (memory?.tools(name) ?? [])
        for (kind, names) in [("tool", tools.map(\.definition.name)), ("middleware", middleware.map(\.name))] {
            precondition(Set(names).count == names.count, "The agent \"\(name)\" has duplicate \(kind) names: \(names)")
        }
        var settings = settings
        settings.responseFormat = output?.responseFormat ?? settings.responseFormat
        settings.model = model ?? settings.model
        var runner = AgentRunner(
            instructions: instructions, tools: tools, settings: settings, fallbacks: fallbacks, outputSchema: output,
            middleware: middleware, limits: limits, budget: budget)
        if let toolPool, toolPool != pool { runner.toolPool = (handler: "\(name).tools", pool: toolPool) }
        self.init(name, description: description, pool: pool, concurrency: concurrency, behavior: .model(runner))
    }

    /// The runner for model requests and tool calls, if the agent has instructions.
    var runner: AgentRunner? {
        guard case .model(let runner) = behavior else { return nil }
        return runner
    }

    /// Whether the agent sends model requests with instructions of its own.
    package var hasInstructions: Bool { runner != nil }

    /// The tools that the agent defines itself, without other agents and the tools of MCP servers.
    package var ownTools: [ToolDefinition] {
        (runner?.tools ?? []).compactMap { tool in
            guard case .executable = tool.kind else { return nil }
            return tool.definition
        }
    }

    /// The tools that clients may call directly, without the agent's model.
    package var publicTools: [ToolDefinition] { (runner?.tools ?? []).filter(\.isPublic).map(\.definition) }

    /// Checks that no tool declares a setting in a form that would be ignored.
    package func checkTools() throws(OrchestraError) {
        if let error = runner?.tools.lazy.compactMap(\.declarationError).first { throw error }
    }

    /// Returns the agent with a model that takes the place of the worker's default model.
    package func usingDefaultModel(_ model: any ChatCompletion) -> Agent {
        guard var runner else { return self }
        runner.defaultModel = model
        return Agent(name, description: description, pool: pool, concurrency: concurrency, behavior: .model(runner))
    }

    /// The names of the MCP servers whose tools the agent uses.
    package var mcpServers: [String] { runner?.tools.compactMap(\.server?.name) ?? [] }

    /// Whether the agent has a cost limit or a budget, and therefore needs the prices of its models.
    package var limitsCost: Bool { runner?.limits.maxCost != nil || runner?.budget != nil }

    /// The models that the agent names, including its fallbacks.
    package var modelReferences: [String] { runner.map { [$0.settings.model].compactMap(\.self) + $0.fallbacks } ?? [] }
}
