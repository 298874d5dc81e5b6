import Orchestra
import OrchestraAgents

/// The sample that the web UI offers on a first run. Four agents handle a complaint, and a person approves the refund.
///
/// The agents use ``SampleModel``, so the sample needs no API key. Everything else is the real runtime.
struct Sample: Workflow {
    static let name = "orchestra-sample"

    static var application: Application {
        var application = Application(workflows: [Sample.self])
        application.helperAgents = agents.map { $0.usingDefaultModel(SampleModel()) }
        return application
    }

    private static let agents = [
        Agent("sample.orders", instructions: SampleModel.Role.orders.rawValue, tools: [.tool(SampleOrder.self)]),
        Agent("sample.policy", instructions: SampleModel.Role.policy.rawValue),
        Agent("sample.refunds", instructions: SampleModel.Role.refunds.rawValue, tools: [.tool(SampleRefund.self)]),
        Agent("sample.writer", instructions: SampleModel.Role.writer.rawValue),
    ]

    func run(_ context: WorkflowContext) async throws -> String {
        @Sendable func ask(_ agent: String, _ input: String, step: String) async throws -> String {
            let answer = try await context.callSubagent("sample.\(agent)", AgentRequest(input), step: step)
            guard !answer.isFailure else { throw OrchestraError(.agentFailed, answer.text) }
            return answer.text
        }
        // Each run has its own order, because an order can be refunded only once.
        var random = context.random
        let number = Int.random(in: 100_000...999_999, using: &random)
        let complaint = "My espresso machine from order \(number) arrived with a cracked tank. I want my money back."
        context.setCustomStatus("Two agents check the order and the policy at the same time.")
        async let order = ask("orders", complaint, step: "check the order")
        async let policy = ask("policy", complaint, step: "check the policy")
        let findings = try await "\(order)\n\n\(policy)"
        context.setCustomStatus("A third agent proposes a refund, which a person must approve.")
        let decision = try await ask("refunds", findings, step: "decide")
        context.setCustomStatus("A fourth agent writes the reply.")
        defer { context.setCustomStatus("") }
        return try await ask("writer", decision, step: "write the reply")
    }
}

private struct SampleOrder: Tool {
    static let description = "Returns the details of an order."
    var order: String

    func policy() -> ToolPolicy { .readOnly }

    func run(_ context: ToolContext) async throws -> String {
        "Order \(order) is an espresso machine for 129.00. It was delivered 3 days ago."
    }
}

private struct SampleRefund: Tool {
    static let description = "Pretends to refund an order."
    static let parameters = [
        ToolParameter("order", "The order number."), ToolParameter("cents", "The amount to refund, in cents."),
        ToolParameter("reason", "The reason that appears on the receipt."),
    ]
    var order: String
    var cents: Int
    var reason: String

    func policy() -> ToolPolicy {
        .idempotent("refund", subject: order)
            .costing(.cents(cents))
            .requiringApproval(from: "leads", timeout: .days(1), allowsSelfApproval: true)
    }

    func run(_ context: ToolContext) async throws -> String {
        "We have refunded \(Money.cents(cents)) for order \(order)."
    }
}

/// A model with fixed responses. It takes as long as a fast real model, so that a person can watch the sample.
private struct SampleModel: ChatCompletion {
    enum Role: String {
        case orders = "Look up the order that the customer mentions, and report the facts."
        case policy = "Say what the shop's return policy allows in this case."
        case refunds = "Decide on the findings of your colleagues, and refund the order if they justify it."
        case writer = "Write a short, friendly reply to the customer in Markdown."
    }

    private static let timePerWord = Duration.milliseconds(50)

    let providerName = "sample"
    let defaultModel = "scripted (not a real model)"

    func complete(_ request: ChatRequest) async throws(ModelError) -> ChatResponse {
        let message = SampleModel.response(to: request.messages)
        func words(_ message: ChatMessage) -> Int {
            message.content.split(separator: " ").count + 10 * message.toolCalls.count
        }
        do { try await Task.sleep(for: SampleModel.timePerWord * words(message)) } catch {
            throw ModelError(.cancelled, "The request was cancelled.")
        }
        return ChatResponse(
            message: message, finishReason: message.toolCalls.isEmpty ? .stop : .toolCalls, model: defaultModel,
            usage: TokenUsage(inputTokens: request.messages.reduce(0) { $0 + words($1) }, outputTokens: words(message)))
    }

    private static func response(to messages: [ChatMessage]) -> ChatMessage {
        func call(_ tool: String, _ arguments: String) -> ChatMessage {
            ChatMessage(.assistant, "", toolCalls: [ToolCall(id: "call", name: tool, arguments: arguments)])
        }
        let last = messages.last?.content ?? ""
        let hasResult = messages.last?.role == .tool
        let order = last.firstMatch(of: /[0-9]{6}/)?.output ?? ""
        switch Role(rawValue: messages.first?.content ?? "") {
        case .orders where hasResult: return .assistant(last)
        case .orders: return call(SampleOrder.name, #"{"order":"\#(order)"}"#)
        case .policy:
            return .assistant(
                "An item that arrives damaged is refunded in full within 30 days. The customer may keep it.")
        case .refunds where hasResult:
            let isRefunded = messages.last?.toolOutcome == .succeeded
            return .assistant(isRefunded ? last : "We cannot refund the order yet. A colleague will call you.")
        case .refunds:
            return call(SampleRefund.name, #"{"order":"\#(order)","cents":12900,"reason":"Damaged in transit"}"#)
        case .writer:
            return .assistant(
                """
                We are sorry that your espresso machine arrived damaged. **\(last)**

                - You do not need to send the machine back.
                - Reply to this message if you have any questions.
                """)
        case nil: return .assistant("The scripted model knows only the sample's own instructions.")
        }
    }
}
