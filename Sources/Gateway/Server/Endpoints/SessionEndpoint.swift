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
    let services: UserServices
    let waits: ConcurrencyLimiter
    let webhooks: WebhookPolicy

    private var bodies: RequestBodies { services.bodies }

    func add(to routes: inout Routes) {
        addShared(to: &routes, prefix: "/v1/me", name: "me", owner: "the caller's")
        addShared(to: &routes, prefix: "/v1/groups/{group}", name: "group", owner: "a group's")
        routes.post(
            "/v1/me/link-codes",
            Endpoint(
                "me.createLinkCode", summary: "Creates a one-time code that links an account, such as one on Discord.",
                for: .runWorkflows, status: .created), handler: createLinkCode)
        routes.delete(
            "/v1/me/identities/{identity}",
            Endpoint("me.unlink", summary: "Removes the link of an account.", for: .runWorkflows, status: .noContent),
            handler: unlink)
        routes.post(
            "/v1/users/{user}/revoke",
            Endpoint(
                "revokeUser", summary: "Ends the subscriptions, webhooks and account links of a user who has left.",
                for: .manageWorkflows), handler: revoke)
    }

    private func addShared(to routes: inout Routes, prefix: String, name: String, owner: String) {
        func endpoint(
            _ action: String, summary: String, lifetime: Endpoint.Lifetime = .short,
            parameters: [Endpoint.Parameter] = [], status: HTTPResponse.Status = .ok
        ) -> Endpoint {
            Endpoint(
                "\(name).\(action)", summary: summary, for: .runWorkflows, or: [.readWorkflows, .manageWorkflows],
                lifetime: lifetime, parameters: parameters, status: status)
        }
        func path(_ rest: String) -> RouterPath { RouterPath(prefix + rest) }
        let page: [Endpoint.Parameter] = [
            .number("after", "The `cursor` of the previous page.", in: 0...(1 << 50), default: 0),
            .number("limit", "The maximum number of notifications to read.", in: 1...1_000, default: 100),
        ]
        let wait = Endpoint.Parameter.wait(for: "a notification")
        routes.get(path(""), endpoint("show", summary: "Returns \(owner) session."), handler: show)
        routes.get(
            path("/notifications"),
            endpoint(
                "notifications", summary: "Lists \(owner) notifications, oldest first.", lifetime: .longPoll,
                parameters: page + [wait]),
            handler: notifications)
        routes.post(
            path("/notifications/read"),
            endpoint(
                "markRead", summary: "Marks \(owner) notifications as read."), handler: markRead)
        routes.get(
            path("/subscriptions"),
            endpoint("subscriptions", summary: "Lists \(owner) subscriptions."),
            handler: subscriptions)
        routes.post(
            path("/subscriptions"),
            endpoint(
                "subscribe", summary: "Subscribes to topics. Only this response has the secret of a webhook.",
                parameters: [.idempotencyKey], status: .created), handler: subscribe)
        routes.delete(
            path("/subscriptions/{id}"),
            endpoint("unsubscribe", summary: "Deletes a subscription.", status: .noContent),
            handler: unsubscribe)
        routes.post(
            path("/subscriptions/{id}/renew"),
            endpoint("renew", summary: "Enables a subscription under the caller's current credential."),
            handler: renew)
        routes.post(
            path("/subscriptions/{id}/rotate-secret"),
            endpoint("rotateSecret", summary: "Gives a webhook a new secret.", parameters: [.idempotencyKey]),
            handler: rotateSecret)
        routes.get(
            path("/subscriptions/{id}/deliveries"),
            endpoint("deliveries", summary: "Lists a webhook's deliveries, oldest first.", parameters: page),
            handler: deliveries)
        routes.post(
            path("/subscriptions/{id}/deliveries/{sequence}/replay"),
            endpoint("replay", summary: "Sends a notification to a webhook again.", status: .accepted),
            handler: replay)
    }

    // MARK: The session and its inbox

    private func show(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.Session> {
        try await Reply(session(context).describe())
    }

    private func notifications(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.Inbox> {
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
            try context.scope.checkAdmission()
        } else {
            page = try await bodies.admit(context) { try await session.notifications(after: after, limit: limit) }
        }
        return try Reply(
            API.Inbox(
                notifications: page.entries.map { API.Notification($0) }, cursor: page.cursor, hasMore: page.hasMore,
                missed: page.missedCount))
    }

    private func markRead(_ body: API.MarkReadRequest, request: Request, context: Routes.Context) async throws
        -> Reply<API.UnreadCount>
    {
        try await Reply(session(context).markRead(body))
    }

    private func createLinkCode(
        _ body: API.Empty, request: Request, context: Routes.Context
    ) async throws -> Reply<API.LinkCode> {
        let (code, end) = try await session(context).makeLinkCode(scopes: context.principal.scopes.map(\.rawValue))
        return try Reply(API.LinkCode(code: code, expiresAt: end))
    }

    private func unlink(_ request: Request, _ context: Routes.Context) async throws -> NoContent {
        try await session(context).unlink(context.decoded("identity"))
        return NoContent()
    }

    private func revoke(
        _ body: API.Empty, request: Request, context: Routes.Context
    ) async throws -> Reply<API.Revocation> {
        let (cluster, user) = try context.widestCluster.resolve(user: context.decoded("user"))
        let counts = try await cluster.revokeUser(user)
        return try Reply(API.Revocation(subscriptions: counts.subscriptions, identities: counts.identities))
    }

    // MARK: Subscriptions

    private func subscriptions(
        _ request: Request, _ context: Routes.Context
    ) async throws -> Reply<API.SubscriptionList> {
        let described = try await session(context).describe()
        return try Reply(API.SubscriptionList(subscriptions: described.subscriptions))
    }

    private func subscribe(_ body: API.SubscribeRequest, request: Request, context: Routes.Context) async throws
        -> Reply<API.Subscription>
    {
        let key = try request.idempotencyKey() ?? Hexadecimal.random(byteCount: 16)
        let id = "sub_" + WorkflowIdentity.digest(ofKey: key, of: context.caller).prefix(24)
        if let url = body.url { try webhooks.check(url) }
        context.audit?.note(["subscription": id])
        let subscription = try await session(context).subscribe(to: body.topics, url: body.url, id: id, replaces: false)
        return try Reply(API.Subscription(revealingSecretOf: subscription))
    }

    private func unsubscribe(_ request: Request, _ context: Routes.Context) async throws -> NoContent {
        try await session(context).unsubscribe(id: context.decoded("id"))
        return NoContent()
    }

    private func renew(
        _ body: API.Empty, request: Request, context: Routes.Context
    ) async throws -> Reply<API.Subscription> {
        try await Reply(API.Subscription(session(context).renew(subscription: context.decoded("id"))))
    }

    private func rotateSecret(_ body: API.RotateSecretRequest, request: Request, context: Routes.Context)
        async throws -> Reply<API.Subscription>
    {
        let id = try context.decoded("id")
        // A repeated request gets the stored reply without a check, so it must come with the same rights.
        let rights = [context.caller.fields.permissions.map(\.rawValue).sorted(), context.caller.groups.sorted()]
        let key = try request.idempotencyKey().map {
            WorkflowIdentity.digest(ofKey: "\(id) \(rights) \($0)", of: context.caller)
        }
        let overlap = body.overlapSeconds.map { Duration.seconds($0) } ?? .days(1)
        let rotated = try await session(context).rotateSecret(of: id, overlap: overlap, requestID: key)
        return try Reply(API.Subscription(revealingSecretOf: rotated))
    }

    private func deliveries(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.DeliveryList> {
        let (after, limit) = try SessionEndpoint.range(QueryParameters(request.uri.query, known: ["after", "limit"]))
        // Each delivery costs a query, so a page has at most 100.
        let (deliveries, page) =
            try await session(context).deliveries(of: context.decoded("id"), after: after, limit: min(limit, 100))
        return try Reply(
            API.DeliveryList(
                deliveries: deliveries, cursor: page.cursor, hasMore: page.hasMore, missed: page.missedCount))
    }

    private func replay(
        _ body: API.Empty, request: Request, context: Routes.Context
    ) async throws -> Reply<API.ReplayedDelivery> {
        guard let sequence = Int(try context.decoded("sequence")) else {
            throw Problem(
                .notFound, code: "notFound", detail: "The delivery was not found.",
                nextStep: "Identify the delivery by its \"sequence\" number.")
        }
        try await checkQuota(context)
        return try await Reply(API.ReplayedDelivery(id: session(context).replay(sequence, to: context.decoded("id"))))
    }

    // MARK: Helpers

    /// Rejects a request that adds state if its tenant is over the storage quota.
    private func checkQuota(_ context: Routes.Context) async throws {
        try await services.admission.checkQuota(
            context.principal.tenant.key("subscriptions"), size: 4 << 10, context.calls)
    }

    private func session(_ context: Routes.Context) throws -> UserSession {
        let group = context.parameters.get("group") == nil ? nil : try context.decoded("group")
        return try UserSession(group: group, cluster: context.cluster)
    }

    private static func range(_ parameters: QueryParameters) throws(Problem) -> (after: Int, limit: Int) {
        (
            try parameters.number("after", in: 0...(1 << 50), default: 0),
            try parameters.number("limit", in: 1...1_000, default: 100)
        )
    }
}

extension UserSession {
    /// Marks the notifications that a request names.
    func markRead(_ request: API.MarkReadRequest) async throws -> API.UnreadCount {
        API.UnreadCount(unread: try await markRead(request.sequences ?? [], through: request.through ?? 0))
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
