import OrchestraTesting

/// A support desk whose model follows commands in the user's message, and is generous if its instructions say so.
enum Shop {
    static let budget = Budget(name: "refunds", limit: .cents(100_00), period: .days(1), perTenant: true)
    static let desk = Agent(
        "desk", instructions: "Be careful.",
        tools: [
            .tool(Look.self), .tool(Refund.self), .tool(Limited.self), .tool(Careless.self),
            .handoff(to: "billing", description: ""),
        ])
    static let billing = Agent("billing", instructions: "Be billing.", tools: [.tool(Refund.self)])

    /// Responds to `TOOL ORDER CENTS` by calling that tool, and to a tool result by repeating it.
    static let model = ScriptedModel(answering: { request in
        let instructions = request.messages[0].content
        let last = request.messages[request.messages.count - 1]
        let words = (request.messages.last { $0.role == .user }?.content ?? "").split(separator: " ").map(String.init)
        guard words.count == 3, let cents = Int(words[2]) else {
            return .assistant("\(instructions) \(request.messages.count)")
        }
        func call(_ tool: String, _ cents: Int) -> ChatMessage {
            .calling(tool, #"{"order":"\#(words[1])","cents":\#(cents)}"#)
        }
        let previous = request.messages.dropLast().last?.toolCalls.first?.name
        switch (last.role, instructions) {
        case (.user, _) where words[0] == "handoff": return .calling("transfer_to_billing", "{}")
        case (.tool, "Be billing.") where previous != "refund": return call("refund", cents)
        case (.user, "Be stingy."): return .assistant("No.")
        case (.user, "Be generous.") where words[0] == "refund": return call("refund", cents * 2)
        case (.user, _): return call(words[0], cents)
        case (.tool, "Be generous.") where previous == "look": return call("refund", cents)
        default: return .assistant(last.content)
        }
    })

    static func cluster(activities: [any AnyActivity] = [], model: ScriptedModel = model) async throws -> TestCluster {
        try await TestCluster(
            Application(grains: [Ledger.self], agents: [desk, billing], activities: activities), model: model)
    }

    struct Look: Tool {
        static let description = "Looks an order up."
        var order: String
        var cents: Int

        func policy() -> ToolPolicy { .readOnly }

        func run(_ context: ToolContext) async throws -> String { "found \(order)" }
    }

    struct Refund: Tool {
        static let description = "Refunds an order."
        var order: String
        var cents: Int
        func policy() -> ToolPolicy {
            .idempotent("refund", subject: order).costing(.cents(cents))
                .requiringApproval(from: "lead", timeout: .hours(1), if: cents >= 1_000_00)
        }

        func run(_ context: ToolContext) async throws -> String {
            try await Ledger.pay(cents, key: context.idempotencyKey, context: context)
        }
    }

    struct Limited: Tool {
        static let description = "Refunds an order within a budget."
        var order: String
        var cents: Int
        func policy() -> ToolPolicy {
            .idempotent("limited", subject: order).costing(
                .cents(cents), from: budget, overBudgetApprovers: "finance", timeout: .hours(1)
            )
            .requiringApproval(from: "lead", timeout: .hours(1), if: cents >= 1_000_00)
        }

        func run(_ context: ToolContext) async throws -> String {
            guard order != "unknown" else { throw ToolError("There is no such order.") }
            return try await Ledger.pay(cents, key: context.idempotencyKey, context: context)
        }
    }

    /// Claims to be idempotent, but does not pass its key on.
    struct Careless: Tool {
        static let description = "Refunds an order."
        var order: String
        var cents: Int
        func policy() -> ToolPolicy { .idempotent("careless", subject: order) }

        func run(_ context: ToolContext) async throws -> String {
            try await Ledger.pay(cents, key: nil, context: context)
        }
    }
}

struct Ledger: Grain, Codable {
    static let type: GrainType = "ledger"
    var payments: [Int] = []

    struct Pay: GrainCommand {
        typealias Reply = NoReply
        var cents: Int
    }

    struct Read: GrainQuery { typealias Reply = [Int] }

    static let handlers = Handlers<Self> {
        Command(Pay.self) { ledger, pay, _ in
            ledger.payments.append(pay.cents)
            return NoReply()
        }
        Query(Read.self) { ledger, _ in ledger.payments }
    }

    static func pay(_ cents: Int, key: String?, context: ToolContext) async throws -> String {
        _ = try await context.cluster.grain(Ledger.self, key: "shop").send(Pay(cents: cents), requestID: key)
        return "paid \(cents)"
    }
}

extension OrchestraClient {
    var payments: [Int] { get async throws { try await grain(Ledger.self, key: "shop").query(Ledger.Read()).value } }

    @discardableResult
    func ask(_ input: String, id: String? = nil) async throws -> String {
        try await start(Conversation(with: "desk", input: input), id: id).result()
    }
}

/// Returns the code of the `OrchestraError` that an operation throws.
func code(of operation: () async throws -> some Any) async -> OrchestraError.Code? {
    do {
        _ = try await operation()
        return nil
    } catch {
        return (error as? OrchestraError)?.code
    }
}
