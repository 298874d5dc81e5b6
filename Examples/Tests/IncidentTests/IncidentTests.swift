import OrchestraTesting
import Testing

@testable import Incident

@Suite struct IncidentTests {
    /// The manager asks the release specialist, who searches the runbooks and recalls past incidents.
    private static let model = ScriptedModel(answering: { request in
        let last = request.messages[request.messages.count - 1]
        guard !request.tools.isEmpty else {
            guard last.content.contains("is complete") else {
                let instruction = last.content.contains("cache") ? "Check the cache." : "Check the deployment."
                return .assistant(#"{"tasks": [{"id": "a", "agent": "releases", "instruction": "\#(instruction)"}]}"#)
            }
            let answer: JSONValue = ["tasks": [], "answer": .string("ROLLBACK. \(last.content)")]
            return .assistant(answer.jsonText)
        }
        let results = request.messages.filter { $0.role == .tool }.map(\.content)
        switch results.count {
        case 0: return .calling("search_runbooks", #"{"query": "deployment", "area": "releases"}"#)
        case 1: return .calling("recall", #"{"query": "incident in checkout"}"#)
        default:
            return .assistant("\(results[0].prefix { $0 != " " }) Seen before: \(results[1].contains("Incident in")).")
        }
    })

    private func start() async throws -> TestCluster {
        let trend = Activity("find-trend") { (samples: Samples, _) in "It is rising." }
        let cluster = try await TestCluster(
            Incident.application.replacing(activities: [trend]), model: Self.model)
        let runbook = KnowledgeDocument(
            name: "releases.md", text: "Undo a slow deployment.", metadata: ["area": "releases"])
        _ = try await cluster.client.knowledge("runbooks").add([runbook]).result()
        return cluster
    }

    private func send(_ service: String, of customer: String = "acme", to cluster: TestCluster) async throws {
        let alert = #"{"customer": "\#(customer)", "service": "\#(service)", "message": "Slow.", "latencies": [9, 90]}"#
        try await cluster.deliver(alert, through: Incident.alertRoute)
    }

    @Test func burstOfAlertsLeadsToOneApprovedRollback() async throws {
        let cluster = try await start()
        let onCall = Caller(user: "olga", groups: ["on-call"])
        let session = try cluster.session(of: onCall)
        try await session.subscribe(to: ["incident.opened"], id: "incidents")
        for _ in 1...5 { try await send("checkout", to: cluster) }
        try await cluster.advance(by: .seconds(31))
        #expect(try await session.notifications().entries.count == 1)
        let requests = try await cluster.client.pendingApprovals().requests
        #expect(requests.map(\.title) == ["Roll back checkout of acme?"])
        #expect(requests[0].details.contains("[releases.md:1] Seen before: false."))
        #expect(try cluster.values(of: rollbacks) == [])
        try await cluster.client(as: onCall).submitApproval(requests[0], Approval(isApproved: true))
        _ = try await cluster.client.workflow(Investigation.self, id: requests[0].workflowID).result()
        #expect(
            try cluster.values(of: rollbacks) == [Rollback(customer: "acme", service: "checkout", approvedBy: "olga")])

        try await send("checkout", to: cluster)
        try await cluster.advance(by: .seconds(31))
        #expect(
            try await cluster.client.pendingApprovals().requests.first?.details.contains("Seen before: true.") == true)
    }

    @Test func runsThreeInvestigationsPerCustomer() async throws {
        let cluster = try await start()
        for number in 1...5 { try await send("service-\(number)", to: cluster) }
        try await send("search", of: "globex", to: cluster)
        try await cluster.advance(by: .seconds(31))
        let titles = try await cluster.client.pendingApprovals().requests.map(\.title)
        #expect(titles.count { $0.contains("acme") } == 3)
        #expect(titles.count { $0.contains("globex") } == 1)
    }

    @Test func onCallUserSteersTheInvestigation() async throws {
        let cluster = try await start()
        let alert = Alert(customer: "acme", service: "checkout", message: "Slow.", latencies: [])
        let run = try await cluster.client.signalWithStart(
            Investigation(alert: alert), id: "incident", signal: "steer", "Look at the cache.")
        try await run.submitApproval("approval", Approval(isApproved: false, note: "Not yet."))
        #expect(try await run.result().hasSuffix("The rollback was rejected. Not yet."))
        #expect(try await cluster.client.transcript(of: run.id).contains { $0.content.contains("Check the cache.") })
        #expect(try cluster.values(of: rollbacks) == [])
    }
}
