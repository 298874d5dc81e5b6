// The code of docs/guides/determinism-and-versioning.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra

func stayDeterministic(_ context: WorkflowContext, products: Set<String>) async throws {
    let expiry = context.now + .days(30)

    var random = context.random
    let discount = Int.random(in: 5...15, using: &random)

    for product in products.sorted() {
        try await context.executeActivity(checkPrice, product, step: "price of \(product)")
    }
    _ = (expiry, discount)
}

struct PaymentV1: Workflow {
    static let name = "Payment"
    var order: Order

    func run(_ context: WorkflowContext) async throws -> Receipt {
        try await context.executeActivity(charge, order, step: "charge")
    }
}

struct Payment: Workflow {
    static let version = 2
    var order: Order

    func run(_ context: WorkflowContext) async throws -> Receipt {
        try await context.executeActivity(checkFraud, order, step: "fraud check")
        return try await context.executeActivity(charge, order, step: "charge")
    }
}

struct VersionedApp: OrchestraApplication {
    static let application = Application(workflows: [Payment.self, PaymentV1.self])
}
