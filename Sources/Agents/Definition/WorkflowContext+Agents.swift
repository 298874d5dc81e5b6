import OrchestraCore
public import OrchestraWorkflows

extension WorkflowContext {
    /// Runs an agent and returns its answer.
    ///
    /// ```swift
    /// let draft = try await context.runAgent(writer, topic, step: "draft")
    /// ```
    ///
    /// The call is one step. If the agent has tools or an output schema, it answers in a child workflow that journals
    /// each model request and tool call. The retry policy then applies to each request and call separately.
    ///
    /// - Parameters:
    ///   - agent: The agent. The application must list it in its `agents`. Only its name is journaled, so a test can
    ///     register a stub with the same name.
    ///   - input: The text that the agent responds to.
    ///   - step: The step's name, which must be unique within the workflow.
    ///   - timeout: The time limit for the whole answer, including retries, tool calls and approvals. The default is 5
    ///     minutes.
    ///   - retry: The retry policy. The default is `RetryPolicy.default`.
    /// - Returns: The agent's answer.
    /// - Throws: `OrchestraError` with `agentFailed` or `stepTimedOut`, or `CancellationError` if the workflow is
    ///   cancelled.
    public func runAgent(
        _ agent: Agent, _ input: String, step: String, timeout: Duration = .seconds(300), retry: RetryPolicy = .default
    ) async throws -> String {
        try await runAgent(named: agent.name, input, step: step, timeout: timeout, retry: retry)
    }

    /// Runs an agent whose name is only known at run time, and returns its answer.
    ///
    /// If you know the agent when you write the workflow, pass the `Agent` value instead, so that the compiler checks
    /// it.
    ///
    /// - Parameters:
    ///   - agent: The agent's name.
    ///   - input: The text that the agent responds to.
    ///   - step: The step's name, which must be unique within the workflow.
    ///   - timeout: The time limit for the whole answer, including retries, tool calls and approvals. The default is 5
    ///     minutes.
    ///   - retry: The retry policy. The default is ``RetryPolicy/default``.
    /// - Returns: The agent's answer.
    /// - Throws: `OrchestraError` with `agentFailed` or `stepTimedOut`, or `CancellationError` if the workflow is
    ///   cancelled.
    public func runAgent(
        named agent: String, _ input: String, step: String, timeout: Duration = .seconds(300),
        retry: RetryPolicy = .default
    ) async throws -> String {
        try await executeTextStep(on: agent, input: input, step: step, timeout: timeout, retry: retry)
    }

    /// Runs an agent and decodes its answer from JSON.
    ///
    /// ```swift
    /// let triage = Agent("triage", instructions: "Classify the email.", output: .json(Ticket.self))
    /// let ticket = try await context.runAgent(triage, mail, as: Ticket.self, step: "triage")
    /// ```
    ///
    /// - Parameters:
    ///   - agent: An agent that was created with `output: .json(Output.self)`.
    ///   - input: The text that the agent responds to, or a value that the agent receives as JSON.
    ///   - output: The type of the answer.
    ///   - step: The step's name, which must be unique within the workflow.
    ///   - timeout: The time limit for the whole answer, including retries, tool calls and approvals. The default is 5
    ///     minutes.
    ///   - retry: The retry policy. The default is `RetryPolicy.default`.
    /// - Returns: The decoded answer.
    /// - Throws: `OrchestraError` with `agentFailed` or `stepTimedOut`, or `CancellationError` if the workflow is
    ///   cancelled. An answer that cannot be decoded is an `agentFailed` error.
    public func runAgent<Output: Codable & Sendable>(
        _ agent: Agent, _ input: some Encodable & Sendable, as output: Output.Type, step: String,
        timeout: Duration = .seconds(300), retry: RetryPolicy = .default
    ) async throws -> Output {
        let text = try await runAgent(agent, Payload(input).text, step: step, timeout: timeout, retry: retry)
        if let text = text as? Output { return text }
        do throws(OrchestraError) {
            return try OutputSchema.decode(Output.self, fromResponse: text)
        } catch {
            throw OrchestraError(
                .agentFailed, "The answer of the agent \"\(agent.name)\" cannot be decoded: \(error.message)",
                nextStep: "Create the agent with output: .json(\(Output.self).self).", causeCode: error.code.rawValue)
        }
    }
}
