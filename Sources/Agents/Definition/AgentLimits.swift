import OrchestraCore
public import OrchestraModels

/// The limits on the work that an agent may do to answer one message.
///
/// ```swift
/// let limits = AgentLimits(maxTurns: 5, maxTokens: 50_000, maxCost: .cents(20))
/// ```
public struct AgentLimits: Codable, Sendable, Hashable {
    /// The maximum number of model responses with tool calls. After that, the model must answer.
    public var maxTurns: Int
    /// The maximum total number of tool calls.
    public var maxToolCalls: Int
    /// The maximum total number of input and output tokens, or `nil` for no limit.
    ///
    /// If the agent has a token limit, a cost limit or a budget, each response is limited to 4,096 tokens. Set
    /// `maxTokens` in the agent's settings to change that.
    public var maxTokens: Int?
    /// The maximum total cost of the model requests, or `nil` for no limit. The setting `agent.prices` must include the
    /// model.
    public var maxCost: Money?

    /// Creates limits for one message.
    ///
    /// - Parameters:
    ///   - maxTurns: The maximum number of model responses with tool calls. The default is 10.
    ///   - maxToolCalls: The maximum total number of tool calls. The default is 50.
    ///   - maxTokens: The maximum total number of input and output tokens. The default is no limit.
    ///   - maxCost: The maximum total cost of the model requests. The default is no limit.
    public init(maxTurns: Int = 10, maxToolCalls: Int = 50, maxTokens: Int? = nil, maxCost: Money? = nil) {
        self.maxTurns = maxTurns
        self.maxToolCalls = maxToolCalls
        self.maxTokens = maxTokens
        self.maxCost = maxCost
    }

    /// Returns the lower value of each limit. Negative token and cost limits become zero, because callers can send any
    /// value.
    func within(_ other: AgentLimits?) -> AgentLimits {
        guard let other else { return self }
        return AgentLimits(
            maxTurns: min(maxTurns, other.maxTurns), maxToolCalls: min(maxToolCalls, other.maxToolCalls),
            maxTokens: [maxTokens, other.maxTokens].compactMap(\.self).min().map { max($0, 0) },
            maxCost: [maxCost, other.maxCost].compactMap(\.self).min().map { max($0, .cents(0)) })
    }

    /// Returns the limits without the tokens and the cost that have been used.
    func remaining(after used: TokenUsage?) -> AgentLimits {
        AgentLimits(
            maxTurns: maxTurns, maxToolCalls: maxToolCalls,
            maxTokens: maxTokens.map { max(max($0, 0) - (used?.totalTokens ?? 0), 0) },
            maxCost: maxCost.map { Money(micros: max(max($0.micros, 0) - (used?.cost?.micros ?? 0), 0)) })
    }

    /// Divides the unused tokens and cost equally among the called agents and the calling agent, and returns one share.
    func share(for agents: Int, after used: TokenUsage?) -> AgentLimits? {
        guard maxTokens != nil || maxCost != nil, agents > 0 else { return nil }
        let parts = agents + 1
        let left = remaining(after: used)
        return AgentLimits(
            maxTurns: .max, maxToolCalls: .max, maxTokens: left.maxTokens.map { $0 / parts },
            maxCost: left.maxCost.map { Money(micros: $0.micros / Int64(parts)) })
    }
}
