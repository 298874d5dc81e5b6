// The code of docs/guides/notifications.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra
import OrchestraTesting

struct PayOrder: Workflow {
    var order: Order

    func run(_ context: WorkflowContext) async throws -> Receipt {
        let receipt = try await context.executeActivity(charge, order, step: "charge")
        try await context.notify("order.paid", title: "Order \(order.id) is paid.", data: receipt, step: "notify")
        return receipt
    }
}

struct Stock: Grain, Codable {
    static let type: GrainType = "stock"
    var count = 0

    struct Take: GrainCommand {
        typealias Reply = Int
        var count: Int
    }

    static let handlers = Handlers<Self> {
        Command(Take.self) { stock, take, turn in
            stock.count &-= take.count
            if stock.count < 10 {
                try turn.notify("stock.low", title: "\(turn.key) is running out.", to: .groups(["buyers"]))
            }
            return stock.count
        }
    }
}

struct RefundAndNotify: Tool {
    static let description = "Refunds an order."
    var order: String
    var cents: Int

    func policy() -> ToolPolicy { .idempotent("refund", subject: order) }

    func run(_ context: ToolContext) async throws -> Receipt {
        let receipt = try await bank.refund(order, cents: cents, idempotencyKey: context.idempotencyKey)
        try context.notify("refund.paid", title: "Order \(order) was refunded.", data: receipt)
        return receipt
    }
}

func readNotifications(order: Order) async throws {
    let cluster = try await TestCluster(Application(workflows: [PayOrder.self], activities: [charge]))
    let ada = Caller(user: "ada")
    let session = try cluster.session(of: ada)
    try await session.subscribe(to: ["order.*"], id: "orders")

    _ = try await cluster.client(as: ada).start(PayOrder(order: order)).result()
    try await cluster.advance(by: .zero)
    let topics = try await session.notifications().entries.map(\.notification.topic)  // ["order.paid"]
    _ = topics
}
