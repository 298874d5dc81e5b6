public import OrchestraCore
public import OrchestraModels

/// A guardrail or other hook that inspects one stage of an agent's work, and allows, changes, rejects or holds it.
///
/// ```swift
/// let redaction = Middleware.input("redact cards") { message, _ in
///     var message = message
///     message.text.replace(/[0-9]{16}/, with: "[card]")
///     return .change(message)
/// }
/// let desk = Agent("desk", instructions: "You are the support desk.", middleware: [redaction])
/// ```
///
/// Middleware runs on a worker, so it may perform I/O. Several middleware for the same stage run in order, and each
/// sees the changes of the earlier ones. If a middleware throws an error, the work does not proceed and the task is
/// retried. The decisions are journaled.
///
/// Middleware also applies to a ``Kernel``, where function calls count as tool calls.
public struct Middleware: Sendable {
    /// The point at which a middleware runs.
    public enum Stage: String, Codable, Sendable, Hashable {
        /// Before the model sees a caller's message.
        case input
        /// Before each request to a model.
        case modelRequest
        /// Before a tool runs.
        case toolCall
        /// Before the model sees a tool's result.
        case toolResult
        /// Before the caller sees text from the model.
        case output
    }

    /// A middleware's decision about a value.
    public enum Decision<Value: Sendable>: Sendable {
        /// Continues with the value unchanged.
        case allow
        /// Continues with another value.
        case change(Value)
        /// Skips the model or the tool, and uses this text as its result. For a tool result or an output, the text
        /// replaces the value.
        case respond(String)
        /// Stops with a reason. For a tool call or its result, the model receives the reason and continues. At any
        /// other stage the message fails, and the caller receives the reason.
        case reject(String)
        /// Continues only after a member of the group has approved the value. At the timeout, the value is rejected.
        case requireApproval(approvers: String, timeout: Duration)
    }

    /// The name that identifies the middleware in the journal and in approval requests.
    public let name: String
    /// The point at which the middleware runs.
    public let stage: Stage
    let decide: @Sendable (MiddlewareSubject, MiddlewareContext) async throws -> Decision<MiddlewareSubject>

    private init<Value>(
        _ name: String, stage: Stage, value: any WritableKeyPath<MiddlewareSubject, Value> & Sendable,
        body: @escaping @Sendable (MiddlewareSubject, MiddlewareContext) async throws -> Decision<Value>
    ) {
        self.name = name
        self.stage = stage
        decide = { subject, context in
            switch try await body(subject, context) {
            case .allow: return .allow
            case .respond(let text): return .respond(text)
            case .reject(let reason): return .reject(reason)
            case .requireApproval(let group, let timeout): return .requireApproval(approvers: group, timeout: timeout)
            case .change(let new):
                var changed = subject
                changed[keyPath: value] = new
                return .change(changed)
            }
        }
    }

    /// Returns middleware for each message that a caller sends.
    ///
    /// It also checks the earlier messages that a caller supplies as history. Such a message is omitted if the
    /// middleware rejects it, responds to it or requires approval for it.
    ///
    /// - Parameters:
    ///   - name: A name that is unique among the agent's middleware.
    ///   - body: A closure that receives the message's text and attachments.
    public static func input(
        _ name: String,
        _ body: @escaping @Sendable (MessageContent, MiddlewareContext) async throws -> Decision<MessageContent>
    ) -> Middleware {
        Middleware(name, stage: .input, value: \.content) { try await body($0.content, $1) }
    }

    /// Returns middleware for each request to a model, including the requests that compact a conversation.
    ///
    /// - Parameters:
    ///   - name: A name that is unique among the agent's middleware.
    ///   - body: A closure that receives the request. A change applies only to this request, not to the transcript.
    public static func modelRequest(
        _ name: String,
        _ body: @escaping @Sendable (ChatRequest, MiddlewareContext) async throws -> Decision<ChatRequest>
    ) -> Middleware {
        Middleware(name, stage: .modelRequest, value: \.request) { try await body($0.request, $1) }
    }

    /// Returns middleware for each tool call, including handoffs and calls of other agents.
    ///
    /// - Parameters:
    ///   - name: A name that is unique among the agent's middleware.
    ///   - body: A closure that receives the call. A change provides new arguments as JSON text.
    public static func toolCall(
        _ name: String, _ body: @escaping @Sendable (ToolCall, MiddlewareContext) async throws -> Decision<String>
    ) -> Middleware {
        Middleware(name, stage: .toolCall, value: \.call.arguments) { try await body($0.call, $1) }
    }

    /// Returns middleware for the result of each tool call. The tool has already run.
    ///
    /// - Parameters:
    ///   - name: A name that is unique among the agent's middleware.
    ///   - body: A closure that receives the call and its result.
    public static func toolResult(
        _ name: String,
        _ body:
            @escaping @Sendable (ToolCall, MessageContent, MiddlewareContext) async throws -> Decision<MessageContent>
    ) -> Middleware {
        Middleware(name, stage: .toolResult, value: \.content) { try await body($0.call, $0.content, $1) }
    }

    /// Returns middleware for the text of each model response, including text that accompanies tool calls.
    ///
    /// Listeners then receive the text only after it has been checked, and they receive no reasoning.
    ///
    /// - Parameters:
    ///   - name: A name that is unique among the agent's middleware.
    ///   - body: A closure that receives the text.
    public static func output(
        _ name: String, _ body: @escaping @Sendable (String, MiddlewareContext) async throws -> Decision<String>
    ) -> Middleware {
        Middleware(name, stage: .output, value: \.content.text) { try await body($0.content.text, $1) }
    }
}

/// The services that a ``Middleware`` can use to make its decision.
public struct MiddlewareContext: Sendable {
    /// The identity on whose behalf the agent works.
    public let caller: Caller
    /// The worker's prompts and models, for example to ask a classifier. This kernel has no middleware.
    public let kernel: Kernel
}
