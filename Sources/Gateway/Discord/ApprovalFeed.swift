import Logging
import OrchestraCore
import OrchestraGateway
import OrchestraGrains
import OrchestraSessions
import OrchestraWorkflows

/// Follows the approval notifications for the groups of one server.
struct ApprovalFeed: Sendable {
    private let bot: Bot
    private let server: String
    private let channel: String?
    private let session: UserSession
    private let cursorName: String
    private let start: Int
    private var isSubscribed = false

    /// Subscribes for every server that has roles, and returns the feeds.
    static func all(_ bot: Bot, cursors: [String: Int]) async throws -> [ApprovalFeed] {
        var feeds: [ApprovalFeed] = []
        for (server, place) in bot.settings.servers where !place.roles.isEmpty {
            let session = try await retryingOutages {
                try await bot.gateway.user(
                    account: "server-\(server)", tenant: place.tenant, scopes: [.readWorkflows], groups: place.groups
                ).session
            }
            let name = "\(server) \(place.tenant ?? "")"
            var feed = ApprovalFeed(
                bot: bot, server: server, channel: place.approvalsChannel, session: session, cursorName: name,
                start: cursors[name] ?? 0)
            feed.isSubscribed = try await feed.subscribe()
            feeds.append(feed)
        }
        return feeds
    }

    /// Subscribes, or returns `false` if that is refused, for example because the server's tenant is over its quota.
    /// That must not stop the other servers, and a subscription from an earlier start still works.
    private func subscribe() async throws -> Bool {
        do {
            try await retryingOutages { try await session.subscribe(to: ["approval.*"], id: "approvals") }
            return true
        } catch let error as OrchestraError where !Task.isCancelled {
            bot.logger.warning("Could not subscribe to the approval requests of the server \(server): \(error.message)")
            return false
        }
    }

    /// Follows the notifications until the task is cancelled.
    ///
    /// The server's tenant controls its inbox, so a failure to read it must not stop the bot, which all tenants share.
    func run() async throws {
        var cursor = start
        var isSubscribed = isSubscribed
        var backoff = Backoff(minimum: .seconds(1), maximum: .seconds(60))
        while true {
            if !isSubscribed { isSubscribed = try await subscribe() }
            let page: UserSession.InboxPage
            do {
                page = try await retryingOutages {
                    try await session.notifications(after: cursor, limit: 20, waitingUpTo: .seconds(30))
                }
                backoff.reset()
                // The deletion of an empty inbox causes no error, so its subscription is renewed after each wait.
                if page.cursor == 0 { isSubscribed = false }
            } catch let error as OrchestraError where error.code == .invalidArgument && cursor > 0 {
                // The cursor is beyond the end of the inbox, because that was deleted together with its subscription.
                cursor = 0
                isSubscribed = false
                try await save(cursor)
                continue
            } catch let error as OrchestraError where !Task.isCancelled {
                bot.logger.warning("Could not read the approval requests of the server \(server): \(error.message)")
                // The pause keeps a lasting error from flooding the log.
                try await Task.sleep(for: backoff.next())
                continue
            }
            if page.missedCount > 0 {
                bot.logger.warning("\(page.missedCount) approval notifications expired before they were posted")
            }
            // Messages in different threads can be edited concurrently. In one channel, they must stay in order.
            try await withThrowingDiscardingTaskGroup { group in
                for entry in page.entries {
                    if channel == nil { group.addTask { try await handle(entry) } } else { try await handle(entry) }
                }
            }
            guard page.cursor != cursor else { continue }
            cursor = page.cursor
            try await save(cursor)
        }
    }

    private func save(_ cursor: Int) async throws {
        try await bot.send(BotState.SetCursor(name: cursorName, cursor: cursor), to: BotState.self, BotState.key)
    }

    private func handle(_ entry: UserSession.InboxEntry) async throws {
        let notification = entry.notification
        let data = entry.notification.data
        func text(_ name: String) -> String { data[name]?.stringValue ?? "" }
        try await bot.attempt("post an approval request") {
            let key = ApprovalButtons.key(ofApproval: text("approvalId"), server: server)
            if notification.topic == "approval.withdrawn" {
                return try await ApprovalButtons(bot).record(.init(outcome: "**Withdrawn** by the workflow"), key: key)
            }
            if notification.topic == "approval.decided" {
                let outcome = ApprovalButtons.outcome(ofDecision: data)
                return try await ApprovalButtons(bot).record(ApprovalPrompt.Record(outcome: outcome), key: key)
            }
            guard let channel, bot.settings.servers[server]?.groups.contains(text("approvers")) == true else { return }
            let request = ApprovalPrompt.Request(
                id: text("approvalId"), workflow: text("workflowId"), server: server, title: notification.title,
                details: text("details"), isTruncated: data["isTruncated"] == true, approvers: text("approvers"),
                since: notification.timestamp, deadline: Timestamp(rfc3339: text("deadline")) ?? notification.timestamp,
                error: data["error"]?.stringValue, hasPastDecisions: data["hasPastDecisions"] == true)
            try await ApprovalButtons(bot).post(request, to: channel)
        }
        try Task.checkCancellation()
    }
}
