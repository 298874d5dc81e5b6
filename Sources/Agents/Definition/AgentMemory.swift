/// The long-term memory of an agent, which outlives its conversations.
///
/// ```swift
/// let assistant = Agent("assistant", instructions: "You are a personal assistant.", memory: .user)
/// ```
///
/// The agent gets the tools `remember`, `recall` and `forget`. The memories that it marks as part of the profile are
/// added to its instructions. The caller's identity determines who owns the memories, so a model cannot choose.
public struct AgentMemory: Sendable {
    /// Returns the tools for the agent with the given name.
    let tools: @Sendable (_ agent: String) -> [AgentTool]

    package init(tools: @escaping @Sendable (_ agent: String) -> [AgentTool]) { self.tools = tools }
}
