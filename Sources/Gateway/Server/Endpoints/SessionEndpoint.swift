import HTTPTypes
import Hummingbird
import OrchestraCore
import OrchestraGrains
import OrchestraSessions
import OrchestraTransport
import OrchestraWorkflows
import ServiceLifecycle

/// The endpoints under `/v1/me`, and the same endpoints for a group under `/v1/groups/{group}`.
struct SessionEndpoint: Sendable {
    private static let maximumOverlap = 7 * 86_400

    let services: UserServices
    let waits: ConcurrencyLimiter
    let webhooks: WebhookPolicy

    private var cluster: OrchestraClient { services.calls.cluster }
    private var bodies: RequestBodies { services.bodies }

    func add(to routes: inout Routes) {
        addShared(to: &routes, prefix: "/v1/me", name: "me", owner: "the caller's")
        addShared(to: &routes, prefix: "/v1/groups/{group}", name: "group", owner: "a group's")
        routes.post(
            "/v1/me/link-codes",
            Endpoint(
                "me.createLinkCode", summary: "Creates a one-time code that links an account, such as one on Discord.",
                for: .runWorkflows, status: .created, answer: .reference("LinkCode")), handler: createLinkCode)
        routes.delete(
            "/v1/me/identities/{identity}",
            Endpoint("me.unlink", summary: "Removes the link of an account.", for: .runWorkflows, status: .noContent),
            handler: unlink)
        routes.post(
            "/v1/users/{user}/revoke",
            Endpoint(
                "revokeUser", summary: "Deletes the subscriptions and account links of a user who has left.",
                for: .manageWorkflows, answer: .reference("Revoked")), handler: revoke)
    }

    private func addShared(to routes: inout Routes, prefix: String, name: String, owner: String) {
        func endpoint(
            _ action: String, summary: String, parameters: [Endpoint.Parameter] = [], body: String? = nil,
            needsBody: Bool = true, status: HTTPResponse.Status = .ok, answer: String? = nil
        ) -> Endpoint {
            Endpoint(
                "\(name).\(action)", summary: summary, for: .runWorkflows, or: [.readWorkflows, .manageWorkflows],
                parameters: parameters,
                body: body.map(JSONValue.reference), needsBody: needsBody, status: status,
                answer: answer.map(JSONValue.reference))
        }
        func path(_ rest: String) -> RouterPath { RouterPath(prefix + rest) }
        let page: [Endpoint.Parameter] = [
            .number("after", "The `cursor` of the previous page.", in: 0...(1 << 50), default: 0),
            .number("limit", "The maximum number of notifications to read.", in: 1...1_000, default: 100),
        ]
        let wait = Endpoint.Parameter.wait(for: "a notification")
        routes.get(path(""), endpoint("show", summary: "Returns \(owner) session.", answer: "Session"), handler: show)
        routes.get(
            path("/notifications"),
            endpoint(
                "notifications", summary: "Lists \(owner) notifications, oldest first.", parameters: page + [wait],
                answer: "Inbox"),
            handler: notifications)
        routes.post(
            path("/notifications/read"),
            endpoint(
                "markRead", summary: "Marks \(owner) notifications as read.", body: "MarkRead", needsBody: false,
                answer: "Unread"), handler: markRead)
        routes.get(
            path("/subscriptions"),
            endpoint("subscriptions", summary: "Lists \(owner) subscriptions.", answer: "Subscriptions"),
            handler: subscriptions)
        routes.post(
            path("/subscriptions"),
            endpoint(
                "subscribe", summary: "Subscribes to topics. Only this response has the secret of a webhook.",
                parameters: [.idempotencyKey],
                body: "Subscribe", status: .created, answer: "Subscription"), handler: subscribe)
        routes.delete(
            path("/subscriptions/{id}"),
            endpoint("unsubscribe", summary: "Deletes a subscription.", status: .noContent),
            handler: unsubscribe)
        routes.post(
            path("/subscriptions/{id}/renew"),
            endpoint(
                "renew", summary: "Enables a subscription under the caller's current credential.",
                answer: "Subscription"),
            handler: renew)
        routes.post(
            path("/subscriptions/{id}/rotate-secret"),
            endpoint(
                "rotateSecret", summary: "Gives a webhook a new secret.", parameters: [.idempotencyKey],
                body: "RotateSecret",
                needsBody: false, answer: "Subscription"), handler: rotateSecret)
        routes.get(
            path("/subscriptions/{id}/deliveries"),
            endpoint(
                "deliveries", summary: "Lists a webhook's deliveries, oldest first.", parameters: page,
                answer: "Deliveries"),
            handler: deliveries)
        routes.post(
            path("/subscriptions/{id}/deliveries/{sequence}/replay"),
            endpoint(
                "replay", summary: "Sends a notification to a webhook again.", status: .accepted, answer: "Replayed"),
            handler: replay)
    }

    // MARK: The session and its inbox

    private func show(_ request: Request, _ context: Routes.Context) async throws -> Response {
        try await bodies.admit(context) { .json(.ok, try await session(context).json()) }
    }

    private func notifications(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let parameters = try QueryParameters(request.uri.query, known: ["after", "limit", "wait"])
        let session = try session(context)
        let (after, limit) = try SessionEndpoint.range(parameters)
        let wait = try WaitParameter.read(parameters, maximum: bodies.limits.maximumWait) ?? .zero
        let page: UserSession.InboxPage
        if wait > .zero, waits.acquire(for: context.holder) {
            defer { waits.release(for: context.holder) }
            page = try await cancelWhenGracefulShutdown {
                try await session.notifications(after: after, limit: limit, waitingUpTo: wait)
            }
            guard context.isStillAdmitted else { throw Access.unauthorized("The credential is no longer valid.") }
        } else {
            page = try await bodies.admit(context) { try await session.notifications(after: after, limit: limit) }
        }
        return SessionEndpoint.response("notifications", items: page.entries.map(\.json), page: page)
    }

    private func markRead(_ request: Request, _ context: Routes.Context) async throws -> Response {
        try await bodies.members(["sequences", "through"], of: request, context: context) { body in
            .json(.ok, ["unread": .integer(try await session(context).markRead(body))])
        }
    }

    private func createLinkCode(_ request: Request, _ context: Routes.Context) async throws -> Response {
        try await bodies.members([], of: request, context: context) { _ in
            let (code, end) = try await session(context).makeLinkCode(scopes: context.principal.scopes.map(\.rawValue))
            return .json(.created, ["code": .string(code), "expiresAt": .time(end)])
        }
    }

    private func unlink(_ request: Request, _ context: Routes.Context) async throws -> Response {
        try await bodies.admit(context) { try await session(context).unlink(context.decoded("identity")) }
        return Response(status: .noContent)
    }

    private func revoke(_ request: Request, _ context: Routes.Context) async throws -> Response {
        try await bodies.members([], of: request, context: context) { _ in
            let counts = try await cluster.revokeGrants(of: context.decoded("user"), in: context.principal.tenant)
            return .json(
                .ok, ["subscriptions": .integer(counts.subscriptions), "identities": .integer(counts.identities)])
        }
    }

    // MARK: Subscriptions

    private func subscriptions(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let json = try await bodies.admit(context) { try await session(context).json() }
        return .json(.ok, ["subscriptions": json["subscriptions"] ?? []])
    }

    private func subscribe(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let key = try request.idempotencyKey() ?? Hexadecimal.random(byteCount: 16)
        let id = "sub_" + WorkflowIdentity.id(forKey: key, of: context.caller).prefix(24)
        return try await bodies.members(["topics", "url"], of: request, context: context) { body in
            guard let values = body["topics"]?.arrayValue, case let topics = values.compactMap(\.stringValue),
                topics.count == values.count
            else {
                throw Problem.invalid("\"topics\" is not a list of strings.", #"Send {"topics": ["approval.*"]}."#)
            }
            let url = try body.text("url")
            if let url { try webhooks.check(url) }
            context.audit?.note(["subscription": id])
            try await checkQuota(context)
            let subscription = try await session(context).subscribe(to: topics, url: url, id: id, replaces: false)
            return .json(.created, subscription.jsonWithSecret)
        }
    }

    private func unsubscribe(_ request: Request, _ context: Routes.Context) async throws -> Response {
        try await bodies.admit(context) { try await session(context).unsubscribe(id: context.decoded("id")) }
        return Response(status: .noContent)
    }

    private func renew(_ request: Request, _ context: Routes.Context) async throws -> Response {
        try await bodies.members([], of: request, context: context) { _ in
            .json(.ok, try await session(context).renew(subscription: context.decoded("id")).json)
        }
    }

    private func rotateSecret(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let id = try context.decoded("id")
        let key = try request.idempotencyKey().map { WorkflowIdentity.id(forKey: "\(id) \($0)", of: context.caller) }
        return try await bodies.members(["overlapSeconds"], of: request, context: context) { body in
            guard let seconds = (body["overlapSeconds"] ?? 86_400).integerValue,
                (0...SessionEndpoint.maximumOverlap).contains(seconds)
            else {
                throw Problem.invalid(
                    "\"overlapSeconds\" is not a number from 0 to \(SessionEndpoint.maximumOverlap).",
                    "Leave it out to keep the old secret for a day.")
            }
            let rotated = try await session(context).rotateSecret(of: id, overlap: .seconds(seconds), requestID: key)
            return .json(.ok, rotated.jsonWithSecret)
        }
    }

    private func deliveries(_ request: Request, _ context: Routes.Context) async throws -> Response {
        let (after, limit) = try SessionEndpoint.range(QueryParameters(request.uri.query, known: ["after", "limit"]))
        let (deliveries, page) = try await bodies.admit(context) {
            // Each delivery costs a query, so a page has at most 100.
            try await session(context).deliveries(of: context.decoded("id"), after: after, limit: min(limit, 100))
        }
        return SessionEndpoint.response("deliveries", items: deliveries, page: page)
    }

    private func replay(_ request: Request, _ context: Routes.Context) async throws -> Response {
        guard let sequence = Int(try context.decoded("sequence")) else {
            throw Problem(
                .notFound, code: "notFound", detail: "The delivery was not found.",
                nextStep: "Identify the delivery by its \"sequence\" number.")
        }
        return try await bodies.members([], of: request, context: context) { _ in
            try await checkQuota(context)
            return .json(
                .accepted, ["id": .string(try await session(context).replay(sequence, to: context.decoded("id")))])
        }
    }

    // MARK: Helpers

    /// Rejects a request that adds state if its tenant is over the storage quota.
    private func checkQuota(_ context: Routes.Context) async throws {
        try await services.admission.checkQuota(
            context.principal.tenant.key("subscriptions"), size: 4 << 10, services.calls.from(context))
    }

    private func session(_ context: Routes.Context) throws -> UserSession {
        let group = context.parameters.get("group") == nil ? nil : try context.decoded("group")
        return try UserSession(of: context.caller, group: group, cluster: cluster)
    }

    private static func range(_ parameters: QueryParameters) throws(Problem) -> (after: Int, limit: Int) {
        (
            try parameters.number("after", in: 0...(1 << 50), default: 0),
            try parameters.number("limit", in: 1...1_000, default: 100)
        )
    }

    private static func response(_ name: String, items: [JSONValue], page: UserSession.InboxPage) -> Response {
        var json: JSONValue = [
            "cursor": .integer(page.cursor), "hasMore": .bool(page.hasMore), "missed": .integer(page.missedCount),
        ]
        json.set(name, .array(items))
        return .json(.ok, json)
    }
}

extension UserSession {
    /// Marks the notifications that a request names in `sequences` and `through`, and returns the unread count.
    func markRead(_ body: [String: JSONValue]) async throws -> Int {
        guard let values = (body["sequences"] ?? []).arrayValue, case let sequences = values.compactMap(\.integerValue),
            sequences.count == values.count, sequences.count <= 1_000, let last = (body["through"] ?? 0).integerValue,
            (sequences + [last]).allSatisfy((0...(1 << 50)).contains)
        else {
            throw Problem.invalid(
                "\"sequences\" or \"through\" is invalid.",
                #"Send {"sequences": [3, 5]} with up to 1,000 numbers, or {"through": 5}."#)
        }
        return try await markRead(sequences, through: last)
    }
}

extension Subscription {
    fileprivate var jsonWithSecret: JSONValue {
        var json = json
        json.set("secret", webhook.map { .string($0.secret) })
        return json
    }
}

extension Routes.Context {
    /// Returns a percent-decoded parameter of the path.
    fileprivate func decoded(_ name: String) throws(Problem) -> String {
        guard let value = parameters.get(name)?.percentDecoded, value.unicodeScalars.count <= 200 else {
            throw Problem.invalid(
                "The \(name) in the path is malformed.", "Use up to 200 characters, percent-encoded as UTF-8.")
        }
        return value
    }
}
