// The code of docs/guides/activities.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra

let charge = Activity("charge") { (order: Order, context) in
    try await bank.charge(order, idempotencyKey: context.idempotencyKey)
}

let notify = Activity("notify") { (order: Order, _) in
    try await mailer.send("We received your payment.", to: order.customer)
}

struct ActivitiesApp: OrchestraApplication {
    static let application = Application(activities: [charge, notify])
}

func runActivity(_ context: WorkflowContext, order: Order) async throws {
    let receipt = try await context.executeActivity(charge, order, step: "charge")
    _ = receipt
}

let countVisit = Activity("count-visit") { (page: String, context) in
    try await context.cluster.grain(Counter.self, key: page)
        .send(Counter.Add(amount: 1), requestID: context.idempotencyKey)
}

let sendInvoice = Activity("send-invoice", pool: "mail") { (order: Order, _) in
    try await mailer.send("Your invoice for order \(order.id)", to: order.customer)
}

let indexPages = Activity("index-pages") { (pages: [String], context) -> Int in
    var next = try await context.lastCheckpoint(as: Int.self) ?? 0
    while next < pages.count {
        try await addToIndex(pages[next])
        next += 1
        try await context.saveCheckpoint(next, progress: "\(next) of \(pages.count) pages")
    }
    return next
}

let readScan = Activity("read-scan", concurrency: 4) { (path: String, _) -> String in
    try await runBlocking { try recognizeText(inFile: path) }
}
