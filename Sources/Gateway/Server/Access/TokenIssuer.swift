import HTTPTypes
package import Logging
import OrchestraCore
import OrchestraTransport
import Synchronization

/// An external identity provider that signs JSON Web Tokens for this gateway.
package final class TokenIssuer: Sendable {
    private struct State: Sendable {
        var keys: JWKS?
        var triedAt: ContinuousClock.Instant?
        /// The key fetch in progress. All requests that need new keys share it.
        var loading: Promise<Void>?
    }

    /// The tolerated clock skew.
    private static let leeway = Duration.seconds(30)
    /// Claims are stored with every workflow and sent with every task. The limit is in bytes.
    private static let maximumClaimsSize = 16 << 10
    private static let refreshInterval = Duration.seconds(600)
    /// The minimum time between key fetches that are caused by tokens with an unknown key.
    private static let minimumInterval = Duration.seconds(10)

    /// The owner of the threads and the queue for the senders of tokens that have not been verified.
    /// No real tenant can have this name.
    private static let unknownSenders = Tenant(stored: "(unverified)")

    private let name: String
    private let audience: String
    private let load: @Sendable () async throws -> [UInt8]
    private let logger: Logger
    private let failures = LogLimiter()
    private let state = Mutex(State())
    /// Anyone can send a token, so each address has one examined at a time, and the addresses take turns.
    private let verifications = TenantQueues(concurrency: 2)

    /// Creates a verifier for one issuer's tokens.
    ///
    /// - Parameters:
    ///   - name: The required value of the `iss` claim.
    ///   - audience: The value that the `aud` claim must equal or contain.
    ///   - logger: The logger for failed key fetches.
    ///   - load: Fetches the issuer's JSON Web Key Set.
    package init(
        _ name: String, audience: String, logger: Logger, load: @escaping @Sendable () async throws -> [UInt8]
    ) {
        self.name = name
        self.audience = audience
        self.logger = logger
        self.load = load
    }

    /// Verifies a token and returns its principal.
    ///
    /// - Parameters:
    ///   - peer: The address of the sender.
    ///   - now: The time at which the token must be valid. The default is the end of its verification.
    /// - Throws: ``Problem`` 401 for an invalid token, and 503 until the issuer's keys are loaded.
    func principal(_ text: String, from peer: String, now: Timestamp? = nil) async throws(Problem) -> Principal {
        if let claims = state.withLock({ $0.keys })?.knownClaims(of: text) {
            return try principal(claims, now: now ?? .now)
        }
        guard let token = await inTurn(of: peer, { UnverifiedJWT(text) }) else {
            throw Access.unauthorized("The token is malformed.")
        }
        guard let claims = await verify(token, from: peer) else {
            guard state.withLock({ $0.keys != nil }) else {
                throw Problem(
                    .serviceUnavailable, code: "unavailable",
                    detail: "This gateway has not loaded the token issuer's keys yet.",
                    nextStep: "Retry in a few seconds.", retryAfter: 5)
            }
            throw Access.unauthorized("The token's signature does not match any of the issuer's keys.")
        }
        return try principal(claims, now: now ?? .now)
    }

    private func verify(_ token: UnverifiedJWT, from peer: String) async -> [String: JSONValue]? {
        if state.withLock({ $0.keys })?.hasKey(for: token) != true { await refresh(after: TokenIssuer.minimumInterval) }
        return await inTurn(of: peer) { await state.withLock { $0.keys }?.verify(token) }
    }

    /// Runs work on an unverified token when it is its sender's turn, on threads that no known caller waits for.
    ///
    /// - Returns: The result of the work, or `nil` if the request was cancelled while it waited.
    private func inTurn<Value: Sendable>(of peer: String, _ work: @Sendable () async -> Value?) async -> Value? {
        // The only error is the cancellation.
        try? await verifications.run(for: TokenIssuer.unknownSenders, user: peer) {
            await TokenIssuer.unknownSenders.withOwnThreads { await work() }
        }
    }

    private func principal(_ claims: [String: JSONValue], now: Timestamp) throws(Problem) -> Principal {
        func instant(_ name: String) -> Timestamp? {
            claims[name]?.doubleValue.map { Timestamp(millisecondsSinceEpoch: Int64(min(max($0, 0), 1e12) * 1_000)) }
        }
        guard claims["iss"]?.stringValue == name else { throw Access.unauthorized("The token has the wrong issuer.") }
        let audiences = claims["aud"]?.arrayValue?.compactMap(\.stringValue) ?? [claims["aud"]?.stringValue ?? ""]
        guard audiences.contains(audience) else { throw Access.unauthorized("The token has the wrong audience.") }
        guard let end = instant("exp")?.advanced(by: TokenIssuer.leeway), end > now else {
            throw Access.unauthorized("The token has expired.")
        }
        if claims["nbf"] ?? .null != .null {
            guard let begin = instant("nbf") else {
                throw Access.unauthorized("The token's nbf claim is not a number.")
            }
            guard begin <= now.advanced(by: TokenIssuer.leeway) else {
                throw Access.unauthorized("The token is not valid yet.")
            }
        }
        guard let subject = claims["sub"]?.stringValue, !subject.isEmpty else {
            throw Access.unauthorized("The token has no subject.")
        }
        let scopes = claims["scope"]?.stringValue?.split(separator: " ").map(String.init) ?? claims.texts("scope")
        var tenant = Tenant.none
        if let name = claims["tenant"], name != .null {
            guard let named = name.stringValue.flatMap(Tenant.init) else {
                throw Access.unauthorized("The token's tenant must be 1 to 40 lowercase letters, digits or hyphens.")
            }
            tenant = named
        }
        guard JSONValue.object(claims).jsonBytes.count <= TokenIssuer.maximumClaimsSize else {
            throw Access.unauthorized("The token's claims are larger than \(TokenIssuer.maximumClaimsSize) bytes.")
        }
        // Another spelling of a group's name would be equal to it, although the issuer has a separate group for it.
        let groups = Set(claims.texts("groups").filter(\.isComposed))
        return Principal(
            .token, user: subject, tenant: tenant, groups: groups,
            scopes: Set(scopes.compactMap(AccessScope.init)), claims: claims, expiresAt: end)
    }

    /// Refreshes the issuer's keys periodically until the task is cancelled.
    func follow() async throws {
        while true {
            await refresh(after: .zero)
            let isKnown = state.withLock { $0.keys != nil }
            try await Task.sleep(for: isKnown ? TokenIssuer.refreshInterval : .seconds(2))
        }
    }

    private func refresh(after interval: Duration) async {
        let loading = state.withLock { state -> Promise<Void>? in
            if let loading = state.loading { return loading }
            if let last = state.triedAt, .now - last < interval { return nil }
            state.triedAt = .now
            let loading = Promise<Void>()
            state.loading = loading
            // The fetch has its own task, because the first caller may be cancelled while others still wait.
            Task {
                await reload()
                loading.finish(.success(()))
            }
            return loading
        }
        // The only error is the cancellation, after which nothing uses the keys.
        try? await loading?.value()
    }

    /// Fetches the issuer's keys, and keeps the cached keys if the fetch fails.
    private func reload() async {
        defer { state.withLock { $0.loading = nil } }
        do {
            let keys = try await JWKS(json: load())
            // Any sender can cause a reload, so the verified tokens must be kept unless the keys have changed.
            state.withLock { if $0.keys?.published != keys.published { $0.keys = keys } }
        } catch {
            guard let suppressed = failures.admit("keys", now: .now) else { return }
            logger.warning(
                "Cannot fetch the token issuer's keys",
                metadata: ["issuer": "\(name)", "error": "\(error)", "suppressed": "\(suppressed)"])
        }
    }
}

extension [String: JSONValue] {
    fileprivate func texts(_ name: String) -> [String] { self[name]?.arrayValue?.compactMap(\.stringValue) ?? [] }
}
