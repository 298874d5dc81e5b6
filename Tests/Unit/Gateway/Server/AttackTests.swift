import Crypto
import Foundation
import Logging
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTransport
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGateway
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Sends attacks to a gateway and checks the status of each response. `TransportTests` covers the port between nodes.
@Suite struct AttackTests {
    struct Attack: Sendable, CustomTestStringConvertible {
        var testDescription: String
        var method: String
        var path: String
        /// The header lines, without `Content-Length`.
        var headers: [String]
        var body: String
        var status: Int

        init(_ description: String, path: String = "/v1/workflow-definitions", headers: [String] = [], status: Int) {
            self.init(description, method: "GET", path: path, headers: headers, status: status)
        }

        init(
            _ description: String, method: String, path: String, headers: [String], body: String = "", status: Int
        ) {
            testDescription = description
            self.method = method
            self.path = path
            self.headers = headers
            self.body = body
            self.status = status
        }

        var request: String {
            let host = headers.contains { $0.lowercased().hasPrefix("host:") } ? [] : ["Host: localhost"]
            let length = body.isEmpty ? [] : ["Content-Length: \(body.utf8.count)"]
            return (["\(method) \(path) HTTP/1.1"] + host + headers + length).joined(separator: "\r\n") + "\r\n\r\n"
                + body
        }
    }

    // MARK: Fixtures

    private static let now = Timestamp.now
    private static let all = AccessKey.make(name: "root", scopes: AccessScope.allCases, now: now)
    private static let reader = AccessKey.make(name: "reader", scopes: [.readWorkflows], now: now)
    private static let acme = AccessKey.make(
        name: "acme", scopes: [.runWorkflows, .readWorkflows, .callGrains], tenant: Tenant("acme")!, now: now)
    private static let other = AccessKey.make(
        name: "other", scopes: [.runWorkflows, .readWorkflows], tenant: Tenant("other")!, now: now)
    private static let expired = AccessKey.make(
        name: "old", scopes: AccessScope.allCases, now: now, expiresAt: now.advanced(by: .seconds(-1)))
    private static let revoked = AccessKey.make(name: "gone", scopes: AccessScope.allCases, now: now)

    private static let issuers = [
        SigningKey(.rs256, id: "rsa"), SigningKey(.es256, id: "curve"), SigningKey(.eddsa, id: "edwards"),
    ]
    private static let keySet: JSONValue = ["keys": .array(issuers.map(\.json))]

    private static func claims(_ change: [String: JSONValue] = [:]) -> [String: JSONValue] {
        let seconds = Int(now.millisecondsSinceEpoch / 1_000)
        let usual: [String: JSONValue] = [
            "iss": "https://id.example.com", "aud": "orchestra", "sub": "ada", "exp": .integer(seconds + 600),
            "scope": "openid workflows:read",
        ]
        return usual.merging(change) { $1 }.filter { $0.value != .null }
    }

    private static func bearer(_ text: String) -> [String] { ["Authorization: Bearer \(text)"] }

    private static func token(
        _ change: [String: JSONValue] = [:], header: [String: JSONValue] = [:], by key: SigningKey = issuers[0]
    ) -> [String] { bearer(key.token(claims(change), header: header)) }

    /// Changes the second-to-last character. Unlike the last character of Base64 text, it never contains padding bits.
    private static func altered(_ text: String) -> String {
        var characters = Array(text)
        characters[characters.count - 2] = characters[characters.count - 2] == "a" ? "b" : "a"
        return String(characters)
    }

    private static func withPort(
        _ logger: Logger = quiet, limits: GatewayLimits = GatewayLimits(),
        _ body: (ScriptedCluster, Int) async throws -> Void
    )
        async throws
    {
        try await withGateway(
            limits: limits, logger: logger,
            configure: { configuration in
                configuration.isOpen = false
                configuration.issuer = TokenIssuer("https://id.example.com", audience: "orchestra", logger: quiet) {
                    keySet.jsonBytes
                }
                configuration.grains = ["counter": ["Add": .command]]
            }
        ) { cluster, port in
            cluster.change { $0.keys = [all, reader, acme, other, expired].map(\.key) }
            try await eventually("the keys are loaded") {
                try await send(Attack("", headers: bearer(all.text), status: 200), port).status != 503
            }
            try await body(cluster, port)
        }
    }

    private static func send(_ attack: Attack, _ port: Int) async throws -> Answer {
        let connection = try await RawConnection(port: port)
        defer { connection.close() }
        return try await connection.exchange(attack.request)
    }

    // MARK: Credentials

    private static let hmacWithPublicKey: String = {
        let header: JSONValue = ["alg": "HS256", "kid": "rsa"]
        let text = "\(header.jsonBytes.base64URL).\(JSONValue.object(claims()).jsonBytes.base64URL)"
        let code = Array(
            HMAC<SHA256>.authenticationCode(for: Array(text.utf8), using: SymmetricKey(data: issuers[0].json.jsonBytes))
        )
        return "\(text).\(code.base64URL)"
    }()

    static let credentials: [Attack] = [
        Attack("no key", status: 401),
        Attack("an empty header", headers: ["Authorization:"], status: 401),
        Attack("another scheme", headers: ["Authorization: Basic cm9vdDpyb290"], status: 401),
        Attack("a made-up key", headers: bearer("orc_1_2"), status: 401),
        Attack("an altered key", headers: bearer(altered(all.text)), status: 401),
        Attack(
            "the id of one key, the secret of another",
            headers: bearer("orc_\(all.key.id)_\(reader.text.split(separator: "_")[2])"), status: 401),
        Attack("the digest of a key", headers: bearer("orc_\(all.key.id)_\(all.key.digest)"), status: 401),
        Attack("an expired key", headers: bearer(expired.text), status: 401),
        Attack("a revoked key", headers: bearer(revoked.text), status: 401),
        Attack("two keys", headers: bearer(all.text) + bearer(all.text), status: 401),
        Attack("the key in the URL", path: "/v1/workflows?access_token=\(all.text)", status: 401),
        Attack("a valid key", headers: bearer(all.text), status: 200),
        Attack("an RS256 token", headers: token(), status: 200),
        Attack("an ES256 token", headers: token(by: issuers[1]), status: 200),
        Attack("an EdDSA token", headers: token(by: issuers[2]), status: 200),
        Attack("several audiences", headers: token(["aud": ["shop", "orchestra"]]), status: 200),
        Attack("no signature", headers: bearer(issuers[0].token(claims(), header: ["alg": "none"])), status: 401),
        Attack(
            "an empty signature",
            headers: bearer(
                issuers[0].token(claims(), header: ["alg": "none"]).split(separator: ".")[..<2].joined(separator: ".")
                    + "."),
            status: 401),
        Attack("the public key as a secret", headers: bearer(hmacWithPublicKey), status: 401),
        Attack("an algorithm mismatch", headers: token(header: ["alg": "ES256"]), status: 401),
        Attack("an unknown key", headers: token(by: SigningKey(.eddsa, id: "stranger")), status: 401),
        Attack("a foreign key with a known key id", headers: token(by: SigningKey(.rs256, id: "rsa")), status: 401),
        Attack("an altered token", headers: bearer(altered(issuers[0].token(claims()))), status: 401),
        Attack("another issuer", headers: token(["iss": "https://id.example.org"]), status: 401),
        Attack("another audience", headers: token(["aud": "shop"]), status: 401),
        Attack("no audience", headers: token(["aud": .null]), status: 401),
        Attack("an expired token", headers: token(["exp": 1_000_000_000]), status: 401),
        Attack("a token without an expiry", headers: token(["exp": .null]), status: 401),
        Attack(
            "a token that is not valid yet",
            headers: token(["nbf": .integer(Int(now.millisecondsSinceEpoch / 1_000) + 86_400)]), status: 401),
        Attack("a start time that is not a number", headers: token(["nbf": "tomorrow"]), status: 401),
        Attack("a token without a subject", headers: token(["sub": .null]), status: 401),
        Attack("a critical extension", headers: token(header: ["crit": ["b64"], "b64": false]), status: 401),
        Attack("a token with an invalid tenant name", headers: token(["tenant": "a~b"]), status: 401),
        Attack("a truncated token", headers: bearer("eyJhbGciOiJub25lIn0"), status: 401),
        Attack("a very long token", headers: bearer(String(repeating: "a", count: 15_000)), status: 401),
    ]

    // MARK: Authorization

    private static let json = ["Content-Type: application/json"]
    private static let start = #"{"workflow":"summarize","input":"x"}"#

    static let rights: [Attack] = [
        Attack(
            "starting with a read-only key", method: "POST", path: "/v1/workflows", headers: bearer(reader.text) + json,
            body: start,
            status: 403),
        Attack(
            "cancelling with a read-only key", method: "POST", path: "/v1/workflows/x/cancel",
            headers: bearer(reader.text), status: 403),
        Attack(
            "deleting with a read-only key", method: "DELETE", path: "/v1/workflows/x", headers: bearer(reader.text),
            status: 403),
        Attack(
            "deciding with a read-only key", method: "POST", path: "/v1/approvals/x%2F1",
            headers: bearer(reader.text) + json,
            body: #"{"decision":"approve"}"#, status: 403),
        Attack(
            "listing members with only workflows:read", path: "/v1/cluster/members", headers: bearer(reader.text),
            status: 403),
        Attack("the metrics without a key", path: "/metrics", status: 401),
        Attack(
            "draining with a read-only key", method: "POST", path: "/v1/cluster/members/silo-1/drain",
            headers: bearer(reader.text),
            status: 403),
        Attack("the API key grain", path: "/v1/grains/access-keys/all", headers: bearer(all.text), status: 404),
        Attack(
            "a workflow as a grain", method: "POST", path: "/v1/grains/workflow/x/Cancel",
            headers: bearer(all.text) + json, body: "{}",
            status: 404),
        Attack("the members with a tenant's key", path: "/v1/cluster/members", headers: bearer(acme.text), status: 403),
        Attack(
            "a tenant's token with a cluster scope", path: "/v1/cluster/members",
            headers: token(["tenant": "acme", "scope": "cluster:read"]), status: 403),
        Attack("the default tenant's workflow", path: "/v1/workflows/shared", headers: bearer(acme.text), status: 404),
        Attack("another tenant's workflow", path: "/v1/workflows/~acme~own", headers: bearer(other.text), status: 404),
        Attack(
            "another tenant's workflow by its short name", path: "/v1/workflows/own", headers: bearer(other.text),
            status: 404),
        Attack(
            "a tenant's workflow without a tenant", path: "/v1/workflows/~acme~own", headers: bearer(reader.text),
            status: 404),
        Attack(
            "cancelling another tenant's workflow", method: "POST", path: "/v1/workflows/~acme~own/cancel",
            headers: bearer(other.text),
            status: 404),
        Attack(
            "a tenant's workflow without a name", method: "POST", path: "/v1/workflows",
            headers: bearer(acme.text) + json,
            body: #"{"workflow": "summarize", "input": "x", "id": ""}"#, status: 400),
        Attack(
            "a tenant's workflow with the tenant's name alone", method: "POST", path: "/v1/workflows",
            headers: bearer(acme.text) + json,
            body: #"{"workflow": "summarize", "input": "x", "id": "~acme~"}"#, status: 400),
        Attack("the caller's workflow", path: "/v1/workflows/own", headers: bearer(acme.text), status: 200),
        Attack(
            "the caller's workflow by its full name", path: "/v1/workflows/~acme~own", headers: bearer(acme.text),
            status: 200),
        Attack(
            "a tenant's workflow with a cluster-wide key", path: "/v1/workflows/~acme~own", headers: bearer(all.text),
            status: 200),
    ]

    // MARK: Browser attacks and malformed requests

    static let requests: [Attack] = [
        Attack("DNS rebinding", headers: bearer(all.text) + ["Host: evil.example.com"], status: 421),
        Attack("DNS rebinding with a port", headers: bearer(all.text) + ["Host: evil.example.com:8080"], status: 421),
        Attack(
            "a localhost prefix", headers: bearer(all.text) + ["Host: localhost.example.com"], status: 421),
        Attack("a name without a dot", headers: bearer(all.text) + ["Host: printer"], status: 421),
        Attack("a private name", headers: bearer(all.text) + ["Host: evil.internal"], status: 421),
        Attack("a service's name", headers: bearer(all.text) + ["Host: evil.default.svc"], status: 421),
        Attack("another origin", headers: bearer(all.text) + ["Origin: https://evil.example.com"], status: 403),
        Attack("a null origin", headers: bearer(all.text) + ["Origin: null"], status: 403),
        Attack("an origin on another port", headers: bearer(all.text) + ["Origin: http://localhost:1"], status: 403),
        Attack(
            "a preflight from another origin", method: "OPTIONS", path: "/v1/workflows",
            headers: ["Origin: https://evil.example.com", "Access-Control-Request-Method: POST"], status: 403),
        Attack(
            "a form", method: "POST", path: "/v1/workflows", headers: bearer(all.text) + ["Content-Type: text/plain"],
            body: start, status: 415
        ),
        Attack(
            "a form with fields", method: "POST", path: "/v1/workflows",
            headers: bearer(all.text) + ["Content-Type: application/x-www-form-urlencoded"], body: "workflow=summarize",
            status: 415),
        Attack(
            "a body without a type", method: "POST", path: "/v1/workflows", headers: bearer(all.text), body: start,
            status: 415),
        Attack(
            "two lengths", method: "POST", path: "/v1/workflows",
            headers: bearer(all.text) + json + ["Content-Length: 3"], body: start,
            status: 400),
        Attack(
            "a chunked body with a length", method: "POST", path: "/v1/workflows",
            headers: bearer(all.text) + json + ["Transfer-Encoding: chunked"],
            body: start, status: 400),
        Attack(
            "a negative length", method: "POST", path: "/v1/workflows",
            headers: bearer(all.text) + json + ["Content-Length: -1"], status: 400),
        Attack(
            "a hexadecimal length", method: "POST", path: "/v1/workflows",
            headers: bearer(all.text) + json + ["Content-Length: 0x10"],
            status: 400),
        Attack("too many headers", headers: bearer(all.text) + (0..<200).map { "X-\($0): 1" }, status: 400),
        Attack(
            "a header that is too long", headers: bearer(all.text) + ["X: " + String(repeating: "a", count: 40_000)],
            status: 400),
        Attack("a space after a header name", headers: bearer(all.text) + ["X : 1"], status: 400),
        Attack("path traversal", path: "/v1/../etc/passwd", headers: bearer(all.text), status: 404),
        Attack("encoded path traversal", path: "/..%2f..%2fPackage.swift", headers: bearer(all.text), status: 404),
        Attack("a NUL in an id", path: "/v1/workflows/a%00b", headers: bearer(all.text), status: 400),
    ]

    @Test func requestsThatWaitForTheirTenantsThreadsAreLimited() async throws {
        var limits = GatewayLimits()
        // One user gets 18 of these, and one address 24.
        limits.maximumConnections = 32
        try await AttackTests.withPort(limits: limits) { _, port in
            let gate = DispatchGroup()
            gate.enter()
            defer { gate.leave() }
            for _ in 0...ProcessInfo.processInfo.activeProcessorCount {
                TenantExecutor(Tenant(owning: "~acme~")).execute { gate.wait() }
            }
            let attack = Attack("", headers: AttackTests.bearer(AttackTests.acme.text), status: 503)
            var connections: [RawConnection] = []
            for _ in 0..<19 {
                connections.append(try await RawConnection(port: port))
                connections.last?.send(Array(attack.request.utf8))
            }
            try await eventually("one request is refused") { [connections] in
                connections.contains { !$0.received.isEmpty }
            }
            for connection in connections { connection.close() }
            #expect(try await AttackTests.send(attack, port).status == 503)
            let other = Attack("", headers: AttackTests.bearer(AttackTests.other.text), status: 200)
            #expect(try await AttackTests.send(other, port).status == 200)
        }
    }

    @Test func rejectsAttacksAndServesValidRequests() async throws {
        let logs = CollectedLogs()
        try await AttackTests.withPort(logs.logger) { cluster, port in
            for id in ["shared", "~acme~own"] {
                _ = try await cluster.append(
                    WorkflowStartEvent(
                        workflowId: id, workflow: "summarize", input: "x", acceptedAt: .now, gateway: "g"))
            }
            for attack in AttackTests.credentials + AttackTests.rights + AttackTests.requests {
                let answer = try await AttackTests.send(attack, port)
                #expect(answer.status == attack.status, "\(attack.testDescription): \(answer.text)")
                if answer.status == 401 {
                    #expect(
                        answer.headers["www-authenticate"]?.hasPrefix("Bearer") == true, "\(attack.testDescription)")
                }
                // The attack does not affect other callers.
                let honest = try await AttackTests.send(
                    Attack("", headers: AttackTests.bearer(AttackTests.all.text), status: 200), port)
                #expect(honest.status == 200, "after \(attack.testDescription)")
            }
        }
        let secrets = [AttackTests.all, AttackTests.reader, AttackTests.acme, AttackTests.expired].map(\.text)
        #expect(!secrets.contains { logs.text.contains($0) })
        #expect(logs.text.contains("Rejected a request to definitions"))
    }
}
