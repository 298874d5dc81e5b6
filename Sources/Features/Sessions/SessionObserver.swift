import Foundation
package import OrchestraAgents
package import OrchestraCore
package import OrchestraGrains
package import OrchestraWorkflows
import Synchronization

extension Application {
    /// The built-in feature that provides user sessions, notifications and webhooks.
    package static let sessions = Application(
        builtInGrains: [
            SessionGrain.self, SubscriptionIndex.self, LinkedIdentity.self, LinkCode.self, GrantIssuer.self,
        ],
        workflows: [WebhookDelivery.self], activities: [WebhookSender.unconfigured])
}

/// The addresses of sessions, for the code that deletes them.
package enum SessionAddress {
    package static let grainType = SessionGrain.type

    /// Returns the key of a user's session.
    package static func key(of user: Caller) -> String { SessionGrain.key(of: user) }
}

/// Records new conversations in their owners' sessions, and lets a silo skip `workflow.completed` notifications that
/// have no subscriber.
///
/// Completions are frequent, so publishing each completion would cost throughput. The observer therefore caches, for a
/// short time, that a tenant has no such subscription. Without a valid cache entry, the silo publishes. Creating a
/// subscription waits until all earlier entries have expired, so a subscriber misses no completion.
package final class SessionObserver: WorkflowObserver {
    /// The lifetime of a cache entry, from the start of the query that produced it.
    static let cacheLifetime = Duration.milliseconds(500)
    /// A conversation that waits for messages has a short input, which names only the agent.
    private static let maximumConversationInput = 300

    private struct Interest {
        var checkedAt: ContinuousClock.Instant
        var noSubscribersUntil: ContinuousClock.Instant?
    }

    private let tenants = Mutex<[Tenant: Interest]>([:])
    private let checks = AsyncStream.makeStream(of: Tenant.self, bufferingPolicy: .bufferingNewest(1_024))

    package init() {}

    package func wantsCompletions(in tenant: Tenant) -> Bool {
        let now = ContinuousClock.now
        let (needsCheck, noSubscribersUntil) = tenants.withLock { tenants in
            let known = tenants[tenant]
            let needsCheck = known.map { now - $0.checkedAt > SessionObserver.cacheLifetime / 2 } ?? true
            if needsCheck { tenants[tenant] = Interest(checkedAt: now, noSubscribersUntil: known?.noSubscribersUntil) }
            return (needsCheck, known?.noSubscribersUntil)
        }
        if needsCheck { checks.continuation.yield(tenant) }
        return noSubscribersUntil.map { $0 <= now } ?? true
    }

    package func didStart(_ workflow: String, input: Payload, owner: Caller, _ turn: inout Turn) throws {
        guard workflow == Conversation.name, input.text.utf8.count <= SessionObserver.maximumConversationInput,
            let conversation = try? input.decode(Conversation.self), conversation.input == nil
        else { return }
        let entry = UserSession.ConversationSummary(id: turn.key, agent: conversation.agent, startedAt: turn.now)
        try turn.tell(
            SessionGrain.AddConversation(conversation: entry), to: SessionGrain.type, key: SessionGrain.key(of: owner),
            acrossTenants: true)
    }

    package func didRemove(_ workflow: String, owner: Caller, _ turn: inout Turn) throws {
        guard workflow == Conversation.name else { return }
        try turn.tell(
            SessionGrain.RemoveConversation(id: turn.key), to: SessionGrain.type, key: SessionGrain.key(of: owner),
            acrossTenants: true)
    }

    package func linkedUsers(of requesters: Set<String>, _ turn: inout Turn) async throws -> Set<String> {
        var users: Set<String> = []
        // The name of an external account has a colon.
        for name in requesters.compactMap(Caller.userName(inRequesterID:))
        where name.contains(":") {
            let account = try await turn.query(
                LinkedIdentity.Read(), of: LinkedIdentity.type, key: shortDigest(of: name), acrossTenants: true)
            users.formUnion(account.requesters)
        }
        return users
    }

    /// Refreshes the cache for the tenants whose workflows complete, until the task is cancelled.
    package func refreshCache(using cluster: OrchestraClient) async {
        await withDiscardingTaskGroup { group in
            for await tenant in checks.stream {
                group.addTask {
                    let start = ContinuousClock.now
                    // After a failure, the tenant is still assumed to have subscribers, so no notification is lost.
                    guard (try? await cluster.hasCompletionSubscribers(in: tenant)) == false else { return }
                    self.tenants.withLock { $0[tenant]?.noSubscribersUntil = start + SessionObserver.cacheLifetime }
                }
            }
            group.cancelAll()
        }
    }
}
