import OrchestraTesting
import Testing

/// Counts its signals until none arrives for an hour.
private struct Order: Workflow {
    var customer: String

    func run(_ context: WorkflowContext) async throws -> Int {
        try context.setSearchAttribute(customer, for: "customer")
        var count = 0
        while (try? await context.waitForSignal("ping", timeout: .hours(1), step: "ping \(count)")) != nil {
            count += 1
            try context.setSearchAttribute("\(count)", for: "pings")
        }
        return count
    }
}

private struct Payout: Workflow {
    static let isPublic = false

    func run(_ context: WorkflowContext) async throws -> Int {
        try await context.sleep(for: .seconds(1), step: "pay")
        return 1
    }
}

@Suite struct BatchTests {
    private let cluster: TestCluster
    private let ada: OrchestraClient
    private let boss: OrchestraClient
    private let acme = WorkflowFilter(attributes: ["customer": "acme"])

    init() async throws {
        cluster = try await TestCluster(Application(workflows: [Order.self, Payout.self]))
        ada = try cluster.client(as: Caller(tenant: "shop", user: "ada"))
        boss = try cluster.client(as: Caller(tenant: "shop", user: "boss"), canManage: true)
        for (user, customer) in [(ada, "acme"), (ada, "globex"), (boss, "acme"), (cluster.client, "acme")] {
            _ = try await user.start(Order(customer: customer))
            try await cluster.advance(by: .seconds(1))
        }
    }

    @Test func batchMatchesAWorkflowThatStartedAtTheSameVirtualTime() async throws {
        let order = try await ada.start(Order(customer: "new"))
        let filter = WorkflowFilter(attributes: ["customer": "new"])
        #expect(try await boss.startBatch(.cancel(), on: filter).result().applied == 1)
        #expect(try await order.status().status == .cancelled)
    }

    @Test func listsFilterByAttributeOwnerAndTime() async throws {
        func count(_ filter: WorkflowFilter) async throws -> Int {
            try await boss.workflows(matching: filter).workflows.count
        }
        let found = try await boss.workflows(matching: acme).workflows
        #expect(found.map(\.owner) == ["boss", "ada"] && found[0].searchAttributes == ["customer": "acme"])
        #expect(try await count(WorkflowFilter(owner: "ada")) == 2)
        #expect(try await count(WorkflowFilter(owner: "ada", attributes: ["customer": "acme"])) == 1)
        #expect(try await count(WorkflowFilter(until: found[0].acceptedAt)) == 2)
        #expect(try await count(WorkflowFilter(attributes: ["customer": "acme", "pings": "1"])) == 0)
        #expect(await failure { try await count(WorkflowFilter(attributes: ["no spaces": ""])) } == .invalidArgument)
    }

    @Test func eachMatchReceivesASignalOnceAcrossPagesAndFailedCommits() async throws {
        for _ in 0..<520 { _ = try await ada.start(Order(customer: "acme")) }
        try await cluster.advance(by: .seconds(1))
        #expect(try await boss.countWorkflows(matching: acme) == 522)
        cluster.failCommits(5)
        let report = try await boss.startBatch(.signal(name: "ping"), on: acme).result()
        #expect([report.matched, report.applied, report.skipped] == [522, 522, 0])
        #expect(try await boss.countWorkflows(matching: WorkflowFilter(attributes: ["pings": "1"])) == 522)
        #expect(try await cluster.client.countWorkflows(matching: WorkflowFilter(attributes: ["pings": "1"])) == 0)
    }

    @Test func aBatchWithoutAFilterSparesItselfAndOtherTenants() async throws {
        #expect(await failure { try await ada.startBatch(.delete, on: WorkflowFilter()) } == .forbidden)
        #expect(try await boss.startBatch(.cancel(), on: acme).result().applied == 2)
        try await cluster.advance(by: .seconds(1))
        #expect(try await boss.startBatch(.delete, on: WorkflowFilter()).result().applied == 4)
        #expect(try await boss.workflows().workflows.map(\.workflow) == [BatchOperation.name])
        #expect(try await cluster.client.countWorkflows(matching: acme) == 1)
    }

    @Test func aBatchCannotResetAWorkflowThatUsersCannotReset() async throws {
        _ = try await cluster.client.start(Payout(), id: "~shop~payout").result()
        let report = try await boss.startBatch(.reset(toStep: "pay"), on: WorkflowFilter(name: "Payout")).result()
        #expect(report.applied == 0 && report.skipped == 1 && report.errors.count == 1)
    }
}
