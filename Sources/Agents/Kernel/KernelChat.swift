import Logging
import OrchestraCore
public import OrchestraModels
import Tracing

extension Kernel {
    /// Sends a conversation to the model, and runs the functions that the model calls until it answers.
    ///
    /// - Parameters:
    ///   - messages: The conversation so far.
    ///   - settings: The model, its parameters and the functions that it may call. By default, it may call none.
    ///   - receive: A closure that receives the text in chunks as it streams. The default is none.
    /// - Returns: The final answer, the total token usage and the whole conversation.
    /// - Throws: ``KernelError`` if a model request fails, a limit is exceeded, or the deadline passes.
    public func chat(
        _ messages: [ChatMessage], settings: ExecutionSettings = ExecutionSettings(),
        receive: (@Sendable (String) async throws -> Void)? = nil
    ) async throws(KernelError) -> FunctionResult {
        try await chat(messages, settings: settings, input: nil, receive: receive)
    }

    func chat(
        _ messages: [ChatMessage], settings: ExecutionSettings, input: String?,
        receive: (@Sendable (String) async throws -> Void)?
    ) async throws(KernelError) -> FunctionResult {
        guard chatCompletion != nil else {
            throw KernelError(
                .noChatCompletion, "A prompt needs a model, and this kernel has none.",
                nextStep: "Set the kernel's chatCompletion.")
        }
        let catalog: ToolCatalog? =
            if let choice = settings.functionChoice {
                try ToolCatalog(plugins, allowed: choice.functions)
            } else { nil }
        var loop = ToolLoop(settings.functionChoice ?? FunctionChoice(.none))
        var conversation = messages
        var input = input
        for index in conversation.indices where conversation[index].role == .user {
            let (subject, response) = try await apply(.input, to: .init(MessageContent(conversation[index].parts)))
            if let response { return try await result(.assistant(response), after: conversation, receive) }
            if subject.content.parts != conversation[index].parts { input = nil }
            conversation[index].parts = subject.content.parts
        }
        var usage: TokenUsage?
        while true {
            try checkDeadline(before: "the model request")
            let request = ChatRequest(
                messages: conversation, settings: settings, tools: catalog?.definitions ?? [],
                toolChoice: loop.toolChoice, input: input,
                timeLeft: deadline.map { ContinuousClock.now.duration(to: $0) })
            let response = try await reviewedResponse(to: request, receive)
            usage = usage + response.usage
            conversation.append(response.message)
            switch try loop.next(response) {
            case .finish:
                return FunctionResult(
                    .string(response.message.content), model: response.model, usage: usage,
                    finishReason: response.finishReason, messages: conversation)
            case .run(let actions):
                for action in actions { conversation.append(try await message(answering: action, catalog)) }
            }
        }
    }

    /// Returns the result for an answer that a middleware has provided.
    private func result(
        _ answer: ChatMessage, after conversation: [ChatMessage], _ receive: (@Sendable (String) async throws -> Void)?
    ) async throws(KernelError) -> FunctionResult {
        try await deliver(answer.content, to: receive)
        return FunctionResult(.string(answer.content), finishReason: .stop, messages: conversation + [answer])
    }

    private func deliver(_ text: String, to receive: (@Sendable (String) async throws -> Void)?)
        async throws(KernelError)
    {
        do {
            if !text.isEmpty { try await receive?(text) }
        } catch {
            throw KernelError.wrapping(error, in: "The receiver of the stream")
        }
    }

    /// Sends one request through the middleware for model requests and for output.
    private func reviewedResponse(
        to original: ChatRequest, _ receive: (@Sendable (String) async throws -> Void)?
    ) async throws(KernelError) -> ChatResponse {
        let (subject, answer) = try await apply(.modelRequest, to: MiddlewareSubject(original))
        var response = ChatResponse(message: .assistant(answer ?? ""), finishReason: .stop, model: "middleware")
        // Text that a middleware may still change must not be streamed.
        let isStreamed = receive != nil && answer == nil && !middleware.contains { $0.stage == .output }
        if answer == nil {
            do throws(ModelError) {
                var request = subject.request
                try await loadAttachments(of: &request)
                let forward: @Sendable (ResponseChunk) async throws -> Void = { chunk in
                    if case .text(let text) = chunk { try await receive?(text) }
                }
                response = try await complete(request, receive: isStreamed ? forward : nil)
            } catch {
                throw KernelError(error)
            }
        }
        guard !isStreamed, !response.message.content.isEmpty else { return response }
        response.message.content = try await apply(.output, to: .init(MessageContent(response.message.content)))
            .subject.content.text
        try await deliver(response.message.content, to: receive)
        return response
    }

    /// Runs one action of the tool loop. A failure is returned as a message that the model can react to. Only the
    /// deadline and cancellation abort the conversation.
    private func message(
        answering action: ToolLoop.Action, _ catalog: ToolCatalog?
    ) async throws(KernelError) -> ChatMessage {
        switch action {
        case .reject(let call, let reason):
            return ChatMessage(.tool, "Error: \(reason)", toolCallID: call.id)
        case .call(let call):
            do {
                let text = try await run(call, catalog)
                return ChatMessage(.tool, text, toolCallID: call.id)
            } catch  where error.code == .cancelled || error.code == .deadlineExceeded {
                throw error
            } catch {
                logger.debug("Function call from the model failed", metadata: ["function": "\(call.name)"])
                return ChatMessage(.tool, "Error: \(error.message)", toolCallID: call.id)
            }
        }
    }

    private func run(_ call: ToolCall, _ catalog: ToolCatalog?) async throws(KernelError) -> String {
        guard let catalog, let (plugin, function) = catalog.function(named: call.name) else {
            let available = catalog?.summary ?? "No functions are available."
            throw KernelError(.functionNotFound, "There is no function \(call.name). \(available)")
        }
        let arguments = try Kernel.arguments(call.arguments.trimmingWhiteSpace())
        let started = ContinuousClock.now
        let tool = "\(plugin)-\(function)"
        defer { AgentTelemetry.recordTool(tool, duration: started.duration(to: .now)) }
        return try await traced("execute_tool \(tool)", ofKind: .internal) { span throws(KernelError) in
            span.attributes[AgentTelemetry.Name.operation] = "execute_tool"
            span.attributes[AgentTelemetry.Name.toolName] = tool
            return try await invoke(plugin, function, arguments: arguments, callID: call.id).text
        }
    }

    static func arguments(_ text: String) throws(KernelError) -> KernelArguments {
        guard !text.isEmpty else { return [:] }
        let value: JSONValue
        do throws(JSONParseError) {
            value = try JSONValue(parsing: text)
        } catch {
            throw KernelError(.badArgument, "The arguments are not valid JSON: \(error)", cause: error)
        }
        guard let members = value.objectValue else {
            throw KernelError(.badArgument, "The arguments must be a JSON object, not \(value.kind).")
        }
        return KernelArguments(members)
    }
}
