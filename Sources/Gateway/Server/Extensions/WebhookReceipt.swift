import OrchestraCore
import OrchestraGrains

/// The grain that deduplicates one delivery of an incoming webhook.
struct WebhookReceipt: BuiltInGrain, Codable {
    static let type: GrainType = "webhook-receipt"
    static let access = AccessPolicy<Self>.closed
    fileprivate static let handlerTimeout = Duration.seconds(30)
    private static let retention = Duration.days(7)

    /// The response that repeats of the delivery receive.
    struct StoredResponse: Codable, Sendable {
        /// A larger body is not stored, so repeats get an empty one.
        private static let maximumSize = 16 << 10

        var status: Int
        var contentType: String
        var body: [UInt8]

        init(_ response: GatewayResponse) {
            status = response.status
            contentType = response.contentType
            body = response.body.count <= StoredResponse.maximumSize ? response.body : []
        }
    }

    private var response: StoredResponse?
    /// The time until which a gateway may be running the handler.
    private var reservedUntil: Timestamp?

    struct Reserve: GrainCommand {
        enum Reply: Codable, Sendable {
            case granted
            case inProgress
            case handled(StoredResponse)
        }
    }

    /// Records the response, or frees the delivery for a retry if there is none.
    struct Finish: GrainCommand {
        typealias Reply = NoReply
        var response: StoredResponse?
    }

    static let handlers = Handlers<Self> {
        Command(Reserve.self) { receipt, _, turn in
            if let response = receipt.response { return .handled(response) }
            if let end = receipt.reservedUntil, turn.now < end { return .inProgress }
            receipt.reservedUntil = turn.now + handlerTimeout + .seconds(5)
            try turn.schedule("expire", at: turn.now + retention)
            return .granted
        }
        Command(Finish.self) { receipt, finish, _ in
            receipt.response = receipt.response ?? finish.response
            receipt.reservedUntil = nil
            return NoReply()
        }
        Reminder("expire") { _, turn in turn.deleteState() }
    }
}

extension GrainReference<WebhookReceipt> {
    /// Runs a handler unless the delivery has been handled or is being handled.
    func handleOnce(_ handler: @escaping @Sendable () async throws -> GatewayResponse) async throws -> GatewayResponse {
        switch try await send(WebhookReceipt.Reserve()) {
        case .handled(let stored):
            var response = GatewayResponse(status: stored.status, contentType: stored.contentType, body: stored.body)
            response.headers["Idempotency-Replayed"] = "true"
            return response
        case .inProgress:
            var response = GatewayResponse(
                status: 503, body: Array("This delivery is being handled. Retry later.\n".utf8))
            response.headers["Retry-After"] = "5"
            return response
        case .granted:
            do {
                let response = try await runInTime(handler)
                let isHandled = (200..<300).contains(response.status)
                _ = try await send(WebhookReceipt.Finish(response: isHandled ? .init(response) : nil))
                return response
            } catch {
                // Release the reservation for the sender's retry. If this fails, the reservation expires.
                _ = try? await send(WebhookReceipt.Finish())
                throw error
            }
        }
    }

    private func runInTime(_ handler: @escaping @Sendable () async throws -> GatewayResponse) async throws
        -> GatewayResponse
    {
        // The handler must end before its reservation expires.
        if let response = try await withTimeout(WebhookReceipt.handlerTimeout, operation: handler) { return response }
        try Task.checkCancellation()
        throw OrchestraError(.deadlineExceeded, "The webhook's handler timed out.")
    }
}
