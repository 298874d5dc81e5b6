// The code of docs/guides/other-languages-and-topics.md.
// Keep the two in sync; scripts/check-docs compares them.

import Orchestra

struct WordCountInput: Codable, Sendable {
    var text: String
}

struct WordCount: Codable, Sendable {
    var words: Int
    var longest: String
}

let countWords = Activity<WordCountInput, WordCount>("count-words", server: "python", tool: "count_words")

func callPythonTool(_ context: WorkflowContext, text: String) async throws {
    let count = try await context.executeActivity(countWords, WordCountInput(text: text), step: "count")
    _ = count
}

let newOrders = ExternalTopic<Order>(json: "shop.orders")
let pageViews = ExternalTopic<[UInt8]>(bytes: "shop.page-views")
let receipts = ExternalTopic<Receipt>(json: "shop.receipts")

let checkoutRoute = TopicRoute.startWorkflow(from: newOrders) { record in Checkout(order: record.value) }
let viewRoute = TopicRoute.sendCommand(from: pageViews, to: Counter.self) { record in
    (key: record.key ?? "unknown", command: Counter.Add(amount: 1))
}

struct TopicsApp: OrchestraApplication {
    static let application = Application(topics: [checkoutRoute, viewRoute, .publish(to: receipts)])
}

func publishReceipt(_ context: WorkflowContext, receipt: Receipt, order: Order) async throws {
    try await context.publish(receipt, to: receipts, key: order.id, step: "publish receipt")
}
