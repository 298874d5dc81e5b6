import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGateway
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests a gateway in front of a complete in-memory application.
@Suite(.timeLimit(.minutes(5))) struct WorkflowsOverHTTPTests {
    struct Letter: Workflow {
        var to: String

        func run(_ context: WorkflowContext) async throws -> String {
            let text = try await context.runAgent(named: "writer", to, step: "text")
            let answer = try await context.requestApproval(
                "Send it?", details: text, approvers: "clerks", timeout: .days(1), step: "send")
            let stamp: String = try await context.waitForSignal("stamp")
            return "\(text) \(answer.decidedBy ?? "") \(stamp)"
        }
    }

    private struct TestClusterSink: StartEventSink {
        let cluster: TestCluster
        var unavailableReason: String? { nil }

        func run() async throws { try await Task.sleep(for: .seconds(3600)) }

        func append(_ event: WorkflowStartEvent) async throws(OrchestraError) -> GrainCallRequest.Position {
            do {
                try cluster.publish(event, to: .workflowStartEvents, key: event.workflowId)
                let count = try cluster.events(of: .workflowStartEvents).count
                return GrainCallRequest.Position(topic: Topics.workflowStartEvents, offset: Int64(count))
            } catch {
                throw OrchestraError(.internalError, "\(error)")
            }
        }
    }

    private func withDesk(
        _ conversationalAgents: [Agent] = [], model: any ChatCompletion = ExtractiveSummaryModel(),
        limits: GatewayLimits = GatewayLimits(),
        _ body: (TestCluster, Int) async throws -> Void
    ) async throws {
        let cluster = try await TestCluster(
            Application(
                workflows: [Letter.self], agents: [Agent("writer") { "Dear \($0.input)!" }] + conversationalAgents),
            model: model)
        var configuration = GatewayConfiguration(
            port: 0, nodeID: "gateway-1", kafka: KafkaConfiguration(bootstrapServers: "127.0.0.1:1", clientID: "test"),
            limits: limits)
        configuration.agents = conversationalAgents
        let gateway = Gateway(
            configuration, sink: TestClusterSink(cluster: cluster), calls: cluster.client.handler,
            workflows: [Letter.self, Schedule.self],
            logger: quiet)
        try await whileRunning(gateway) { try await body(cluster, gateway.boundPort()) }
    }

    private func post(port: Int, path: String, body: String = "") async throws -> Answer {
        let connection = try await RawConnection(port: port)
        defer { connection.close() }
        return try await connection.exchange(
            "POST \(path) HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: \(body.utf8.count)\r\n\r\n",
            body: Array(body.utf8))
    }

    @Test func runsWorkflowFromStartToResult() async throws {
        try await withDesk { cluster, port in
            let accepted = try await post(
                port: port, path: "/v1/workflows", body: #"{"workflow":"Letter","input":"Ada","id":"order:7"}"#)
            #expect(accepted.status == 202, "\(accepted.text)")
            try await eventually("an approval is pending") {
                try await !cluster.client.pendingApprovals().requests.isEmpty
            }

            let inbox = try JSONValue(parsing: try await get(port, "/v1/approvals?approvers=clerks").body)
            let request = try #require(inbox.arrayValue?.first)
            #expect(request["id"] == "order:7/0" || request["id"] == "order:7/1")
            #expect(
                request["title"] == "Send it?" && request["details"] == "Dear Ada!"
                    && request["approvers"] == "clerks")
            #expect(try await get(port, "/v1/approvals?approvers=others").text.hasPrefix("[]"))
            let id = try #require(request["id"]?.stringValue?.replacing("/", with: "%2F"))
            let decided = try await post(
                port: port, path: "/v1/approvals/\(id)", body: #"{"decision":"approve","by":"bob"}"#)
            #expect(decided.status == 200, "\(decided.text)")
            let late = try await post(
                port: port, path: "/v1/approvals/\(id)", body: #"{"decision":"reject","by":"eve"}"#)
            #expect(late.status == 409 && late.text.contains("already approved by bob"))

            #expect(
                try await post(port: port, path: "/v1/workflows/order:7/signals/stamp", body: #""red""#).status == 202)
            let done = try await get(port, "/v1/workflows/order:7?wait=10s")
            #expect(done.text.contains(#""output":"Dear Ada! bob red""#), "\(done.text)")

            let list = try JSONValue(
                parsing: try await get(port, "/v1/workflows?workflow=Letter&status=completed").body)
            #expect(list["workflows"]?.arrayValue?.map { $0["workflowId"] } == ["order:7"])
            #expect(list["next"] == .null && list["incomplete"] == nil)

            let forked = try await post(
                port: port, path: "/v1/workflows/order:7/fork",
                body: #"{"from":"text","input":{"to":"Eve"},"id":"fork"}"#)
            #expect(forked.status == 202 && forked.headers["location"] == "/v1/workflows/fork", "\(forked.text)")
            try await eventually("the fork requests approval") {
                try await cluster.client.pendingApprovals().requests.map(\.details) == ["Dear Eve!"]
            }
            #expect(
                try await post(port: port, path: "/v1/workflows/order:7/reset", body: #"{"to":"send"}"#).status == 200)
            try await eventually("the reset workflow requests approval") {
                try await cluster.client.pendingApprovals().requests.count == 2
            }

            let first = try await get(port, "/v1/approvals?approvers=clerks&limit=1")
            let link = try #require(first.headers["link"]?.wholeMatch(of: #/<(.*)>; rel="next"/#)?.1)
            let second = try await get(port, String(link))
            let ids = try [first, second].map { try JSONValue(parsing: $0.body).arrayValue?.map { $0["workflowId"] } }
            #expect(Set(ids) == [["order:7"], ["fork"]], "\(link): \(ids)")
        }
    }

    /// Otherwise every scheduled run would fail unnoticed.
    @Test func validatesScheduledWorkflowAndInput() async throws {
        try await withDesk { _, port in
            for (workflow, input, problem) in [
                ("Leter", #"{"to":"Ada"}"#, "No workflow is named"), ("Letter", #"{"from":"Ada"}"#, "to"),
            ] {
                let schedule = #"{"workflow":"\#(workflow)","input":\#(input),"cron":"0 8 * * *"}"#
                let answer = try await post(
                    port: port, path: "/v1/workflows", body: #"{"workflow":"schedule","input":\#(schedule)}"#)
                #expect(answer.status == 422 && answer.text.contains(problem), "\(answer.text)")
            }
        }
    }

    /// `workflow approve` sends this query after its timeout.
    @Test func aMissingApprovalStepReportsThePendingSteps() async throws {
        try await withDesk { cluster, _ in
            _ = try await cluster.client.start(Letter(to: "Ada"), id: "letter")
            try await eventually("an approval is pending") {
                try await !cluster.client.pendingApprovals().requests.isEmpty
            }
            let letter = try cluster.client.grain(WorkflowGrain.self, key: "letter")
            let error = await #expect(throws: OrchestraError.self) {
                _ = try await letter.query(FindApproval(step: "sned", waits: false))
            }
            #expect(error?.code == .notFound && error?.message.contains("It is waiting for \"send\"") == true)
        }
    }

    @Test func rejectsRestartOfCancelledSchedule() async throws {
        try await withDesk { cluster, port in
            let body =
                #"{"workflow":"schedule","id":"letters","#
                + #""input":{"workflow":"Letter","input":{"to":"Ada"},"cron":"0 8 * * *"}}"#
            #expect(try await post(port: port, path: "/v1/workflows", body: body).status == 202)
            #expect(try await post(port: port, path: "/v1/workflows", body: body).status == 202)
            #expect(try await post(port: port, path: "/v1/workflows/letters/cancel").status == 200)
            try await cluster.advance(by: .minutes(2))
            try await eventually("the schedule is cancelled") {
                try await get(port, "/v1/workflows/letters").member("status") == "cancelled"
            }
            let again = try await post(port: port, path: "/v1/workflows", body: body)
            #expect(again.status == 409 && again.text.contains("was cancelled"), "\(again.text)")
        }
    }

    /// Other Kafka producers send no digest.
    @Test func deduplicatesDelayedWorkflowStartedFromKafka() async throws {
        try await withDesk { cluster, port in
            let input = #"{"to":"Ada"}"#
            let time = Timestamp(millisecondsSinceEpoch: 4_102_444_800_000)
            let event = WorkflowStartEvent(
                workflowId: "late", workflow: "Letter", input: input, acceptedAt: .now,
                inputIsJSON: true, startAt: time)
            try cluster.publish(event, to: .workflowStartEvents, key: "late")
            try await eventually("the workflow exists") { try await get(port, "/v1/workflows/late").status == 200 }
            for (startAt, status) in [("2100-01-01T00:00:00Z", 202), ("2100-01-02T00:00:00Z", 422)] {
                let body = #"{"workflow":"Letter","id":"late","input":\#(input),"startAt":"\#(startAt)"}"#
                let answer = try await post(port: port, path: "/v1/workflows", body: body)
                #expect(answer.status == status, "\(answer.text)")
            }
            try await cluster.client.start(Letter(to: "Ada"), id: "late", at: time)
            let error = await #expect(throws: OrchestraError.self) {
                try await cluster.client.start(Letter(to: "Ada"), id: "late", at: time.advanced(by: .hours(24)))
            }
            #expect(error?.code == .conflict)
        }
    }

    @Test func aStreamedAnswerCountsAsSeveralStreams() async throws {
        var limits = GatewayLimits()
        limits.maximumStreams = 2
        let model = ScriptedModel { _ in "Hello." }
        try await withDesk([Agent("desk", instructions: "desk")], model: model, limits: limits) { _, port in
            let refused = try await post(
                port: port, path: "/v1/conversations/chat", body: #"{"agent":"desk","text":"Hi."}"#)
            #expect(refused.status == 503)
        }
    }

    @Test func disconnectReleasesStreamSlotAndCancelsWorkflow() async throws {
        let model = ScriptedModel { _ in
            try await Task.sleep(for: .seconds(30))
            return ""
        }
        var limits = GatewayLimits()
        limits.maximumStreams = 1
        try await withDesk([Agent("desk", instructions: "desk")], model: model, limits: limits) { cluster, port in
            func isFull() async throws -> Bool {
                let other = try await RawConnection(port: port)
                defer { other.close() }
                other.send(Array("GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n".utf8))
                try await eventually("a response arrives") { other.received.count > 12 }
                return other.received[9..<12].elementsEqual("503".utf8)
            }
            let request = #"{"model":"desk","messages":[{"role":"user","content":"Where is it?"}]}"#
            let caller = try await RawConnection(port: port)
            caller.send(
                Array(
                    ("POST /v1/chat/completions HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
                        + "Content-Length: \(request.utf8.count)\r\n\r\n\(request)").utf8))
            try await eventually("the workflow starts") { try await !cluster.client.workflows().workflows.isEmpty }
            let isTaken = try await isFull()
            #expect(isTaken)
            caller.close()
            try await eventually("the stream slot is released") { try await !isFull() }
            try await eventually("the workflow is cancelled") {
                try await cluster.client.workflows(matching: WorkflowFilter(statuses: [.cancelled])).workflows.count
                    == 1
            }
        }
    }

    /// While the gateway watches for a disconnect, it receives a pipelined request instead.
    @Test func respondsDespitePipelinedRequest() async throws {
        let (isAsked, notifyAsked) = AsyncStream.makeStream(of: Void.self)
        let (mayAnswer, letAnswer) = AsyncStream.makeStream(of: Void.self)
        let model = ScriptedModel { _ in
            notifyAsked.finish()
            for await _ in mayAnswer {}
            return "Here"
        }
        try await withDesk([Agent("desk", instructions: "desk")], model: model) { _, port in
            let request = #"{"model":"desk","messages":[{"role":"user","content":"Where is it?"}]}"#
            let caller = try await RawConnection(port: port)
            defer { caller.close() }
            caller.send(
                Array(
                    ("POST /v1/chat/completions HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
                        + "Content-Length: \(request.utf8.count)\r\n\r\n\(request)"
                        + "GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n").utf8))
            for await _ in isAsked {}
            letAnswer.finish()
            let answer = try await caller.answer()
            #expect(answer.status == 200 && answer.text.contains(#""content":"Here""#), "\(answer.text)")
        }
    }

    /// An approval of one letter must not apply to a different letter.
    @Test func forkRequestsApprovalAgain() async throws {
        try await withDesk { cluster, port in
            let letter = try await cluster.client.start(Letter(to: "Ada"), id: "first")
            try await letter.submitApproval("send", Approval(isApproved: true, decidedBy: "bob"))
            try await letter.signal("stamp", "red")
            _ = try await letter.result()
            let forked = try await post(
                port: port, path: "/v1/workflows/first/fork", body: #"{"from":"stamp","input":{"to":"Eve"},"id":"a/b"}"#
            )
            #expect(forked.status == 202 && forked.headers["location"] == "/v1/workflows/a%2Fb", "\(forked.text)")
            try await eventually("an approval is pending") {
                try await !cluster.client.pendingApprovals().requests.isEmpty
            }
        }
    }

    /// The steps that a fork inherits produce no events, however many there are.
    @Test func eventStreamOfLargeForkEnds() async throws {
        try await withDesk { cluster, port in
            let known = (0..<600).map { StepCompletion("\($0)", at: .now, .success(Payload(text: "", isJSON: false))) }
            let fork = try cluster.client.grain(WorkflowGrain.self, key: "fork")
            _ = try await fork.send(
                StartWorkflow(workflow: "Letter", input: Payload(text: "Ada", isJSON: false), known: known))
            try await eventually("an approval is pending") {
                try await !cluster.client.pendingApprovals().requests.isEmpty
            }
            _ = try await fork.send(CancelWorkflow(reason: "enough"))
            try await cluster.advance(by: .minutes(2))
            let connection = try await RawConnection(port: port)
            defer { connection.close() }
            connection.send(Array("GET /v1/workflows/fork/events HTTP/1.1\r\nHost: localhost\r\n\r\n".utf8))
            try await eventually("the stream ends") {
                connection.received.suffix(7) == Array("\r\n0\r\n\r\n".utf8)[...]
            }
            #expect(String(decoding: connection.received, as: UTF8.self).contains(#""status":"cancelled""#))
        }
    }

    @Test func invalidRequestsGetActionableErrors() async throws {
        try await withDesk { cluster, port in
            for (path, fragment) in [
                ("/v1/workflows?status=lost", "is not a workflow status"),
                ("/v1/workflows?limit=0", "is not a number from 1 to 1000"),
                ("/v1/workflows?since=monday", "is not a timestamp"), ("/v1/workflows?who=me", "Unknown parameter"),
                ("/v1/workflows?after=x", "not a valid cursor"), ("/v1/approvals?limit=1&limit=2", "Specify it once"),
            ] {
                let answer = try await get(port, path)
                #expect(answer.status == 400 && answer.text.contains(fragment), "\(path): \(answer.text)")
            }
            _ = try await cluster.client.start(Letter(to: "Ada"), id: "l")
            for (path, body, status) in [
                ("/v1/workflows/l/fork", "{}", 400), ("/v1/workflows/l/fork", #"{"from":"x"}"#, 404),
                ("/v1/workflows/l/reset", #"{"to":7}"#, 400), ("/v1/workflows/l/reset", #"{"from":"x"}"#, 400),
                ("/v1/workflows/none/resume", "", 404),
            ] {
                let answer = try await post(port: port, path: path, body: body)
                #expect(answer.status == status, "\(path) \(body): \(answer.text)")
            }
            // Ignoring an invalid member would change the request: a message could be sent twice, or a response not
            // streamed.
            for (path, body, fragment) in [
                ("/v1/workflows/l/resume", #"{"to":"x"}"#, #"\"to\" is unknown"#),
                ("/v1/workflows/l/resume", "[]", "The body must be an object, not an array"),
                ("/v1/conversations/c", #"{"agent":"a","text":"b","mesage":"1"}"#, #"\"mesage\" is unknown"#),
                ("/v1/conversations/c", #"{"agent":"a","text":"b","message":1}"#, #"\"message\" must be a string"#),
                ("/v1/chat/completions", #"{"model":"a","messages":[{}],"stream":"true"}"#, #"\"stream\" must be"#),
            ] {
                let answer = try await post(port: port, path: path, body: body)
                #expect(answer.status == 400 && answer.text.contains(fragment), "\(path) \(body): \(answer.text)")
            }
        }
    }
}
