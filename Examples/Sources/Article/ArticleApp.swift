import Orchestra

/// An application in which four agents write an article together.
///
/// Set `agent.model`, for example to `ollama:qwen3`, to use a real model. Otherwise the built-in summarizer answers.
///
///     swift run article up
///     swift run article run --workflow Article "Bees dance. They show each other the way to flowers."
///     swift run article workflow approve WORKFLOW_ID approval --by ada
@main
struct ArticleApp: OrchestraApplication {
    static let application = Application(
        grains: [Archive.self], workflows: [Article.self], agents: [researcher, lawyer, writer, critic])
}
