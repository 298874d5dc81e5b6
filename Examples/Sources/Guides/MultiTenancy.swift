// The code of docs/guides/multi-tenancy.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra

struct ShowOrder: Tool {
    static let description = "Shows one of the customer's orders."
    var id: String

    func policy() -> ToolPolicy { .readOnly }

    func run(_ context: ToolContext) async throws -> Order {
        let isStaff = context.caller.groups.contains("support")
        guard let order = try await orders.find(id), isStaff || order.customer == context.caller.user else {
            throw ToolError("There is no order \(id).")
        }
        return order
    }
}

struct PrivateNote: Grain, Codable {
    static let type: GrainType = "private-note"
    var owner: String?
    var text = ""

    struct Write: GrainCommand {
        typealias Reply = String
        var text: String
    }

    static let handlers = Handlers<Self> {
        Command(Write.self) { note, write, turn in
            guard let user = turn.caller.user, note.owner == nil || note.owner == user else {
                throw OrchestraError(.forbidden, "This note belongs to another user.")
            }
            note.owner = user
            note.text = write.text
            return note.text
        }
    }
}

func countAcrossTenants(_ context: ToolContext) async throws {
    let allOrders = try context.cluster.acrossTenants.grain(Counter.self, key: "all-orders")
    let total = try await allOrders.query(Counter.Read()).value
    _ = total
}

func tellAcrossTenants(_ context: WorkflowContext) async throws {
    try await context.tell(
        Counter.self, key: "all-orders", Counter.Add(amount: 1), step: "count", acrossTenants: true)
}

let monthlyBudget = Budget(name: "support", limit: .units(100), period: .days(30), perTenant: true)
