import OrchestraTesting
import Testing

/// A small application with payments, for the tests of approvals, identities and tenants.
enum Bank {
    struct Account: Grain, Codable {
        static let type: GrainType = "account"
        var payments: [Int] = []
        var payers: [String] = []

        struct Pay: GrainCommand {
            typealias Reply = Int
            var cents: Int
        }

        struct Read: GrainQuery { typealias Reply = Account }

        static let handlers = Handlers<Self> {
            Command(Pay.self) { account, pay, turn in
                account.payments.append(pay.cents)
                account.payers.append(turn.caller.description)
                return pay.cents
            }
            Query(Read.self) { account, _ in account }
        }
    }

    /// Pays every time it runs, so that tests see each execution.
    struct Pay: Tool {
        static let description = "Pays into an account."
        var account: String
        var cents: Int

        func policy() -> ToolPolicy {
            .oncePerCall
                .requiringApproval(from: cents < 10_000 ? "lead" : "board", timeout: .hours(2), if: cents >= 100)
        }

        func run(_ context: ToolContext) async throws -> Int {
            try await context.cluster.grain(Account.self, key: account).send(Account.Pay(cents: cents))
        }
    }

    struct Refund: Tool {
        static let description = "Refunds an account once."
        var account: String

        func policy() -> ToolPolicy { .once("refund", subject: account) }

        func run(_ context: ToolContext) async throws -> Int {
            try await context.cluster.grain(Account.self, key: account).send(Account.Pay(cents: 7))
        }
    }

    /// Declares its approval without an optional type.
    struct Close: Tool {
        static let description = "Closes an account."
        func policy() -> ToolPolicy {
            .oncePerCall
                .requiringConfirmation(timeout: .hours(1))
        }

        func run(_ context: ToolContext) -> String { "closed" }
    }

    struct Balance: Tool {
        static let description = "Reads an account."
        var account: String
        var isShared: Bool?

        func policy() -> ToolPolicy { .readOnly }

        func run(_ context: ToolContext) async throws -> [Int] {
            let cluster = isShared == true ? context.cluster.acrossTenants : context.cluster
            return try await cluster.grain(Account.self, key: account).query(Account.Read()).value.payments
        }
    }

    struct WhoAmI: Tool {
        static let description = "Describes the caller."

        func policy() -> ToolPolicy { .readOnly }

        func run(_ context: ToolContext) -> String {
            let caller = context.caller
            return "\(caller) \(caller.groups.sorted()) \(caller.claims["plan"]?.stringValue ?? "-")"
        }
    }

    static let teller = Agent(
        "teller", instructions: "You are a teller.",
        tools: [
            .tool(Pay.self), .tool(Refund.self), .tool(Close.self), .tool(Balance.self, isPublic: true),
            .tool(WhoAmI.self),
            .agent("assistant", description: "Helps."),
        ])
    static let assistant = Agent(
        "assistant", instructions: "You assist.", tools: [.tool(WhoAmI.self), .tool(Pay.self)])

    /// Treats a message as a tool's name followed by its arguments, and answers with the tool's result.
    static let model = ScriptedModel(answering: { request in
        guard let last = request.messages.last, last.role == .user else {
            return .assistant(request.messages.last?.content ?? "")
        }
        let parts = last.content.split(separator: " ", maxSplits: 1).map(String.init)
        return .calling(parts[0], parts.count > 1 ? parts[1] : "{}")
    })

    static func cluster(_ workflows: [any Workflow.Type] = [], agents: [Agent] = []) async throws -> TestCluster {
        try await TestCluster(
            Application(grains: [Account.self], workflows: workflows, agents: [teller, assistant] + agents),
            model: model)
    }
}

extension TestCluster {
    func account(_ key: String) async throws -> Bank.Account {
        try await client.grain(Bank.Account.self, key: key).query(Bank.Account.Read()).value
    }

    /// Runs the cluster until it is idle, and returns the only pending approval request.
    func pendingRequest() async throws -> ApprovalRequest {
        try await advance(by: .zero)
        let questions = try await client.pendingApprovals().requests
        try #require(questions.count == 1, "\(questions)")
        return questions[0]
    }
}

extension OrchestraClient {
    @discardableResult
    func askTeller(_ message: String, id: String? = nil) async throws -> WorkflowHandle<Conversation> {
        try await start(Conversation(with: "teller", input: message), id: id)
    }
}
