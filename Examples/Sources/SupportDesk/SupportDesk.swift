import Foundation
import Orchestra

/// The support desk of a shop. Its agent looks up orders and refunds them.
///
///     swift run support-desk up --set agent.model=ollama:qwen3  # The model must support tools.
///     swift run support-desk run --workflow conversation \
///         '{"agent": "desk", "input": "Order 17 arrived broken. I want my 9.90 back."}'
///
/// Refunds are recorded in a grain. Set LEDGER_URL to send them to an external payment service instead.
@main
struct SupportDesk: OrchestraApplication {
    static let application = Application(
        grains: [Account.self],
        agents: [
            Agent(
                "desk", description: "Answers customers, and refunds orders.",
                instructions: """
                    You are the support desk of a shop. Look an order up before you refund it. Amounts are in cents. \
                    Never promise what no tool has done.
                    """,
                tools: [.tool(LookUpOrder.self), .tool(Refund.self)])
        ])
}

struct LookUpOrder: Tool {
    static let description = "Returns the refunds that were paid for an order."
    static let parameters = [ToolParameter("order", "The order number, as the customer wrote it.")]
    var order: String

    func policy() -> ToolPolicy { .readOnly }

    func run(_ context: ToolContext) async throws -> [Receipt] { try await refunds(of: order, context) }
}

struct Refund: Tool {
    static let description = "Refunds an order. An order can be refunded only once."
    static let parameters = [
        ToolParameter("order", "The order number, as the customer wrote it."),
        ToolParameter("cents", "The amount to refund in cents, such as 990 for 9.90."),
    ]
    var order: String
    var cents: Int

    /// Requires approval for refunds of 50.00 or more.
    func policy() -> ToolPolicy {
        .once("refund", subject: order)
            .costing(.cents(cents))
            .requiringApproval(
                from: "lead", timeout: .hours(2), onTimeout: .escalate(to: "manager", timeout: .hours(8)),
                if: cents >= 50_00)
    }

    func run(_ context: ToolContext) async throws -> Receipt {
        guard cents > 0 else { throw ToolError("The amount must be positive, but it is \(cents) cents.") }
        guard let ledger = Ledger.external else {
            return try await context.cluster.grain(Account.self, key: order).send(
                Account.Pay(cents: cents), requestID: context.idempotencyKey)
        }
        return try await ledger.refund(order, cents, key: context.idempotencyKey ?? "")
    }

    /// Checks whether the refund was paid, for example after a worker crashed before it recorded the result.
    func reconcile(_ context: ToolContext) async throws -> EffectOutcome<Receipt> {
        try await refunds(of: order, context).first.map { .applied($0) } ?? .notApplied
    }
}

struct Receipt: Codable, Sendable, Hashable {
    var order: String
    var cents: Int
}

private func refunds(of order: String, _ context: ToolContext) async throws -> [Receipt] {
    if let ledger = Ledger.external { return try await ledger.refunds(of: order) }
    return try await context.cluster.grain(Account.self, key: order).query(Account.Read()).value
}

/// The refunds of one order. The grain's key is the order number.
struct Account: Grain, Codable {
    static let type: GrainType = "account"
    var refunds: [Receipt] = []

    struct Pay: GrainCommand {
        typealias Reply = Receipt
        var cents: Int
    }

    struct Read: GrainQuery {
        typealias Reply = [Receipt]
    }

    static let handlers = Handlers<Self> {
        Command(Pay.self) { account, pay, turn in
            let receipt = Receipt(order: turn.key, cents: pay.cents)
            account.refunds.append(receipt)
            return receipt
        }
        Query(Read.self) { account, _ in account.refunds }
    }
}
