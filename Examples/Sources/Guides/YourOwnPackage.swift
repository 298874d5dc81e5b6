// The code of docs/getting-started/your-own-package.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra

struct Shop: OrchestraApplication {
    static let application = Application(
        grains: [Counter.self], workflows: [Checkout.self], agents: [desk], activities: [charge, notify])
}

func connectToCluster(order: Order) async throws {
    let cluster = try await OrchestraClient.connect(to: "127.0.0.1:7600")
    let visits = try await cluster.grain(Counter.self, key: "visits").send(Counter.Add(amount: 1))
    let receipt = try await cluster.start(Checkout(order: order)).result()
    _ = (visits, receipt)
}

func startRemoteWorkflow(cluster: OrchestraClient) async throws {
    struct AnswerMail: RemoteWorkflow {
        typealias Output = String
        var mail: String
    }

    let answer = try await cluster.start(AnswerMail(mail: "Is the blue vase in stock?")).result()
    _ = answer
}

func embedCluster() async throws {
    let shop = Application(workflows: [Checkout.self], activities: [charge, notify])
    let node = try shop.standalone()
    try await node.run()
}

let billingFeature = Application(workflows: [Checkout.self], activities: [charge])
let wholeShop = Application(agents: [desk], activities: [notify], including: [billingFeature])
