import OrchestraTesting
import Testing

@Suite(.timeLimit(.minutes(5))) struct WorkflowListsTests {
    struct Order: Workflow {
        var item: String

        func run(_ context: WorkflowContext) async throws -> String {
            let answer = try await context.requestApproval(
                "Buy \(item)?", details: "1 \(item)", approvers: "clerks", timeout: .hours(1),
                onTimeout: .escalate(to: "managers", timeout: .days(1), onTimeout: .reject), step: "buy")
            guard answer.isApproved else { throw OrchestraError(.conflict, "not bought") }
            return item
        }
    }

    private func shop(_ count: Int) async throws -> (TestCluster, [WorkflowHandle<Order>]) {
        let cluster = try await TestCluster(Application(workflows: [Order.self]))
        var orders: [WorkflowHandle<Order>] = []
        for number in 0..<count {
            orders.append(try await cluster.client.start(Order(item: "tea \(number)"), id: "order-\(number)"))
            try await cluster.advance(by: .seconds(1))
        }
        return (cluster, orders)
    }

    @Test func filtersWorkflowsByNameStatusAndTime() async throws {
        let (cluster, orders) = try await shop(7)
        try await orders[2].submitApproval("buy", Approval(isApproved: true))
        try await orders[3].submitApproval("buy", Approval(isApproved: false))
        for order in orders[2...3] { _ = try? await order.result() }
        _ = try await cluster.client.start(Order(item: "later"), id: "later", at: cluster.now.advanced(by: .hours(9)))

        let all = try await cluster.client.workflows()
        #expect(all.workflows.map(\.workflowID) == ["later"] + (0..<7).reversed().map { "order-\($0)" })
        #expect(all.next == nil && !all.isIncomplete)
        let ended = try await cluster.client.workflows(
            matching: WorkflowFilter(name: "Order", statuses: [.completed, .failed]))
        #expect(ended.workflows.map(\.status) == [.failed, .completed])
        #expect(
            try await cluster.client.workflows(matching: WorkflowFilter(statuses: [.scheduled])).workflows.map(
                \.workflowID) == ["later"])
        #expect(try await cluster.client.workflows(matching: WorkflowFilter(name: "Other")).workflows.isEmpty)
        let since = try await orders[5].status().acceptedAt
        #expect(
            try await cluster.client.workflows(matching: WorkflowFilter(statuses: [.running], since: since)).workflows
                .count == 2)

        var pages: [[String]] = []
        var next: String? = nil
        repeat {
            let page = try await cluster.client.workflows(
                matching: WorkflowFilter(statuses: [.running]), limit: 2, after: next)
            pages = pages + [page.workflows.map(\.workflowID)]
            next = page.next
        } while next != nil
        #expect(pages == [["order-6", "order-5"], ["order-4", "order-1"], ["order-0"]])
        await #expect(throws: OrchestraError.self) { _ = try await cluster.client.workflows(limit: 0) }
        await #expect(throws: OrchestraError.self) { _ = try await cluster.client.workflows(after: "x") }
    }

    /// There are far more workflows than fit on a page, and many of them have the same start time.
    @Test(arguments: [1, 7]) func paginationReturnsEveryWorkflowOnce(limit: Int) async throws {
        let cluster = try await TestCluster(Application(workflows: [Order.self]))
        for number in 0..<200 {
            _ = try await cluster.client.start(Order(item: "tea"), id: "order-\(number)")
            if number % 10 == 0 { try await cluster.advance(by: .seconds(1)) }
        }
        let all = try await cluster.client.workflows(limit: 1_000).workflows.map(\.workflowID)
        var paged: [String] = []
        var next: String? = nil
        repeat {
            let page = try await cluster.client.workflows(limit: limit, after: next)
            paged = paged + page.workflows.map(\.workflowID)
            next = page.next
        } while next != nil
        #expect(paged == all && Set(all).count == 200)
    }

    struct Climb: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            for camp in 1...3 {
                context.setCustomStatus("camp \(camp)")
                try await context.sleep(for: .days(1), step: "night \(camp)")
            }
            return "top"
        }
    }

    @Test func streamsStatusChanges() async throws {
        let cluster = try await TestCluster(Application(workflows: [Climb.self]))
        let climb = try await cluster.client.start(Climb())
        var seen: [String] = []
        for try await now in climb.changes { seen.append("\(now.status) \(now.customStatus ?? "")") }
        #expect(seen == ["running camp 1", "running camp 2", "running camp 3", "completed camp 3"])
        let missing = try cluster.client.workflow(Climb.self, id: "missing")
        await #expect(throws: OrchestraError.self) { for try await _ in missing.changes {} }
    }

    @Test func pendingApprovalsShowCurrentApprovers() async throws {
        let (cluster, orders) = try await shop(3)
        let questions = try await cluster.client.pendingApprovals().requests
        #expect(questions.map(\.title) == ["Buy tea 0?", "Buy tea 1?", "Buy tea 2?"])
        #expect(questions.map(\.id) == ["order-0/0", "order-1/0", "order-2/0"])
        #expect(questions.first?.details == "1 tea 0" && questions.first?.approvers == "clerks")
        try await orders[1].submitApproval("buy", Approval(isApproved: true))
        try await cluster.advance(by: .hours(1))
        #expect(try await cluster.client.pendingApprovals(for: "clerks").requests.isEmpty)
        let escalated = try await cluster.client.pendingApprovals(for: "managers").requests
        #expect(escalated.map(\.workflowID) == ["order-0", "order-2"])
        try await cluster.advance(by: .days(1))
        #expect(try await cluster.client.pendingApprovals().requests.isEmpty)
    }
}
