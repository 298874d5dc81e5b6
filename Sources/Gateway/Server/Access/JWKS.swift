import Crypto
import Foundation
import JWTKit
import OrchestraCore
import Synchronization

/// A JSON Web Token (RFC 7519) whose signature has not been verified yet.
struct UnverifiedJWT: Sendable {
    /// The maximum size of a token, in bytes.
    private static let maximumSize = 16 << 10

    fileprivate let text: String
    fileprivate let algorithm: String
    fileprivate let keyID: String?

    /// Parses the header. Returns `nil` for a malformed token, and for one that requires an extension (`crit`).
    ///
    /// JWTKit's own header parser is not used, because it traps on a number such as `1e100`.
    init?(_ text: String) {
        guard text.utf8.count <= UnverifiedJWT.maximumSize else { return nil }
        let parts = text.split(separator: ".", omittingEmptySubsequences: false)
        // The decoder also accepts other spellings of a signature, with which one token could fill the cache.
        guard parts.count == 3, !parts[2].contains(where: "=+/".contains) else { return nil }
        let padding = String(repeating: "=", count: (4 - parts[0].utf8.count % 4) % 4)
        let base64 = String(parts[0]).replacing("-", with: "+").replacing("_", with: "/") + padding
        guard let data = Data(base64Encoded: base64), let header = try? JSONValue(parsing: Array(data)),
            let algorithm = header["alg"]?.stringValue, header["crit"] == nil
        else { return nil }
        self.text = text
        self.algorithm = algorithm
        keyID = header["kid"]?.stringValue
    }
}

/// The claims of the tokens whose signatures a key set has verified.
///
/// A key verifies one signature at a time, for all tenants. Without this cache, each request of a busy caller would be
/// ahead of the next request of every other caller. A changed key set starts with an empty cache, so a key that the
/// issuer has withdrawn leaves no valid tokens behind.
private final class VerifiedTokens: Sendable {
    /// The total size of the tokens at which the cache is emptied, in bytes.
    private static let capacity = 4 << 20

    private struct State {
        /// The keys are digests, so that the time of a lookup reveals nothing about a valid token.
        var claims: [SHA256.Digest: [String: JSONValue]] = [:]
        var size = 0
    }

    private let state = Mutex(State())

    func claims(of token: String) -> [String: JSONValue]? {
        let digest = SHA256.hash(data: Data(token.utf8))
        return state.withLock { $0.claims[digest] }
    }

    func add(_ token: String, claims: [String: JSONValue]) {
        let digest = SHA256.hash(data: Data(token.utf8))
        state.withLock { state in
            if state.size >= VerifiedTokens.capacity { state = State() }
            if state.claims.updateValue(claims, forKey: digest) == nil { state.size += token.utf8.count }
        }
    }
}

/// The public keys that a token issuer publishes as a JSON Web Key Set (RFC 7517).
struct JWKS: Sendable {
    /// The supported signature algorithms, with their names from RFC 7518 and RFC 8037.
    enum Algorithm: String, Sendable {
        case rs256 = "RS256"
        case es256 = "ES256"
        case eddsa = "EdDSA"
    }

    /// One key. Each has its own collection, so that the key chooses the algorithm and a token never does.
    private struct Key {
        var id: String?
        var algorithm: Algorithm
        var verifier: JWTKeyCollection
    }

    /// The claims of a token. ``TokenIssuer`` validates them.
    private struct Claims: JWTPayload {
        var values: [String: JSONValue]

        init(from decoder: any Decoder) throws { values = try [String: JSONValue](from: decoder) }
        func encode(to encoder: any Encoder) throws { try values.encode(to: encoder) }
        func verify(using _: some JWTAlgorithm) {}
    }

    /// The keys as the issuer has published them.
    let published: Set<JSONValue>
    private var keys: [Key] = []
    private let verified = VerifiedTokens()

    /// Parses a key set, and skips keys that are invalid, unsupported or not meant for signatures.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the set has no usable key.
    init(json: [UInt8]) async throws(OrchestraError) {
        let all = (try? JSONValue(parsing: json))?["keys"]?.arrayValue ?? []
        published = Set(all)
        for member in all where member["use"]?.stringValue ?? "sig" == "sig" {
            if let key = try? await JWKS.key(member) { keys.append(key) }
        }
        guard !keys.isEmpty else {
            throw OrchestraError(
                .badConfiguration, "None of the \(all.count) keys in the key set is usable.",
                nextStep: "Publish a JSON Web Key Set with RSA, P-256 or Ed25519 keys.")
        }
    }

    /// Returns whether the set has the key that a token names.
    func hasKey(for token: UnverifiedJWT) -> Bool { keys.contains { token.keyID == nil || $0.id == token.keyID } }

    /// Returns the claims of a token that this key set has already verified.
    func knownClaims(of token: String) -> [String: JSONValue]? { verified.claims(of: token) }

    /// Returns the token's claims if its signature is valid. A token that names no key is checked against every key.
    func verify(_ token: UnverifiedJWT) async -> [String: JSONValue]? {
        // The same token may have been verified while this one waited for its turn.
        if let claims = knownClaims(of: token.text) { return claims }
        for key in keys where key.algorithm.rawValue == token.algorithm && (token.keyID == nil || key.id == token.keyID)
        {
            // If the signature does not match this key, it may match the next one.
            guard let claims = try? await key.verifier.verify(token.text, as: Claims.self) else { continue }
            verified.add(token.text, claims: claims.values)
            return claims.values
        }
        return nil
    }

    private static func key(_ json: JSONValue) async throws -> Key? {
        func text(_ name: String) -> String { json[name]?.stringValue ?? "" }
        let id = json["kid"]?.stringValue
        let verifier = JWTKeyCollection()
        switch (text("kty"), text("crv")) {
        case ("RSA", _):
            // JWTKit rejects keys that are shorter than 2,048 bits.
            let key = try Insecure.RSA.PublicKey(modulus: text("n"), exponent: text("e"))
            return Key(id: id, algorithm: .rs256, verifier: await verifier.add(rsa: key, digestAlgorithm: .sha256))
        case ("EC", "P-256"):
            let key = try ES256PublicKey(parameters: (text("x"), text("y")))
            return Key(id: id, algorithm: .es256, verifier: await verifier.add(ecdsa: key))
        case ("OKP", "Ed25519"):
            let key = try EdDSA.PublicKey(x: text("x"), curve: .ed25519)
            return Key(id: id, algorithm: .eddsa, verifier: await verifier.add(eddsa: key))
        default: return nil
        }
    }
}
