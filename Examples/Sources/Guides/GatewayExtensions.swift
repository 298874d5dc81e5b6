// The code of docs/guides/gateway-extensions.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra
import OrchestraWebSocket

struct ShopAPI: GatewayExtension {
    static let name = "shop"
    let gateway: GatewayContext

    struct NewReport: Codable {
        var kind: String
    }

    var routes: [GatewayRoute] {
        [
            .post("/shop/reports", summary: "Starts a report.", scope: .runWorkflows) { (body: NewReport, request) in
                try await request.user.startWorkflow(
                    Report.name, input: ["kind": .string(body.kind)], idempotencyKey: request.header("Idempotency-Key"))
            },
            .get("/shop/reports/{id}", summary: "Returns a report's status.", scope: .runWorkflows) { request in
                try await request.user.status(ofWorkflow: request.parameter("id")).status.rawValue
            },
        ]
    }
}

struct ShopApp: OrchestraApplication {
    static let application = Application(workflows: [Report.self])
        .addingGatewayExtensions([ShopAPI.self])
}

struct PaymentHooks: GatewayExtension {
    static let name = "payments"
    let gateway: GatewayContext

    var routes: [GatewayRoute] {
        guard let secret = gateway.settings["webhook.secret"] else { return [] }
        let verifier = WebhookVerifier.standardWebhooks(secrets: [secret])
        return [
            .webhook("/payments/events", summary: "Starts a shipment.", verifiedBy: verifier) { webhook in
                let input: JSONValue = ["order": try webhook.decode(JSONValue.self)]
                let user = try await gateway.user(account: "provider")
                try await user.startWorkflow(Shipment.name, input: input, idempotencyKey: webhook.idempotencyKey)
                return GatewayResponse(status: 202)
            }
        ]
    }
}

struct OrderFeed: GatewayExtension {
    static let name = "orders"
    let gateway: GatewayContext

    func run() async throws {
        try await gateway.runExclusively { leadership in
            let socket = try await WebSocket.connect(to: "wss://events.example.com/orders")
            while leadership.isCurrent, case .text(let event) = try await socket.receive() {
                try await retryingOutages { try await handle(event) }
            }
            throw OrchestraError(.unavailable, "The event stream has ended.")
        }
    }

    private func handle(_ event: String) async throws {}
}

struct ChatEvent: Codable, Sendable {
    var id: String
    var sender: String
    var text: String
}

struct SlackChannel: GatewayExtension {
    static let name = "slack"
    let gateway: GatewayContext

    func identify() async throws {
        let user = try await gateway.user(account: "U42", tenant: "acme", scopes: [.runWorkflows], groups: ["lead"])
        _ = user
    }

    func link(code: String, eventID: String) async throws {
        try await gateway.link(account: "U42", code: code, requestID: eventID)
    }

    func answer(_ event: ChatEvent, in conversationID: String, runID: String) async throws -> String {
        try await retryingOutages {
            let user = try await gateway.user(account: event.sender, tenant: "acme")
            let chat = try await user.joinConversation(conversationID, runID: runID)
            return try await chat.send(event.text, messageID: event.id, timeout: .days(1))
        }
    }
}
