import Logging
import OrchestraAgents
import OrchestraCore
import OrchestraKafka
import OrchestraSilo
import OrchestraTestSupport
import ServiceLifecycle
import Synchronization
import Testing

@testable import OrchestraGateway
@testable import OrchestraWorkflows

/// Tests status queries, cancellation, health checks and connection handling over real sockets.
@Suite struct GatewayTests {
    private static let body = #"{"workflow":"summarize","input":"hello"}"#

    private func started(_ port: Int) async throws -> String {
        try #require(try await trigger(port, Self.body).member("workflowId"))
    }

    @Test func reportsStatusUntilCompletion() async throws {
        try await withGateway { cluster, port in
            let id = try await started(port)
            let running = try await get(port, "/v1/workflows/\(id)")
            #expect(running.status == 200 && running.member("status") == "running")
            #expect(running.member("workflow") == "summarize" && running.member("result") == "null")
            cluster.finish(id, output: "short \"text\"")
            let done = try await get(port, "/v1/workflows/\(id)")
            #expect(done.member("status") == "completed")
            #expect(done.text.contains(#""output":"short \"text\"""#))
            #expect(done.member("finishedAt") == "2026-11-22T13:50:00.123Z")
            #expect(done.headers["cache-control"] == "no-store" && done.headers["x-content-type-options"] == "nosniff")
        }
    }

    @Test func longPollReturnsWhenWorkflowFinishes() async throws {
        try await withGateway { cluster, port in
            let id = try await started(port)
            async let polled = get(port, "/v1/workflows/\(id)?wait=30s")
            try await eventually("the long poll waits") { cluster.state.withLock { $0.calls } >= 1 }
            cluster.finish(id, output: "x")
            let answer = try await polled
            #expect(answer.status == 200 && answer.member("status") == "completed")
        }
    }

    @Test func longPollReturnsCurrentStatusOnTimeout() async throws {
        try await withGateway { _, port in
            let id = try await started(port)
            let start = ContinuousClock.now
            let answer = try await get(port, "/v1/workflows/\(id)?wait=300ms")
            #expect(answer.status == 200 && answer.member("status") == "running")
            #expect(ContinuousClock.now - start >= .milliseconds(300))
        }
    }

    @Test func reportsErrorsAsProblemDocuments() async throws {
        try await withGateway { cluster, port in
            let unknown = try await get(port, "/v1/workflows/none?wait=10s")
            #expect(unknown.status == 404 && unknown.member("code") == "notFound")
            let path = try await get(port, "/v2")
            #expect(path.status == 404 && path.headers["content-type"] == "application/problem+json")
            let method = try await get(port, "/v1/workflows", method: "PUT")
            #expect(method.status == 405 && method.headers["allow"] == "GET, HEAD, POST")
            let wait = try await get(port, "/v1/workflows/none?wait=2h")
            #expect(wait.status == 400)
            cluster.change { $0.callFailure = OrchestraError(.unavailable, "The owner is unreachable.") }
            let unreachable = try await get(port, "/v1/workflows/other")
            #expect(unreachable.status == 503 && unreachable.headers["retry-after"] == "1")
        }
    }

    @Test func reportsAcceptedWhileOwnerIsUnavailable() async throws {
        try await withGateway { cluster, port in
            let id = try await started(port)
            for code in [OrchestraError.Code.unavailable, .deadlineExceeded, .notOwner, .overloaded] {
                cluster.change { $0.callFailure = OrchestraError(code, "not now") }
                let answer = try await get(port, "/v1/workflows/\(id)")
                #expect(answer.status == 200 && answer.member("status") == "accepted")
            }
        }
    }

    @Test func cancellationIsIdempotent() async throws {
        try await withGateway { cluster, port in
            let id = try await started(port)
            for _ in 0..<2 {
                let answer = try await get(port, "/v1/workflows/\(id)/cancel", method: "POST")
                #expect(answer.status == 200 && answer.member("status") == "cancelled")
            }
            let unknown = try await get(port, "/v1/workflows/none/cancel", method: "POST")
            #expect(unknown.status == 404)
            let finished = try await started(port)
            cluster.finish(finished, output: "x")
            let answer = try await get(port, "/v1/workflows/\(finished)/cancel", method: "POST")
            #expect(answer.member("status") == "completed", "A finished workflow must not change.")
        }
    }

    @Test func readinessCheckListsReasons() async throws {
        let silo = Mutex<String?>("no connection to silo 10.0.0.1:1")
        try await withGateway(siloUnavailableReason: { silo.withLock { $0 } }) { cluster, port in
            let live = try await get(port, "/health/live")
            #expect(live.status == 200 && live.member("status") == "live")
            cluster.change { $0.unavailableReason = "the broker has not responded" }
            let missing = try await get(port, "/health/ready")
            #expect(missing.status == 503 && missing.headers["retry-after"] == "1")
            #expect(missing.text.contains("10.0.0.1:1") && missing.text.contains("the broker has not responded"))
            cluster.change { $0.unavailableReason = nil }
            silo.withLock { $0 = nil }
            let ready = try await get(port, "/health/ready")
            #expect(ready.status == 200 && ready.member("status") == "ready")
        }
    }

    @Test func marksIncompleteApprovalList() async throws {
        try await withGateway { cluster, port in
            let whole = try await get(port, "/v1/approvals")
            #expect(whole.text == "[]\n" && whole.headers["incomplete"] == nil)
            cluster.change { $0.isMoving = true }
            let part = try await get(port, "/v1/approvals")
            #expect(part.text == "[]\n" && part.headers["incomplete"] == "true")
        }
    }

    @Test func allowedOriginMaySendCustomHeaders() async throws {
        let browsers = OriginPolicy(origins: ["https://desk.example.com"])
        try await withGateway(configure: { $0.browsers = browsers }) { _, port in
            let connection = try await RawConnection(port: port)
            defer { connection.close() }
            connection.send(
                Array(
                    ("OPTIONS /mcp HTTP/1.1\r\nHost: localhost\r\nOrigin: https://desk.example.com\r\n"
                        + "Access-Control-Request-Method: POST\r\n"
                        + "Access-Control-Request-Headers: mcp-protocol-version,x-stainless-lang\r\n\r\n").utf8))
            try await eventually("a response arrives") { connection.received.contains(Array("\r\n\r\n".utf8)) }
            let answer = String(decoding: connection.received, as: UTF8.self).lowercased()
            #expect(answer.contains("access-control-allow-headers: mcp-protocol-version,x-stainless-lang\r\n"))
            #expect(answer.contains("access-control-expose-headers: link,"))
        }
    }

    @Test func definitionsAreListed() async throws {
        try await withGateway { _, port in
            let answer = try await get(port, "/v1/workflow-definitions")
            #expect(answer.status == 200)
            let schema =
                #"{"name":"review","version":1,"input":{"type":"object","properties":{"text":{"type":"string"}"#
            #expect(answer.text.contains(schema), "\(answer.text)")
        }
    }

    @Test func headHasNoBody() async throws {
        try await withGateway { _, port in
            let connection = try await RawConnection(port: port)
            connection.send(
                Array(
                    "HEAD /health/live HTTP/1.1\r\nHost: localhost\r\n\r\nGET /v2 HTTP/1.1\r\nHost: localhost\r\n\r\n"
                        .utf8))
            try await eventually("both responses arrive") {
                String(decoding: connection.received, as: UTF8.self).contains("404 Not Found")
            }
            #expect(!String(decoding: connection.received, as: UTF8.self).contains("\"live\""))
            connection.close()
        }
    }

    @Test(arguments: [
        "\u{16}\u{03}\u{01}garbage\r\n\r\n", "GET\r\n\r\n", "POST /v1/workflows HTTP/1.1\r\nContent-Length: x\r\n\r\n",
    ])
    func bytesThatAreNotHTTPGetAProblem(bytes: String) async throws {
        try await withGateway { _, port in
            let connection = try await RawConnection(port: port)
            let answer = try await connection.exchange(bytes)
            #expect(answer.status == 400 && answer.headers["content-type"] == "application/problem+json")
            #expect(answer.text.contains("not an HTTP/1.1 request"))
            try await eventually("the connection ends") { !connection.isOpen }
        }
    }

    @Test func idleAndStalledConnectionsAreClosed() async throws {
        var limits = GatewayLimits()
        limits.idleTimeout = .milliseconds(500)
        try await withGateway(limits: limits) { cluster, port in
            var connections: [RawConnection] = []
            for start in [
                "", "POST /v1/workf",
                "POST /v1/workflows HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
                    + "Content-Length: 100\r\n\r\n{\"workflow\"",
            ] {
                let connection = try await RawConnection(port: port)
                connection.send(Array(start.utf8))
                connections.append(connection)
            }
            try await eventually("all are closed") { connections.allSatisfy { !$0.isOpen } }
            #expect(cluster.events.isEmpty)
        }
    }

    @Test(arguments: ["/v1/workflows", "/v1/workflows/x/signals/go"], [true, false])
    func rejectsBodyAfterTimeout(path: String, trickles: Bool) async throws {
        var limits = GatewayLimits()
        limits.bodyTimeout = .milliseconds(300)
        try await withGateway(limits: limits) { _, port in
            let connection = try await RawConnection(port: port)
            connection.send(
                Array(
                    ("POST \(path) HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
                        + "Content-Length: 100000\r\n\r\n").utf8))
            try await eventually("the gateway responds with 408") {
                if trickles { connection.send([0x20]) }
                return Answer(connection.received)?.status == 408
            }
            try await eventually("the connection ends") { !connection.isOpen }
        }
    }

    /// The gateway completes the requests in progress before it stops. Long polls return immediately.
    @Test func shutdownCompletesRequestsInProgress() async throws {
        let cluster = ScriptedCluster()
        let gateway = Gateway(
            GatewayConfiguration(
                port: 0, nodeID: "g", kafka: KafkaConfiguration(bootstrapServers: "127.0.0.1:1", clientID: "t")),
            sink: cluster, calls: cluster, workflows: [Summarize.self], logger: quiet)
        let services = ServiceGroup(services: [gateway], logger: quiet)
        let running = Task { try await services.run() }
        let port = try await gateway.boundPort()
        let id = try await started(port)
        async let poll = get(port, "/v1/workflows/\(id)?wait=60s")
        try await eventually("the long poll waits") { cluster.state.withLock { $0.calls } >= 1 }
        cluster.change { $0.holdsAppends = true }
        async let accepted = trigger(port, Self.body)
        try await eventually("the trigger is in progress") { gateway.triggersInProgress == 1 }
        await services.triggerGracefulShutdown()
        let polled = try await poll
        #expect(polled.status == 200 && polled.member("status") == "running")
        cluster.change { $0.holdsAppends = false }
        let answer = try await accepted
        #expect(answer.status == 202)
        try await running.value
        #expect(cluster.events.count == 2)
    }
}
