import Crypto
import Foundation
import OrchestraCore

/// The URL and the signing secrets of a subscription's webhook.
package struct Webhook: Codable, Sendable {
    private static let maximumRetiredSecrets = 4

    private struct RetiredSecret: Codable, Sendable {
        var secret: String
        var expiresAt: Timestamp
    }

    let url: String
    package private(set) var secret = WebhookSignature.makeSecret()
    private var retired: [RetiredSecret] = []

    init(url: String) { self.url = url }

    /// The webhook without its secrets, and with only the scheme, the host and the port of its URL.
    var redacted: Webhook {
        let origin = url.prefixMatch(of: /https?:\/\/[^\/?]+/)?.output ?? ""
        var redacted = Webhook(url: "\(origin)/…")
        redacted.secret = ""
        return redacted
    }

    /// Replaces the secret. All earlier secrets expire after `overlap` at the latest.
    mutating func rotate(to new: String, overlap: Duration, now: Timestamp) {
        let earlier = [RetiredSecret(secret: secret, expiresAt: now + overlap)] + retired
        retired = earlier.prefix(Webhook.maximumRetiredSecrets)
            .map { RetiredSecret(secret: $0.secret, expiresAt: min($0.expiresAt, now + overlap)) }
            .filter { $0.expiresAt > now }
        secret = new
    }

    func secrets(at now: Timestamp) -> [String] { [secret] + retired.filter { $0.expiresAt > now }.map(\.secret) }
}

/// The symmetric signatures of the Standard Webhooks specification, version 1.0.0.
package enum WebhookSignature {
    private static let secretPrefix = "whsec_"

    static func makeSecret() -> String {
        secretPrefix + Data((0..<32).map { _ in UInt8.random(in: 0...255) }).base64EncodedString()
    }

    /// Returns one element of the `webhook-signature` header, or `nil` if the secret is empty or not base64.
    ///
    /// - Parameter timestamp: The value of the `webhook-timestamp` header.
    package static func sign(_ body: [UInt8], id: String, timestamp: String, secret: String) -> String? {
        guard let key = Data(base64Encoded: String(secret.trimmingPrefix(secretPrefix))), !key.isEmpty else {
            return nil
        }
        let code = HMAC<SHA256>.authenticationCode(
            for: Array("\(id).\(timestamp).".utf8) + body, using: SymmetricKey(data: key))
        return "v1," + Data(code).base64EncodedString()
    }
}
