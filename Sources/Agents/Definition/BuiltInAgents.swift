package import Logging
package import OrchestraKernel
package import OrchestraModels

extension Kernel {
    /// Creates the kernel for agents, with a model, the built-in prompts, the `Statistics` plugin and the application's
    /// prompts.
    ///
    /// - Parameters:
    ///   - model: The model that responds to prompts.
    ///   - promptFolder: A folder of additional plugins. Its functions replace built-in functions of the same name.
    ///   - logger: The logger, which receives a debug message for every model request.
    /// - Throws: ``KernelError`` with `badPromptFolder` if a plugin cannot be loaded.
    package static func standard(
        model: any ChatCompletion, promptFolder: String? = nil, logger: Logger
    ) throws(KernelError) -> Kernel {
        var kernel = Kernel(chatCompletion: model, logger: logger)
        for plugin in try EmbeddedPrompts.plugins() { kernel.add(plugin) }
        kernel.add(try TextStatistics.plugin())
        if let promptFolder { try kernel.addPlugins(inFolder: promptFolder) }
        return kernel
    }
}

extension Agent {
    /// A built-in agent that summarizes its input with `Text.Summarize` and appends the output of
    /// `Statistics.Describe`.
    public static let summarizer = Agent("summarizer", description: "Summarizes a text and reports its length.") {
        context in
        let summary = try await context.invoke("Text", "Summarize")
        let statistics = try await context.invoke("Statistics", "Describe")
        return "\(summary)\n\n\(statistics)"
    }
}
