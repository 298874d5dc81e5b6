public import OrchestraCore
public import OrchestraModels

/// A message for an agent, together with the discussion that precedes it.
public struct AgentRequest: Codable, Sendable, Hashable {
    /// The text to answer.
    public var input: String
    /// The images and files that accompany the input.
    public var attachments: [Attachment]
    /// The earlier user and assistant messages, oldest first. A message from a member of a team has that member's name.
    public var history: [ChatMessage]
    /// The limits for the answer, or `nil` for none. They can only lower the agent's own limits.
    public var limits: AgentLimits?

    /// Creates a request. Each parameter sets the property of the same name.
    public init(
        _ input: String, attachments: [Attachment] = [], history: [ChatMessage] = [], limits: AgentLimits? = nil
    ) {
        self.input = input
        self.attachments = attachments
        self.history = history
        self.limits = limits
    }
}

/// The outcome of `WorkflowContext.callSubagent(_:_:budget:isStreamed:step:)`.
public struct AgentAnswer: Codable, Sendable, Hashable {
    /// The agent's name.
    public var agent: String
    /// The answer, or the reason for the failure if ``isFailure`` is `true`.
    public var text: String
    /// The passages that the answer cites.
    public var citations: [Citation]
    /// The tokens that the agent has used, even if it failed, or `nil` if it used no model.
    public var usage: TokenUsage?
    /// Whether the agent could not answer.
    public var isFailure: Bool
    /// The code of the failure's cause, such as `limitReached` or `rejected`, if it is known.
    public var failureCause: OrchestraError.Code?
    /// The id of the child workflow in which the agent has answered.
    var workflowID: String

    /// Decodes the answer of an agent that was created with `output: .json(Output.self)`.
    ///
    /// - Throws: `OrchestraError` with `invalidArgument` if the answer has another structure.
    public func decode<Output: Decodable>(_: Output.Type) throws(OrchestraError) -> Output {
        try OutputSchema.decode(Output.self, fromResponse: text)
    }
}
