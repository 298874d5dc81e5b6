// The code of docs/guides/workflows.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra

struct Checkout: Workflow {
    var order: Order

    func run(_ context: WorkflowContext) async throws -> Receipt {
        let receipt = try await context.executeActivity(charge, order, step: "charge")
        context.setCustomStatus("Paid")
        try await context.executeActivity(notify, order, step: "notify")
        return receipt
    }
}

func startCheckout(_ cluster: OrchestraClient, order: Order) async throws {
    let checkout = try await cluster.start(Checkout(order: order), id: "order-17")
    let receipt = try await checkout.result()
    _ = receipt
}

func watchCheckout(_ checkout: WorkflowHandle<Checkout>) async throws {
    for try await snapshot in checkout.changes {
        print(snapshot.status, snapshot.customStatus ?? "")
    }
}

func runInParallel(_ context: WorkflowContext, order: Order) async throws {
    async let fraudCheck = context.executeActivity(checkFraud, order, step: "fraud check")
    async let priceCheck = context.executeActivity(checkPrice, order.id, step: "price check")
    let isSafe = try await fraudCheck
    let price = try await priceCheck
    _ = (isSafe, price)
}

func raceSteps(_ context: WorkflowContext) async throws {
    let city = try await withThrowingTaskGroup(of: String.self) { group in
        group.addTask { try await context.waitForSignal("city") }
        group.addTask { try await context.runAgent(researcher, "Suggest a city.", step: "suggest") }
        defer { group.cancelAll() }
        return try await group.next() ?? ""
    }
    _ = city
}

func waitWithTimers(_ context: WorkflowContext) async throws {
    try await context.sleep(for: .days(3), step: "trial period")
    try await context.sleep(until: context.now + .hours(1), step: "grace period")
}

func waitForPayment(_ context: WorkflowContext) async throws {
    let cents = try await context.waitForSignal("paid", as: Int.self, timeout: .days(7))
    _ = cents
}

func signalPayment(_ checkout: WorkflowHandle<Checkout>) async throws {
    try await checkout.signal("paid", 990)
}

func runChildren(_ context: WorkflowContext, order: Order) async throws {
    let trackingNumber = try await context.executeChildWorkflow(Shipment(order: order), step: "ship")
    try await context.startChildWorkflow(Report(kind: "sales"), step: "report")
    _ = trackingNumber
}

func compensate(_ context: WorkflowContext, order: Order) async throws {
    try await context.executeActivity(reserveStock, order, step: "reserve")
    do {
        try await context.executeActivity(charge, order, step: "charge")
    } catch {
        try await context.executeActivity(releaseStock, order, step: "release")
        throw error
    }
}

func cancelCheckout(_ checkout: WorkflowHandle<Checkout>) async throws {
    try await checkout.cancel("The customer withdrew the order.")
}

func scheduleReports(_ cluster: OrchestraClient) async throws {
    let schedule = try Schedule(Report(kind: "daily"), cron: "0 8 * * 1-5", timeZone: "Europe/Berlin")
    try await cluster.start(schedule, id: "daily-reports")
}

struct PriceWatch: Workflow {
    var product: String
    var lowest: Int

    func run(_ context: WorkflowContext) async throws -> Int {
        let price = try await context.executeActivity(checkPrice, product, step: "check")
        try await context.sleep(for: .hours(1), step: "wait")
        try await context.continueAsNew(with: PriceWatch(product: product, lowest: min(price, lowest)))
    }
}

func callAnotherWorkflow(_ context: WorkflowContext) async throws {
    try await context.tell(WorkflowGrain.self, key: "order-17", DeliverSignal("paid", 990), step: "signal")
    try await context.tell(
        WorkflowGrain.self, key: "order-18", CancelWorkflow(reason: "Duplicate order."), step: "cancel")
    let other = try await context.query(WorkflowGrain.self, key: "order-19", GetStatus(), step: "status")
    _ = other
}

func exposeReceipt(_ context: WorkflowContext, receipt: Receipt) throws {
    try context.setQueryValue(receipt, for: "receipt")
}

func queryReceipt(_ checkout: WorkflowHandle<Checkout>) async throws {
    let receipt = try await checkout.query("receipt", as: Receipt.self)
    _ = receipt
}

func checkPrices(_ context: WorkflowContext, products: [String]) async throws {
    let prices = try await context.map(products, concurrency: 20) { index, product in
        try await context.executeActivity(checkPrice, product, step: "price \(index)")
    }
    _ = prices
}

func pollForStop(_ context: WorkflowContext, round: Int, draft: String) async throws -> String? {
    if try await context.pollSignal("stop", as: String.self, step: "stop \(round)") != nil { return draft }
    return nil
}

func addToCart(_ cluster: OrchestraClient) async throws {
    try await cluster.signalWithStart(Cart(customer: "ada"), id: "cart-ada", signal: "add", "vase")
}

func scheduleWithPolicies() throws {
    let hourly = try Schedule(Report(kind: "hourly"), cron: "0 * * * *", overlap: .skip, catchUp: .skip)
    _ = hourly
}
