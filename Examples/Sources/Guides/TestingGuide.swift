// The code of docs/guides/testing.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra
import OrchestraTesting

func stubActivity(order: Order) async throws {
    let flakyCharge = Activity("charge") { (_: Order, context) in
        guard context.attempt > 1 else { throw OrchestraError(.unavailable, "The bank is down.") }
        return Receipt(number: "R-1")
    }
    let cluster = try await TestCluster(Application(workflows: [Checkout.self], activities: [flakyCharge, notify]))
    let receipt = try await cluster.client.start(Checkout(order: order)).result()
    _ = receipt
}

func scriptModel() async throws {
    let model = ScriptedModel(answering: { request in
        if request.messages.last?.role == .tool { return .assistant("Your order is refunded.") }
        return .calling("refund", #"{"order": "17", "cents": 990}"#)
    })
    let cluster = try await TestCluster(Application(agents: [desk]), model: model)
    _ = cluster
}

func actAsUsers(_ cluster: TestCluster) async throws {
    let ada = try cluster.client(as: Caller(tenant: "acme", user: "ada"))
    let editor = try cluster.client(as: Caller(tenant: "acme", user: "eve", groups: ["editors"]))

    let announcement = try await ada.start(Announcement(topic: "Opening hours"))
    try await editor.workflow(Announcement.self, id: announcement.id)
        .submitApproval("review", Approval(isApproved: true))
}

func deliverRecord(_ cluster: TestCluster) async throws {
    try await cluster.deliver(#"{"id": "17", "customer": "ada", "cents": 990}"#, key: "17", through: checkoutRoute)
    try await cluster.advance(by: .zero)
    let published = try cluster.values(of: receipts)
    _ = published
}
