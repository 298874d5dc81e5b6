import Foundation
import OrchestraCore
import OrchestraRecords
import OrchestraTLS
import OrchestraTestSupport
import OrchestraTransport
import Synchronization
import Testing

@testable import OrchestraGateway

/// Tests authentication, per-caller limits and HTTPS.
@Suite struct AccessTests {
    private func request(_ port: Int, _ path: String, key: String) async throws -> Answer {
        let connection = try await RawConnection(port: port)
        defer { connection.close() }
        return try await connection.exchange(
            "GET \(path) HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer \(key)\r\n\r\n")
    }

    /// The issuer has a new key, and several callers present it concurrently.
    @Test func concurrentTokensShareOneKeyFetch() async throws {
        let key = SigningKey(.es256, id: "new")
        let keys: JSONValue = ["keys": [key.json]]
        let issuer = TokenIssuer("https://id.example.com", audience: "orchestra", logger: quiet) {
            try await Task.sleep(for: .milliseconds(100))
            return keys.jsonBytes
        }
        let end = Int(Timestamp.now.millisecondsSinceEpoch / 1_000) + 600
        let token = key.token(
            ["iss": "https://id.example.com", "aud": "orchestra", "sub": "ada", "exp": .integer(end)], header: [:])
        async let one = issuer.principal(token, from: "peer")
        async let other = issuer.principal(token, from: "peer")
        #expect(try await [one, other].map(\.caller.user) == ["ada", "ada"])
    }

    @Test func keyChangesTakeEffectWithinASecond() async throws {
        let (key, text) = AccessKey.make(name: "ada", scopes: [.readWorkflows], now: .now)
        try await withGateway(configure: { $0.isOpen = false }) { cluster, port in
            cluster.change { $0.keys = [] }
            try await eventually("the gateway has loaded the empty key list") {
                try await request(port, "/v1/workflows", key: text).status == 401
            }
            for (keys, status) in [([key], 404), ([], 401)] {
                cluster.change { $0.keys = keys }
                try await eventually("\(status)", timeout: .seconds(1)) {
                    try await request(port, "/v1/workflows/x", key: text).status == status
                }
            }
        }
    }

    @Test func revocationEndsStreamAndRunScopeHidesOutput() async throws {
        let (reader, readersText) = AccessKey.make(name: "reader", scopes: [.readWorkflows], now: .now)
        let (runner, runnersText) = AccessKey.make(name: "runner", scopes: [.runWorkflows], now: .now)
        try await withGateway(configure: { $0.isOpen = false }) { cluster, port in
            cluster.change { $0.keys = [reader, runner] }
            _ = try await cluster.append(
                WorkflowStartEvent(
                    workflowId: "w", workflow: "summarize", input: "", inputDigest: "", acceptedAt: .now, gateway: ""))
            try await eventually("the keys are loaded") {
                try await request(port, "/v1/workflows/w", key: readersText).status == 200
            }
            let stream = try await RawConnection(port: port)
            defer { stream.close() }
            stream.send(
                Array(
                    "GET /v1/workflows/w/events HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer \(readersText)\r\n\r\n"
                        .utf8))
            try await eventually("an event arrives") {
                String(decoding: stream.received, as: UTF8.self).contains("running")
            }
            cluster.change { $0.keys = [runner] }
            try await eventually("the key is revoked") {
                try await request(port, "/v1/workflows/w", key: readersText).status == 401
            }
            cluster.finish("w", output: "a secret")
            try await eventually("the stream ends") { stream.received.suffix(5) == Array("0\r\n\r\n".utf8)[...] }
            #expect(!String(decoding: stream.received, as: UTF8.self).contains("a secret"))

            let connection = try await RawConnection(port: port)
            defer { connection.close() }
            let cancelled = try await connection.exchange(
                "POST /v1/workflows/w/cancel HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer \(runnersText)\r\n\r\n"
            )
            #expect(cancelled.status == 200 && cancelled.member("status") == "completed")
            #expect(!cancelled.text.contains("a secret"))
        }
    }

    /// A caller receives the result of accepted work after its key expires, but not after its key is revoked.
    @Test(arguments: [true, false], [true, false])
    func workSurvivesKeyExpiryButNotRevocation(_ isRevoked: Bool, isStreamed: Bool) async throws {
        let (key, text) = AccessKey.make(
            name: "ada", scopes: [.runWorkflows, .readWorkflows], now: .now,
            expiresAt: isRevoked ? nil : Timestamp.now.advanced(by: .seconds(5)))
        try await withGateway(configure: { $0.isOpen = false }) { cluster, port in
            cluster.change { $0.keys = [key] }
            try await eventually("the key is loaded") {
                try await request(port, "/v1/workflows/x", key: text).status == 404
            }
            let stream = try await RawConnection(port: port)
            defer { stream.close() }
            let call =
                #"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"review","#
                + #""arguments":{"text":"x","rounds":1}}}"#
            stream.send(
                Array(
                    ("POST /mcp HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer \(text)\r\n"
                        + "Accept: application/json\(isStreamed ? ", text/event-stream" : "")\r\n"
                        + "Content-Type: application/json\r\n"
                        + "Content-Length: \(call.utf8.count)\r\n\r\n\(call)").utf8))
            try await eventually("the workflow starts") { !cluster.state.withLock { $0.workflows.isEmpty } }
            if isRevoked { cluster.change { $0.keys = [] } }
            try await eventually("the key is rejected") {
                try await request(port, "/v1/workflows/x", key: text).status == 401
            }
            let id = try #require(cluster.state.withLock { $0.workflows.keys.first })
            cluster.finish(id, output: "a secret")
            func isWhole() -> Bool {
                isStreamed ? stream.received.suffix(5) == Array("0\r\n\r\n".utf8)[...] : Answer(stream.received) != nil
            }
            try await eventually("the response ends") { isWhole() || !stream.isOpen }
            #expect(isWhole() != (isRevoked && isStreamed), "A partial response must not look complete.")
            #expect(String(decoding: stream.received, as: UTF8.self).contains("a secret") != isRevoked)
        }
    }

    @Test func cachedKeysWorkWhileClusterIsUnavailable() async throws {
        let (key, text) = AccessKey.make(name: "ada", scopes: [.readWorkflows], now: .now)
        try await withGateway(configure: { $0.isOpen = false }) { cluster, port in
            cluster.change { $0.keys = [key] }
            try await eventually("the key is loaded") {
                try await request(port, "/v1/workflows/x", key: text).status == 404
            }
            cluster.change { $0.callFailure = OrchestraError(.unavailable, "silo-1 at 10.0.0.7:7600 is gone") }
            let answer = try await request(port, "/v1/workflows/x", key: text)
            #expect(answer.status == 503)
            // Internal details belong only in the log.
            #expect(!answer.text.contains("10.0.0.7"))
        }
    }

    /// A proxied request can come from anywhere, even though the proxy connects from this machine.
    @Test func proxiedRequestsRequireAKey() async throws {
        for (isOpen, status) in [(false, 401), (true, 200)] {
            try await withGateway(configure: { $0.isOpenToProxies = isOpen }) { _, port in
                let connection = try await RawConnection(port: port)
                defer { connection.close() }
                let answer = try await connection.exchange(
                    "GET /v1/workflow-definitions HTTP/1.1\r\nHost: localhost\r\nX-Forwarded-For: 192.0.2.7\r\n\r\n")
                #expect(answer.status == status)
            }
        }
    }

    @Test func rejectedStreamDoesNotChangeStreamCount() async throws {
        var limits = GatewayLimits()
        limits.maximumStreams = 4
        try await withGateway(limits: limits) { _, port in
            var connections: [RawConnection] = []
            defer { connections.forEach { $0.close() } }
            var statuses: [Int] = []
            for _ in 0..<10 {
                let connection = try await RawConnection(port: port)
                connections.append(connection)
                connection.send(Array("GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n".utf8))
                try await eventually("a response arrives") { connection.received.count > 12 }
                statuses.append(Int(String(decoding: connection.received[9..<12], as: UTF8.self)) ?? 0)
            }
            #expect(statuses == [200, 200, 200] + Array(repeating: 503, count: 7))
        }
    }

    @Test func rateLimitsEachCaller() async throws {
        var limits = GatewayLimits()
        limits.requestsPerSecond = 5
        try await withGateway(limits: limits) { _, port in
            var statuses: [Int] = []
            for _ in 0..<12 { statuses.append(try await get(port, "/v1/workflow-definitions").status) }
            #expect(statuses.prefix(5).allSatisfy { $0 == 200 } && statuses.contains(429))
            // Health checks are not rate limited.
            #expect(try await get(port, "/health/live").status == 200)
        }
    }

    @Test func keysWithSameNameHaveSeparateRateLimits() async throws {
        let keys = ["acme", "other"].map { tenant in
            AccessKey.make(name: "shop", scopes: [.readWorkflows], tenant: Tenant(tenant)!, now: .now)
        }
        var limits = GatewayLimits()
        limits.requestsPerSecond = 2
        try await withGateway(limits: limits, configure: { $0.isOpen = false }) { cluster, port in
            cluster.change { $0.keys = keys.map(\.key) }
            try await eventually("the first key is rate limited") {
                try await request(port, "/v1/workflows/x", key: keys[0].text).status == 429
            }
            let other = try await request(port, "/v1/workflows/x", key: keys[1].text)
            #expect(other.status == 404)
        }
    }

    @Test func oneAddressCannotUseAllCapacity() {
        let places = ConcurrencyLimiter(maximumCount: 8)
        let taken = (0..<10).filter { _ in places.acquire(for: "10.0.0.1") }.count
        #expect(taken == 6)
        #expect(places.acquire(for: "10.0.0.2") && places.acquire(for: "10.0.0.3") && !places.acquire(for: "10.0.0.4"))
        places.release(for: "10.0.0.1")
        #expect(places.acquire(for: "10.0.0.4"))
    }

    /// Runs a gateway that serves HTTPS.
    ///
    /// - Parameters:
    ///   - first: Writes the gateway's initial certificate.
    ///   - body: Receives the port, the client's TLS context, and a function that installs a valid certificate.
    private func withHTTPS(
        first: (URL) throws -> Certificates.Files = Certificates.cluster,
        _ body: (_ port: Int, _ client: TLSContext, _ renew: () throws -> Void) async throws -> Void
    ) async throws {
        let temporary = try TemporaryDirectory()
        defer { withExtendedLifetime(temporary) {} }
        let folder = temporary.url
        let shown = try first(folder)
        let valid = try Certificates.cluster(in: folder)
        let client = try TLSContext(
            .client, certificate: valid.certificate, key: valid.key, trustRoots: valid.trustRoots)
        let server = try RenewedContexts(interval: .milliseconds(5)) { () throws(TLSError) in
            try TLSContext(publicCertificate: shown.certificate, key: shown.key)
        } failed: { _ in
        }
        try await withGateway(configure: { $0.tls = server }) { _, port in
            try await body(port, client) {
                // Both certificates use the same private key.
                try Data(contentsOf: URL(filePath: valid.certificate)).write(to: URL(filePath: shown.certificate))
            }
        }
    }

    @Test func servesRenewedCertificateWithoutRestart() async throws {
        try await withHTTPS(first: Certificates.expired) { port, client, renew in
            let refused = try await RawConnection(port: port, tls: client)
            try await eventually("the client rejects the certificate") { !refused.isOpen }
            try renew()
            try await eventually("the gateway presents the new certificate") {
                let connection = try await RawConnection(port: port, tls: client)
                defer { connection.close() }
                connection.send(Array("GET /health/live HTTP/1.1\r\nHost: localhost\r\n\r\n".utf8))
                try await eventually("a response or a disconnect") {
                    !connection.isOpen || Answer(connection.received) != nil
                }
                return Answer(connection.received)?.status == 200
            }
        }
    }

    @Test func servesHTTPS() async throws {
        try await withHTTPS { port, client, _ in
            let connection = try await RawConnection(port: port, tls: client)
            for path in ["/v1/workflow-definitions", "/health/live"] {
                let answer = try await connection.exchange("GET \(path) HTTP/1.1\r\nHost: localhost\r\n\r\n")
                #expect(answer.status == 200)
            }
            let last = try await connection.exchange(
                "POST /v1/workflows HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
                    + "Content-Length: 99999999\r\n\r\n")
            #expect(last.status == 413)
            try await eventually("the connection closes") { !connection.isOpen }
            // Some clients close their output and then wait for the response.
            let brief = try await RawConnection(port: port, tls: client)
            _ = try await brief.exchange("GET /health/live HTTP/1.1\r\nHost: localhost\r\n\r\n")
            brief.forget()
            brief.send(Array("GET /health/live HTTP/1.1\r\nHost: localhost\r\n\r\n".utf8))
            brief.endOutput()
            #expect(try await brief.answer().status == 200)
            try await eventually("the connection closes") { !brief.isOpen }
            // A plaintext request gets no response and does not affect other connections.
            let plain = try await RawConnection(port: port)
            plain.send(Array("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".utf8))
            try await eventually("the connection closes") { !plain.isOpen }
            let another = try await RawConnection(port: port, tls: client)
            #expect(try await another.exchange("GET /health/live HTTP/1.1\r\nHost: localhost\r\n\r\n").status == 200)
        }
    }
}
