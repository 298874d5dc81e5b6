// The code of docs/guides/agents.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra

let writer = Agent("writer", instructions: "Write a short article about the topic that you are given.")
let researcher = Agent("researcher", instructions: "List the most important facts about the topic.")

func runWriter(_ context: WorkflowContext) async throws {
    let draft = try await context.runAgent(writer, "How bees communicate", step: "draft")
    _ = draft
}

func askOnce(_ cluster: OrchestraClient) async throws {
    let answer = try await cluster.start(Conversation(with: "writer", input: "How bees communicate")).result()
    _ = answer
}

struct LookUpOrder: Tool {
    static let description = "Returns the details of an order."
    var id: String

    func policy() -> ToolPolicy { .readOnly }

    func run(_ context: ToolContext) async throws -> Order {
        guard let order = try await orders.find(id) else { throw ToolError("There is no order \(id).") }
        return order
    }
}

let desk = Agent(
    "desk", instructions: "You are the support desk of a shop.",
    tools: [.tool(LookUpOrder.self), .tool(Refund.self)])

struct Refund: Tool {
    static let description = "Refunds an order. An order can be refunded only once."
    var order: String
    var cents: Int

    func policy() -> ToolPolicy { .idempotent("refund", subject: order) }

    func run(_ context: ToolContext) async throws -> Receipt {
        try await bank.refund(order, cents: cents, idempotencyKey: context.idempotencyKey)
    }
}

struct Ticket: Codable, Sendable {
    var product: String
    var isComplaint: Bool
}

let triage = Agent("triage", instructions: "Classify the customer's email.", output: .json(Ticket.self))

func classify(_ context: WorkflowContext, email: String) async throws {
    let ticket = try await context.runAgent(triage, email, as: Ticket.self, step: "triage")
    _ = ticket
}

func converse(_ cluster: OrchestraClient) async throws {
    let chat = try await cluster.conversation("chat-7", with: "desk")
    let answer = try await chat.send("Where is my order 17?")
    let history = try await chat.messages()
    _ = (answer, history)
}

func stream(_ chat: ConversationReference) async throws {
    let answer = try await chat.send("Where is my order 17?") { event in
        switch event {
        case .text(let fragment): print(fragment, terminator: "")
        case .restarted: print("\n(starting over)")
        default: break
        }
    }
    _ = answer
}

let billing = Agent("billing", instructions: "You answer questions about invoices.")

let frontDesk = Agent(
    "front-desk", instructions: "You are the first contact for customers.",
    tools: [
        .handoff(to: "billing", description: "Use this for all questions about invoices."),
        .agent("researcher", description: "Looks up facts about a product."),
    ])

let historian = Agent(
    "historian", instructions: "Answer questions about the repository's history.",
    tools: [.mcp("git", only: ["git_log"], policy: .readOnly)])

let assistant = Agent(
    "assistant", instructions: "Answer briefly.",
    settings: ExecutionSettings(maxTokens: 500),
    limits: AgentLimits(maxTurns: 5, maxToolCalls: 20, maxTokens: 50_000, maxCost: .cents(20)),
    budget: Budget(name: "support", limit: .units(100), period: .days(30)))

extension Refund {
    func reconcile(_ context: ToolContext) async throws -> EffectOutcome<Receipt> {
        guard let receipt = try await bank.findRefund(order) else { return .notApplied }
        return .applied(receipt)
    }
}

struct RateOrder: Tool {
    static let description = "Records the customer's rating of an order."
    static let parameters = [
        ToolParameter("order", "The order number.", pattern: "^[0-9]+$"),
        ToolParameter("stars", "The rating. Five stars is the best.", range: 1...5),
    ]
    var order: String
    var stars: Int

    func policy() -> ToolPolicy { .idempotentPerCall }

    func run(_ context: ToolContext) async throws -> String { "Thank you for rating order \(order)." }
}

let concierge = Agent(
    "concierge",
    instructions: { context in
        let user = context.caller.user ?? "a guest"
        let visits = try await context.cluster.grain(Counter.self, key: user).query(Counter.Read()).value
        return "You are talking to \(user), who has visited the shop \(visits) times."
    })

func interruptAnswer(_ chat: ConversationReference) async throws {
    let answer = try await chat.send("Sorry, I meant order 18.", ifBusy: .interrupt)
    _ = answer
}

let shopTools = AgentTool.mcp("shop") { call in
    guard call.name == "refund" else { return call.annotatedPolicy }
    return .once("refund", subject: call.arguments["order"]?.text ?? "")
        .requiringApproval(from: "leads", timeout: .hours(2))
}

func resolveOutcome(_ request: ApprovalRequest, cluster: OrchestraClient) async throws {
    try await cluster.submitApproval(request, Approval(resolution: .happened, note: "Booking 4711"))
}
