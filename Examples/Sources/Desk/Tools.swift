import Orchestra

struct StockOf: Tool {
    static let description = "Returns the number of pieces of a product that are in stock."
    var product: String

    func policy() -> ToolPolicy { .readOnly }

    func run(_ context: ToolContext) async throws -> Int {
        try await context.cluster.grain(Stock.self, key: product).query(Stock.Read()).value
    }
}

struct Reserve: Tool {
    static let description = "Reserves pieces of a product for an order. An order can reserve each product once."
    var order: String
    var product: String
    var pieces: Int

    /// Identifies the side effect, so that a repeated call returns the first result. The effect is idempotent
    /// because the grain deduplicates commands by their request id. More than 10 pieces need an approval.
    func policy() -> ToolPolicy {
        .idempotent("reserve", subject: "\(order)/\(product)")
            .requiringApproval(from: "sales", timeout: .hours(4), if: pieces > 10)
    }

    func run(_ context: ToolContext) async throws -> Int {
        try await context.cluster.grain(Stock.self, key: product)
            .send(Stock.Take(pieces: pieces), requestID: context.idempotencyKey)
    }
}
