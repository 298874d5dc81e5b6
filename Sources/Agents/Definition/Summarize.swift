public import OrchestraWorkflows

/// The built-in workflow `summarize`, which runs the agent `summarizer` on a text.
public struct Summarize: Workflow {
    /// The workflow's name, `summarize`.
    public static let name = "summarize"

    /// The text to summarize.
    public var text: String

    /// Creates a workflow that summarizes a text.
    ///
    /// - Parameter text: The text to summarize.
    public init(text: String) { self.text = text }

    /// Runs the agent and returns its summary.
    public func run(_ context: WorkflowContext) async throws -> String {
        try await context.runAgent(named: "summarizer", text, step: "summary")
    }
}
