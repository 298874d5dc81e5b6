import Hummingbird
import OrchestraCore
import OrchestraTestSupport
import Testing

@testable import OrchestraGateway

/// Tests the routing and connection handling that all HTTP ports share.
@Suite struct RoutesTests {
    private func withPort(
        keepsConnections: Bool = true, idleTimeout: Duration = .seconds(10),
        configure: (inout HTTPPort.Limits) -> Void = { _ in }, _ body: (Int) async throws -> Void
    ) async throws {
        var routes = Routes()
        routes.page("/things") { Array("[]".utf8) }
        routes.post("/things", Endpoint(public: "make")) { _, _ in Response.json(.created, .object([])) }
        routes.delete("/things/{id}", Endpoint(public: "drop")) { _, context in
            Response.json(.ok, .object([("id", .string(context.parameters.get("id") ?? ""))]))
        }
        routes.get("/large", Endpoint(public: "large")) { _, _ in Response.json(.ok, text: SlowReader.text) }
        routes.get("/never", Endpoint(public: "never")) { _, _ in try await Promise<Response>().value() }
        var limits = HTTPPort.Limits(maximumConnections: 8, idleTimeout: idleTimeout)
        limits.keepsConnections = keepsConnections
        configure(&limits)
        let port = HTTPPort(host: "127.0.0.1", port: 0, limits: limits, routes: routes, logger: quiet)
        try await whileRunning(port) { try await body(port.boundPort()) }
    }

    @Test func endpointsAreFoundByPathAndMethod() async throws {
        try await withPort { port in
            let list = try await get(port, "/things")
            #expect(list.status == 200 && list.text == "[]")
            let head = try await RawConnection(port: port)
            head.send(Array("HEAD /things HTTP/1.1\r\nHost: localhost\r\n\r\n".utf8))
            try await eventually("the response headers arrive") {
                String(decoding: head.received, as: UTF8.self).lowercased().hasSuffix("\r\n\r\n")
            }
            #expect(String(decoding: head.received, as: UTF8.self).contains("Content-Length: 2\r\n"))
            head.close()
            let made = try await get(port, "/things", method: "POST")
            #expect(made.status == 201)
            let dropped = try await get(port, "/things/a%2Fb", method: "DELETE")
            #expect(dropped.member("id") == "a%2Fb")
        }
    }

    @Test func listsValidRoutesForUnmatchedRequest() async throws {
        try await withPort { port in
            let method = try await get(port, "/things", method: "DELETE")
            #expect(method.status == 405 && method.headers["allow"] == "GET, HEAD, POST")
            for path in ["/thing", "/things/", "//things", "/things/a/b"] {
                let nothing = try await get(port, path)
                #expect(nothing.status == 404 && nothing.member("code") == "notFound")
                #expect(nothing.text.contains("The endpoints are GET and POST /things, DELETE /things/{id}"))
            }
        }
    }

    /// The response is larger than the socket buffers, and the connection is due to close long before the peer reads
    /// it.
    @Test(arguments: [true, false]) func slowReaderReceivesCompleteResponse(keepsConnections: Bool) async throws {
        try await withPort(keepsConnections: keepsConnections, idleTimeout: .milliseconds(500)) { port in
            let count = try await SlowReader.read("/large", from: port, after: .seconds(2))
            #expect(count > SlowReader.text.count)
        }
    }

    @Test func shutdownWaitsForPendingResponses() async throws {
        var reader: Task<Int, any Error>?
        try await withPort { port in
            // The reader continues during the shutdown, which starts after its request has arrived.
            let responses = Recorder<String>()
            reader = Task {
                try await SlowReader.read("/large", from: port, after: .milliseconds(600)) {
                    responses.append("/large")
                }
            }
            try await eventually("the response has started") { !responses.values.isEmpty }
        }
        let count = try await reader?.value ?? 0
        #expect(count > SlowReader.text.count)
    }

    @Test(arguments: ["GET /things ", "GET /things HTTP/1.1\r\nHost: localhost\r\nName:"])
    func endlessSpaceInAHeadIsRefused(start: String) async throws {
        try await withPort { port in
            let connection = try await RawConnection(port: port)
            defer { connection.close() }
            let answer = try await connection.exchange(start + String(repeating: " ", count: 200_000))
            #expect(answer.status == 400 && answer.member("code") == "invalidArgument")
        }
    }

    /// Java's HTTP client and `curl --http2` ask for HTTP/2 in this way, and then reuse the connection if it is open.
    @Test func aRefusedUpgradeClosesTheConnection() async throws {
        try await withPort { port in
            let connection = try await RawConnection(port: port)
            defer { connection.close() }
            let answer = try await connection.exchange(
                "GET /things HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n")
            #expect(answer.status == 200 && answer.headers["connection"] == "close")
        }
    }

    @Test func aConnectionCanSendMoreThanTheLimitOfUnparsedInput() async throws {
        try await withPort(configure: { $0.maximumConnectionMemory = 100_000 }) { port in
            let connection = try await RawConnection(port: port)
            defer { connection.close() }
            let padding = String(repeating: " ", count: 15_000) + String(repeating: "a", count: 15_000)
            for _ in 0..<20 {
                let request = "GET /things HTTP/1.1\r\nHost: localhost\r\nName:\(padding)\r\n\r\n"
                #expect(try await connection.exchange(request).status == 200)
            }
        }
    }

    /// The first bytes of the next request keep the buffer that a long head has enlarged.
    @Test func theDecodersBufferCountsAfterItsRequestHasEnded() async throws {
        try await withPort(idleTimeout: .hours(1), configure: { $0.maximumConnectionMemory = 100_000 }) { port in
            let space = String(repeating: " ", count: 80_000)
            let request = "GET /things HTTP/1.1\r\nHost: localhost\r\nName:\(space)a\r\n\r\nGET /th"
            let first = try await RawConnection(port: port)
            #expect(try await first.exchange(request).status == 200)
            let second = try await RawConnection(port: port)
            second.send(Array(request.utf8))
            try await eventually("a connection is evicted") { !first.isOpen || !second.isOpen }
        }
    }

    /// The port shuts down only after the first request has ended, so that request must have been cancelled.
    @Test func pipelinedRequestsCountTowardTheMemoryOfConnections() async throws {
        try await withPort(configure: { $0.maximumConnectionMemory = 10_000 }) { port in
            let connection = try await RawConnection(port: port)
            connection.send(Array(String(repeating: "GET /never HTTP/1.1\r\nHost: localhost\r\n\r\n", count: 50).utf8))
            try await eventually("the connection is evicted") { !connection.isOpen }
            #expect(try await get(port, "/things").status == 200)
        }
    }

    @Test func anUnreadResponseCountsTowardTheMemoryOfConnections() async throws {
        try await withPort(configure: { $0.maximumConnectionMemory = 30 << 20 }) { port in
            var second: Task<Int, any Error>?
            let firstCount = try await SlowReader.read("/large", from: port, after: .seconds(3)) {
                // The callback cannot wait, so the test awaits this task below.
                second = Task { try await SlowReader.read("/large", from: port, after: .zero) }
            }
            #expect(firstCount < SlowReader.text.count)
            #expect(try await second?.value ?? 0 > SlowReader.text.count)
        }
    }

    @Test func aClientThatDoesNotReadIsDisconnected() async throws {
        try await withPort(configure: { $0.bodyTimeout = .milliseconds(200) }) { port in
            let count = try await SlowReader.read("/large", from: port, after: .seconds(2))
            #expect(count < SlowReader.text.count)
        }
    }

    @Test func closesConnectionWhenKeepAliveIsDisabled() async throws {
        try await withPort(keepsConnections: false) { port in
            let connection = try await RawConnection(port: port)
            let answer = try await connection.exchange("GET /things HTTP/1.1\r\nHost: localhost\r\n\r\n")
            #expect(answer.status == 200 && answer.headers["connection"] == "close")
            try await eventually("the connection ends") { !connection.isOpen }
        }
    }
}
