import OrchestraCore
import OrchestraTestSupport
import Synchronization
import Testing

@testable import OrchestraGateway

/// Checks that the cache of verified tokens accepts nothing that a new verification would refuse.
@Suite struct VerifiedTokensTests {
    private let key = SigningKey(.eddsa, id: "first")
    private let now = Timestamp.now

    private func token(for user: String, by key: SigningKey) -> String {
        let expiry = Int(now.millisecondsSinceEpoch / 1_000) + 600
        return key.token(
            ["iss": "tests", "aud": "orchestra", "sub": .string(user), "exp": .integer(expiry)], header: [:])
    }

    @Test func aKnownTokenStillExpiresAndItsSignatureCoversNoOtherClaims() async throws {
        let keySet: JSONValue = ["keys": [key.json]]
        let issuer = TokenIssuer("tests", audience: "orchestra", logger: quiet) { keySet.jsonBytes }
        let ada = token(for: "ada", by: key)
        for _ in 0..<2 { #expect(try await issuer.principal(ada, from: "peer", now: now).caller.user == "ada") }

        await #expect(throws: Problem.self) {
            try await issuer.principal(ada, from: "peer", now: now + .seconds(3_600))
        }
        await #expect(throws: Problem.self) { try await issuer.principal(ada + "==", from: "peer", now: now) }
        let parts = token(for: "root", by: key).split(separator: ".").prefix(2) + ada.split(separator: ".").suffix(1)
        await #expect(throws: Problem.self) {
            try await issuer.principal(parts.joined(separator: "."), from: "peer", now: now)
        }
    }

    @Test func aKnownTokenIsRefusedAfterItsKeyIsWithdrawn() async throws {
        let text = token(for: "ada", by: key)
        let published = Mutex<JSONValue>(["keys": [key.json]])
        let issuer = TokenIssuer("tests", audience: "orchestra", logger: quiet) { published.withLock { $0.jsonBytes } }
        _ = try await issuer.principal(text, from: "peer")

        published.withLock { $0 = ["keys": [SigningKey(.eddsa, id: "first").json]] }
        async let _ = issuer.follow()
        try await eventually("the token is refused") {
            do {
                _ = try await issuer.principal(text, from: "peer")
                return false
            } catch {
                return true
            }
        }
    }
}
