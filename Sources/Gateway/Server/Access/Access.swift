import HTTPTypes
import Logging
import OrchestraCore
import OrchestraGrains
import Synchronization

/// Authenticates and authorizes the requests that arrive at a port.
///
/// A gateway watches the grain that stores the cluster's API keys, so a new or revoked key takes effect immediately on
/// all gateways. While the silos are unreachable, the gateway uses the last keys that it loaded.
package final class Access: Sendable {
    private enum Keys {
        case unknown
        case known([String: AccessKey])
    }

    /// Whether requests without credentials are accepted.
    let isOpen: Bool
    /// Whether proxied requests without credentials are also accepted. A proxied request can come from anywhere.
    private let isOpenToProxies: Bool
    /// The external token issuer, or `nil` if only API keys are accepted.
    let issuer: TokenIssuer?
    private let rate: RateLimit?
    private let keys = Mutex(Keys.unknown)

    /// The policy for ports that do not require credentials.
    static let unrestricted = Access(isOpen: true)

    /// Creates an access policy.
    ///
    /// - Parameters:
    ///   - isOpen: Whether requests without credentials are accepted. An invalid API key is always rejected.
    ///   - isOpenToProxies: Whether proxied requests without credentials are also accepted. The default is `false`.
    ///   - issuer: The issuer whose tokens are accepted in addition to API keys. The default is none.
    ///   - rate: The rate limit for each caller. The default is no limit.
    init(isOpen: Bool, isOpenToProxies: Bool = false, issuer: TokenIssuer? = nil, rate: RateLimit? = nil) {
        self.isOpen = isOpen
        self.isOpenToProxies = isOpenToProxies
        self.issuer = issuer
        self.rate = rate
    }

    /// The reason why a gateway that requires credentials cannot check keys yet, or `nil` if it can.
    var readinessProblem: String? {
        guard !isOpen, case .unknown = keys.withLock({ $0 }) else { return nil }
        return "the cluster's API keys have not been loaded yet"
    }

    /// Identifies the sender of a request.
    ///
    /// - Parameter peer: The address of the sender.
    /// - Throws: ``Problem`` 401 for missing or invalid credentials, and 503 while the keys are not known.
    func authenticate(_ headers: HTTPFields, from peer: String) async throws(Problem) -> Principal {
        guard let principal = try await principal(headers, from: peer) else {
            throw Access.unauthorized("This gateway requires an API key.", challenge: "Bearer realm=\"orchestra\"")
        }
        return principal
    }

    /// Checks that a principal has one of some scopes.
    ///
    /// - Throws: ``Problem`` 403, which names the first scope.
    func check(_ principal: Principal, hasAnyOf scopes: [AccessScope]) throws(Problem) {
        guard !principal.scopes.isDisjoint(with: scopes) else {
            let scope = scopes[0]
            var problem = Problem(
                .forbidden, code: "forbidden",
                detail: "The key \"\(principal.caller.user ?? "")\" does not have the scope \(scope.rawValue).",
                nextStep: "Use a key that was created with --scopes \(scope.rawValue).")
            problem.challenge = "Bearer realm=\"orchestra\", error=\"insufficient_scope\", scope=\"\(scope.rawValue)\""
            throw problem
        }
    }

    /// Counts a request against a caller's rate limit.
    ///
    /// - Throws: ``Problem`` 429 if the caller exceeds the limit.
    func checkRate(of principal: String) throws(Problem) {
        guard let rate, !rate.admits(principal) else { return }
        throw Problem(
            .tooManyRequests, code: "overloaded", detail: "The request exceeds this gateway's per-caller rate limit.",
            nextStep: "Send fewer requests per second.", retryAfter: 1)
    }

    /// Returns the sender of a request, or `nil` if required credentials are missing.
    private func principal(_ headers: HTTPFields, from peer: String) async throws(Problem) -> Principal? {
        // Browsers cannot add headers to a WebSocket request, so they send the credential as a subprotocol.
        let credentials =
            headers[values: .authorization]
            + headers.subprotocols.filter { $0.hasPrefix("bearer.") }.map { "Bearer \($0.dropFirst(7))" }
        let allowsAnonymous = isOpen && (isOpenToProxies || !headers.isProxied)
        guard let first = credentials.first else { return allowsAnonymous ? .anonymous : nil }
        let parts = first.utf8.split(separator: UInt8(ascii: " "), maxSplits: 2).map { Substring($0) }
        guard credentials.count == 1, parts.count == 2, parts[0].lowercased() == "bearer" else {
            throw Access.unauthorized("The request must have one Authorization header of the form `Bearer KEY`.")
        }
        let text = String(parts[1])
        if !text.hasPrefix(AccessKey.prefix) {
            if let issuer { return try await issuer.principal(text, from: peer) }
            // OpenAI clients always send a key, even if it is only a placeholder.
            if allowsAnonymous { return .anonymous }
        }
        guard case .known(let keys) = keys.withLock({ $0 }) else {
            throw Problem(
                .serviceUnavailable, code: "unavailable",
                detail: "This gateway has not loaded the cluster's API keys yet.",
                nextStep: "Retry in a second.", retryAfter: 1)
        }
        guard let id = AccessKey.id(in: text), let key = keys[id],
            Access.isEqual(key.digest, AccessKey.digest(of: text))
        else { throw Access.unauthorized("The API key is not valid for this cluster.") }
        if let end = key.expiresAt, end <= .now { throw Access.unauthorized("The key \"\(key.name)\" has expired.") }
        return Principal(
            .key, user: key.name, tenant: key.tenant, groups: key.groups.map(Set.init), scopes: Set(key.scopes),
            keyID: key.id, expiresAt: key.expiresAt)
    }

    /// Returns whether a principal's API key was revoked after the principal was authenticated.
    func hasRevoked(_ principal: Principal) -> Bool {
        guard let id = principal.caller.keyID, case .known(let keys) = keys.withLock({ $0 }) else { return false }
        // The cluster deletes an expired key only after all its responses have ended.
        return keys[id] == nil
    }

    static func unauthorized(
        _ detail: String, challenge: String = "Bearer realm=\"orchestra\", error=\"invalid_token\""
    ) -> Problem {
        var problem = Problem(
            .unauthorized, code: "unauthorized", detail: detail,
            nextStep: "Send the header `Authorization: Bearer KEY`. Ask the cluster's operator for a key.")
        problem.challenge = challenge
        return problem
    }

    /// Compares two digests or signatures in constant time, to prevent timing attacks.
    static func isEqual(_ left: String, _ right: String) -> Bool {
        left.utf8.count == right.utf8.count && zip(left.utf8, right.utf8).reduce(0) { $0 | ($1.0 ^ $1.1) } == 0
    }

    /// Keeps the cached API keys up to date until the task is cancelled.
    func follow(_ cluster: OrchestraClient, logger: Logger) async throws {
        let grain = try cluster.grain(AccessKeys.self, key: AccessKeys.key)
        var version: UInt64?
        while !Task.isCancelled {
            try await retry(Backoff(maximum: .seconds(1))) { () async throws -> Void in
                let (list, newVersion) = try await grain.query(
                    AccessKeys.List(), timeout: .seconds(30), newerThan: version)
                let known = Dictionary(list.map { ($0.id, $0) }, uniquingKeysWith: { first, _ in first })
                keys.withLock { $0 = .known(known) }
                if list.isEmpty, !isOpen, issuer == nil, version == nil {
                    logger.warning("No API keys exist yet. Create one with `keys create NAME --scopes SCOPES`")
                }
                version = newVersion
            } delay: { error, backoff in
                // The long poll times out if the keys do not change.
                let isUnchanged = (error as? OrchestraError)?.code == .deadlineExceeded && version != nil
                return isUnchanged ? Duration.zero : backoff.next()
            }
        }
    }
}

extension HTTPFields {
    /// The subprotocols that a WebSocket request offers.
    var subprotocols: [String] {
        self[values: .secWebSocketProtocol].flatMap { $0.split(separator: ",") }.map { String($0).trimmingWhiteSpace() }
    }

    /// Whether the request has a header that proxies add. Not every proxy adds one.
    fileprivate var isProxied: Bool {
        ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-real-ip", "via"].contains {
            self[HTTPField.Name($0)!] != nil
        }
    }
}
