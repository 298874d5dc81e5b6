public import Logging
package import OrchestraCore
public import OrchestraModels
package import ServiceContextModule

/// A collection of functions and prompts, together with the model that runs the prompts. It corresponds to the kernel
/// of Semantic Kernel.
///
/// A kernel is a value type, so a task can add a plugin, middleware or a deadline to its copy without affecting other
/// tasks.
///
/// ```swift
/// var kernel = Kernel(chatCompletion: ExtractiveSummaryModel())
/// try kernel.add(KernelPlugin("Clock", functions: [now]))
/// try kernel.addPlugins(inFolder: "Prompts")
/// let summary = try await kernel.invoke("Text", "Summarize", arguments: ["input": "…"])
/// ```
public struct Kernel: Sendable {
    /// The maximum nesting depth of function calls through the kernel.
    public static let maximumDepth = 16

    /// The model that responds to prompts. If it is `nil`, only native functions can run.
    public var chatCompletion: (any ChatCompletion)?
    /// The model that ``embed(_:budget:)`` uses. If it is `nil`, memory and knowledge are searched by keywords only.
    public var embeddingModel: (any EmbeddingModel)?
    /// The key that selects an entry from the `execution_settings` of a prompt.
    public var serviceID: String
    /// The middleware for prompts, model requests and function calls, in the order in which it runs.
    ///
    /// A function call is a tool call with the name `plugin-function`, whether it comes from code, a template or a
    /// model.
    public var middleware: [Middleware] = []
    /// The instant after which calls fail with `deadlineExceeded`, or `nil` for no deadline.
    public var deadline: ContinuousClock.Instant?
    /// The logger, which receives a debug message for every model request.
    public var logger: Logger
    /// The prices from which the cost of each response is computed.
    package var prices = ModelPrices()
    /// The models that requests can select by name.
    package var catalog: ModelCatalog?
    /// The only models that requests may name, or `nil` if the application chooses them.
    package var allowedModels: Set<String>?
    /// Reads attachments from the blob store of the task's tenant.
    package var loadBlob: BlobLoader?
    /// The task's share of the worker's memory. It is `nil` for work without a tenant, which is trusted.
    package var taskMemory: (any TaskMemory)?
    /// The identity on whose behalf the task runs.
    package var caller = Caller.anonymous
    /// The services that higher modules provide, such as the task's client and the worker's vector store.
    package var services = ServiceContext.topLevel
    /// The name under which the embedding model is configured, which can have its own price.
    package var embeddingReference: String?
    /// Applies budgets and rate limits before each model request.
    package var limiter: (any ModelRequestLimiter)?
    /// Records the function calls of this kernel and its copies while they run a task.
    package var recorder: ReportRecorder?
    private(set) var depth = 0
    private var pluginsByName: [String: KernelPlugin] = [:]

    /// Creates a kernel without plugins.
    ///
    /// - Parameters:
    ///   - chatCompletion: The model that responds to prompts. The default is none.
    ///   - serviceID: The key that selects an entry from the `execution_settings` of a prompt. The default is
    ///     `default`.
    ///   - logger: The logger, which receives a debug message for every model request.
    public init(
        chatCompletion: (any ChatCompletion)? = nil, serviceID: String = "default",
        logger: Logger = Logger(label: "orchestra.kernel")
    ) {
        self.chatCompletion = chatCompletion
        self.serviceID = serviceID
        self.logger = logger
    }

    /// The plugins, sorted by name.
    public var plugins: [KernelPlugin] { pluginsByName.sorted { $0.key < $1.key }.map(\.value) }

    /// Adds a plugin.
    ///
    /// If the kernel already has a plugin with the same name, the two are merged, and new functions replace existing
    /// functions of the same name. Names are case-insensitive.
    public mutating func add(_ plugin: KernelPlugin) {
        guard var present = pluginsByName[plugin.name.lowercased()] else {
            pluginsByName[plugin.name.lowercased()] = plugin
            return
        }
        for function in plugin.functions { present.replace(with: function) }
        pluginsByName[plugin.name.lowercased()] = present
    }

    /// Adds every plugin of a prompt folder, as ``add(_:)`` does.
    ///
    /// - Throws: ``KernelError`` with `badPromptFolder` if a plugin cannot be loaded.
    public mutating func addPlugins(inFolder directory: String) throws(KernelError) {
        for plugin in try PromptFolder.plugins(in: directory) { add(plugin) }
    }

    /// Returns a function and the plugin that contains it. Names are case-insensitive.
    ///
    /// - Parameters:
    ///   - plugin: The plugin's name, or `nil` to search all plugins. In that case the function's name must be unique.
    ///   - function: The function's name.
    /// - Throws: ``KernelError`` with `functionNotFound`. The error lists the available names.
    public func find(
        _ plugin: String?, _ function: String
    ) throws(KernelError) -> (plugin: KernelPlugin, function: KernelFunction) {
        if let name = plugin {
            guard let plugin = pluginsByName[name.lowercased()] else {
                throw notFound("There is no plugin \(name).", plugins.map(\.name))
            }
            guard let found = plugin.function(named: function) else {
                throw notFound("The plugin \(plugin.name) has no function \(function).", plugin.functions.map(\.name))
            }
            return (plugin, found)
        }
        let candidates = plugins.compactMap { plugin in plugin.function(named: function).map { (plugin, $0) } }
        guard let (plugin, found) = candidates.first, candidates.count == 1 else {
            let problem =
                candidates.isEmpty
                ? "There is no function \(function)." : "Several plugins have a function \(function)."
            throw notFound(problem, plugins.flatMap { plugin in plugin.functions.map { "\(plugin.name).\($0.name)" } })
        }
        return (plugin, found)
    }

    /// Calls a function.
    ///
    /// - Parameters:
    ///   - plugin: The plugin's case-insensitive name.
    ///   - function: The function's case-insensitive name.
    ///   - arguments: The function's arguments. The default is none.
    ///   - settings: Settings that replace those in a prompt's configuration. The default is none.
    ///   - receive: A closure that receives a prompt's response in chunks as it streams. The default is none.
    /// - Returns: The function's result.
    /// - Throws: ``KernelError`` if the function does not exist, an argument is invalid, or the call fails.
    public func invoke(
        _ plugin: String, _ function: String, arguments: KernelArguments = KernelArguments(),
        settings: ExecutionSettings? = nil, receive: (@Sendable (String) async throws -> Void)? = nil
    ) async throws(KernelError) -> FunctionResult {
        try await invoke(
            plugin, function, arguments: arguments, callID: "",
            options: PromptOptions(settings: settings, receive: receive))
    }

    /// Renders a prompt template and sends the prompt to the model.
    ///
    /// - Parameters:
    ///   - template: The text of a ``PromptTemplate``. `{{plugin.function}}` calls a function of this kernel.
    ///   - arguments: The values of the template's variables. The default is none.
    ///   - settings: The model and its parameters.
    ///   - receive: A closure that receives the response in chunks as it streams. The default is none.
    /// - Returns: The model's response.
    /// - Throws: ``KernelError`` if the template is invalid, or if a function or the model request fails.
    public func invokePrompt(
        _ template: String, _ arguments: KernelArguments = KernelArguments(),
        settings: ExecutionSettings = ExecutionSettings(),
        receive: (@Sendable (String) async throws -> Void)? = nil
    ) async throws(KernelError) -> FunctionResult {
        let prompt = try PromptFunction(template: template)
        return try await answer(
            prompt, arguments, plugin: "", function: "prompt",
            options: PromptOptions(settings: settings, receive: receive))
    }

    /// The options of a call that apply only to prompt functions.
    struct PromptOptions: Sendable {
        var settings: ExecutionSettings?
        var receive: (@Sendable (String) async throws -> Void)?
    }

    func invoke(
        _ plugin: String?, _ function: String, arguments: KernelArguments, callID: String,
        options: PromptOptions = PromptOptions()
    ) async throws(KernelError) -> FunctionResult {
        let found = try find(plugin, function)
        let name = "\(found.plugin.name).\(found.function.name)"
        guard depth < Kernel.maximumDepth else {
            throw KernelError(
                .functionFailed, "The call to \(name) is nested more than \(Kernel.maximumDepth) deep.",
                nextStep: "Check for a prompt or function that calls itself.")
        }
        var nested = self
        nested.depth += 1
        do {
            let result = try await nested.runReviewed(
                found.function, of: found.plugin.name, arguments: arguments, callID: callID, options: options)
            // Record only top-level calls, because nested calls contribute to their caller's output.
            if depth == 0 {
                recorder?.record(plugin: found.plugin.name, function: found.function.name, output: result.text)
            }
            return result
        } catch {
            throw KernelError.wrapping(error, in: name)
        }
    }

    /// Runs a function between the middleware for tool calls and the middleware for tool results.
    private func runReviewed(
        _ function: KernelFunction, of plugin: String, arguments: KernelArguments, callID: String,
        options: PromptOptions
    ) async throws -> FunctionResult {
        guard !middleware.isEmpty else {
            return try await run(function, of: plugin, arguments: arguments, options: options)
        }
        let original = ToolCall(id: callID, name: "\(plugin)-\(function.name)", arguments: arguments.json.jsonText)
        let (subject, response) = try await apply(.toolCall, to: MiddlewareSubject(call: original))
        if let response { return FunctionResult(.string(response)) }
        var result = try await run(
            function, of: plugin, arguments: Kernel.arguments(subject.call.arguments), options: options)
        let reviewed = try await apply(.toolResult, to: .init(MessageContent(result.text), call: subject.call))
        if reviewed.subject.content.text != result.text { result.value = .string(reviewed.subject.content.text) }
        return result
    }

    private func run(
        _ function: KernelFunction, of plugin: String, arguments: KernelArguments, options: PromptOptions
    ) async throws -> FunctionResult {
        try checkDeadline(before: "\(plugin).\(function.name)")
        switch function.implementation {
        case .native(let body):
            let context = FunctionContext(kernel: self, plugin: plugin, function: function.name, arguments: arguments)
            return FunctionResult(try await body(context))
        case .prompt(let prompt):
            return try await answer(prompt, arguments, plugin: plugin, function: function.name, options: options)
        }
    }

    /// Throws a ``KernelError`` with `deadlineExceeded` or `cancelled` if the next step must not start.
    func checkDeadline(before step: String) throws(KernelError) {
        guard !Task.isCancelled else { throw KernelError(.cancelled, "The task was cancelled before \(step).") }
        if let deadline, ContinuousClock.now >= deadline {
            throw KernelError(.deadlineExceeded, "The deadline passed before \(step).")
        }
    }

    private func notFound(_ problem: String, _ names: [String]) -> KernelError {
        let available = names.isEmpty ? "None are available." : "Available: \(names.joined(separator: ", "))."
        return KernelError(.functionNotFound, problem, nextStep: available)
    }
}
