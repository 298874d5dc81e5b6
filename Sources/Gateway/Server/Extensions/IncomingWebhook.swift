import Crypto
import HTTPTypes
import Hummingbird
import Logging
import NIOCore
public import OrchestraCore
import OrchestraGrains
import OrchestraSessions
import OrchestraWorkflows

/// A request from an external system that proves its origin with a signature.
public struct IncomingWebhook: Sendable {
    /// The request's body, exactly as it arrived.
    public let body: [UInt8]
    /// A key that is the same in every delivery of one event to this route. Use it for the work that the event starts.
    public fileprivate(set) var idempotencyKey = ""
    fileprivate let headers: HTTPFields

    /// Returns the value of a header, or `nil` if it is absent. The name is not case-sensitive.
    public func header(_ name: String) -> String? { HTTPField.Name(name).flatMap { headers[$0] } }

    /// Decodes the body as JSON.
    ///
    /// - Throws: `OrchestraError` with `invalidArgument` if the body does not match the type.
    public func decode<Value: Decodable>(_ type: Value.Type) throws(OrchestraError) -> Value {
        try MessageCoding.decode(type, from: body[...])
    }
}

/// A signature scheme for incoming webhooks.
public struct WebhookVerifier: Sendable {
    /// The maximum difference between a signed timestamp and the gateway's clock, in seconds.
    private static let tolerance: Int64 = 300

    fileprivate let verify: @Sendable (IncomingWebhook) throws -> String

    /// Creates a verifier for another scheme.
    ///
    /// - Parameter verify: Checks the signature and returns the id of the delivery. The signature must cover the id. If
    ///   the closure throws an error, the sender gets status 401 with the error's message.
    public init(_ verify: @escaping @Sendable (IncomingWebhook) throws -> String) { self.verify = verify }

    /// Returns a verifier for the symmetric signatures of the Standard Webhooks specification.
    ///
    /// It rejects a request whose timestamp is more than five minutes away from the gateway's clock.
    ///
    /// - Parameter secrets: The accepted secrets, in the form `whsec_BASE64`. List two during a rotation.
    public static func standardWebhooks(secrets: [String]) -> WebhookVerifier {
        WebhookVerifier { request in
            guard let id = request.header("webhook-id"), let timestamp = request.header("webhook-timestamp"),
                let signatures = request.header("webhook-signature")?.split(separator: " ").map(String.init)
            else { throw refusal("webhook-id, webhook-timestamp or webhook-signature is missing.") }
            try checkAge(timestamp)
            let expected = secrets.compactMap {
                WebhookSignature.sign(request.body, id: id, timestamp: timestamp, secret: $0)
            }
            try check(signatures, against: expected)
            return id
        }
    }

    /// Returns a verifier for GitHub's `X-Hub-Signature-256` header.
    ///
    /// GitHub signs neither a time nor the delivery's id, so two requests with the same body count as one delivery.
    ///
    /// - Parameter secrets: The accepted secrets. List two during a rotation.
    public static func gitHub(secrets: [String]) -> WebhookVerifier {
        WebhookVerifier { request in
            try check(
                [request.header("X-Hub-Signature-256") ?? ""],
                against: hmacs(of: request.body, secrets, prefix: "sha256="))
            return Hexadecimal.text(of: SHA256.hash(data: request.body))
        }
    }

    /// Returns a verifier for Slack's `X-Slack-Signature` header.
    ///
    /// It rejects a request whose timestamp is more than five minutes away from the gateway's clock. Two requests with
    /// the same body count as one delivery.
    ///
    /// - Parameter secrets: The accepted signing secrets. List two during a rotation.
    public static func slack(secrets: [String]) -> WebhookVerifier {
        WebhookVerifier { request in
            let timestamp = request.header("X-Slack-Request-Timestamp") ?? ""
            try checkAge(timestamp)
            let expected = hmacs(of: Array("v0:\(timestamp):".utf8) + request.body, secrets, prefix: "v0=")
            try check([request.header("X-Slack-Signature") ?? ""], against: expected)
            return Hexadecimal.text(of: SHA256.hash(data: request.body))
        }
    }

    /// Returns the HMAC-SHA256 for each secret. An empty secret is skipped, because anyone could sign with it.
    private static func hmacs(of message: [UInt8], _ secrets: [String], prefix: String) -> [String] {
        secrets.filter { !$0.isEmpty }.map { secret in
            let key = SymmetricKey(data: Array(secret.utf8))
            return prefix + Hexadecimal.text(of: Array(HMAC<SHA256>.authenticationCode(for: message, using: key)))
        }
    }

    private static func check(_ signatures: [String], against expected: [String]) throws {
        guard !expected.isEmpty else { throw refusal("The route has no valid signing secret.") }
        guard signatures.contains(where: { given in expected.contains { Access.isEqual(given, $0) } }) else {
            throw refusal("The signature does not match the request.")
        }
    }

    private static func checkAge(_ timestamp: String) throws {
        let now = Timestamp.now.millisecondsSinceEpoch / 1_000
        guard let seconds = Int64(timestamp), (now - tolerance...now + tolerance).contains(seconds) else {
            throw refusal("The timestamp is missing or more than five minutes away from the current time.")
        }
    }

    private static func refusal(_ message: String) -> OrchestraError { OrchestraError(.forbidden, message) }
}

extension GatewayRoute {
    /// Returns a `POST` route that receives webhooks. It verifies signatures and deduplicates deliveries.
    ///
    /// The route needs no API key. After the handler has returned a 2xx response, repeats of the delivery get that
    /// response for seven days on every gateway. A repeat that arrives while the handler runs gets status 503. If the
    /// handler fails or its gateway crashes, the next delivery runs it again, so pass
    /// ``IncomingWebhook/idempotencyKey`` to the work that it starts.
    ///
    /// The stored response has no custom headers, and its body is empty if it exceeded 16 KiB.
    ///
    /// - Parameters:
    ///   - path: The path, such as `/hooks/payments`.
    ///   - summary: The description in the OpenAPI document.
    ///   - verifier: The signature scheme and its secrets.
    ///   - handler: Handles a verified request of up to 1 MiB. It is cancelled after 30 seconds.
    public static func webhook(
        _ path: String, summary: String, verifiedBy verifier: WebhookVerifier,
        handler: @escaping @Sendable (IncomingWebhook) async throws -> GatewayResponse
    ) -> GatewayRoute {
        var endpoint = Endpoint(public: "", summary: summary)
        endpoint.requestBody = .json(API.UserData.self)
        endpoint.responseContents = [.binary]
        return GatewayRoute(.post, path: path, endpoint: endpoint) { request, context, gateway in
            try gateway.services.access.checkRate(of: context.limitedAddress)
            return try await gateway.services.bodies.receiveSigned(request, context: context) { body in
                var webhook = IncomingWebhook(body: Array(buffer: body), headers: request.headers)
                do {
                    webhook.idempotencyKey = shortDigest(of: path, try verifier.verify(webhook))
                } catch {
                    throw Problem(
                        .unauthorized, code: "unauthorized", detail: (error as? OrchestraError)?.message ?? "\(error)",
                        nextStep: "Check the signing secret and the sender's clock.")
                }
                return webhook
            } use: { webhook in
                let details: Logger.Metadata = [
                    "at": "\(path)", "from": "\(context.peer)", "delivery": "\(webhook.idempotencyKey)",
                ]
                gateway.logger.audit("webhook", by: .anonymous, workflow: nil, details)
                let receipt = try gateway.cluster.grain(WebhookReceipt.self, key: webhook.idempotencyKey)
                return try await receipt.handleOnce { try await handler(webhook) }.response
            }
        }
    }
}
