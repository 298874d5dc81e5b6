package import OrchestraCore
package import OrchestraGrains
package import OrchestraModels
import OrchestraWorkflows

/// Reports everything that happens in a conversation, from a position in its transcript until the conversation ends.
package struct ConversationFollower: Sendable {
    package enum Event: Sendable {
        /// A message of the transcript. It replaces the text that was streamed for it.
        case message(ChatMessage, Details)
        /// The transcript records that a user's message could not be answered.
        case failure(OrchestraError, Details)
        /// An event that is not in the transcript. A follower that resumes may miss it or receive it again.
        case transient(ConversationEvent)
    }

    package struct Details: Sendable {
        /// The position from which a follower resumes after this event.
        package var position: Int
        /// For a user's message, its id.
        package var messageID: String?
        /// For an answer or a failure, the id of the user's message.
        package var replyTo: String?
        /// The tokens that were used since the previous event.
        package var usage: TokenUsage?
        /// For the message of a team member, the id that its streamed events have.
        package var memberWorkflowID: String?
    }

    private enum Update: Sendable {
        case chunk(TokenStream.Chunk)
        case entries([ConversationEntry], [ConversationEvent])
    }

    /// The maximum total size of the messages of one page that are loaded from the blob store, in bytes.
    private static let maximumLoadedSize = 8 << 20

    private let listener: ConversationListener
    private let first: Int

    /// Checks that the client may read the conversation, and asks its worker to stream text.
    ///
    /// - Throws: ``OrchestraError`` with `notFound` for an unknown conversation, or with `invalidArgument` if the
    ///   position is not in the transcript.
    package init(
        _ id: String, from position: Int, includesReasoning: Bool, cluster: OrchestraClient
    ) async throws(OrchestraError) {
        // A follower never ends, so one account for all that it reads would grow without limit.
        var client = cluster
        client.blobAccount = nil
        listener = try ConversationListener(
            client, id, until: .now + .days(3_650), includesReasoning: includesReasoning, onEvent: { _ in })
        first = position
        // The transcript of an unknown workflow is empty, but this query fails with `notFound`.
        _ = try await listener.workflow.query(GetStatus())
        guard position >= 0, position <= (try await listener.entryCount()) else {
            throw OrchestraError(
                .invalidArgument, "\(position) is not a cursor of this conversation.",
                nextStep: "Send the cursor of the last received event unchanged.")
        }
        try await listener.subscribe()
    }

    /// Passes events to `receive` in order, and returns when the conversation has ended.
    package func run(_ receive: (Event) async throws -> Void) async throws {
        // The scope has no readers, because the polls wait for `receive`, which may in turn wait for the clock.
        try await ListenerScope.run(readers: [], reportsEvents: true) { try await self.forwardEvents(to: receive) }
    }

    private func forwardEvents(to receive: (Event) async throws -> Void) async throws {
        let updates = Handover<Update>()
        try await withThrowingTaskGroup(of: Void.self) { group in
            defer { group.cancelAll() }
            group.addTask { await listener.readTokenStream { await updates.send(.chunk($0)) } }
            group.addTask { await listener.renewSubscription() }
            group.addTask {
                do {
                    try await readTranscript(into: updates)
                    updates.finish()
                } catch {
                    updates.finish(throwing: error)
                }
            }
            var merger = EventMerger(next: first, includesReasoning: listener.includesReasoning)
            var details = Details(position: first)
            for try await item in updates.items {
                defer { item.markHandled() }
                switch item.value {
                case .chunk(let chunk):
                    for event in merger.apply(chunk) { try await receive(.transient(event)) }
                case .entries(let entries, let others):
                    for entry in entries {
                        details = Details(
                            position: details.position + 1, messageID: entry.asInput?.messageID, replyTo: entry.replyTo,
                            usage: details.usage + entry.usage, memberWorkflowID: entry.asMember?.workflowID)
                        for event in events(of: entry, details, merged: merger.apply(entry)) {
                            try await receive(event)
                        }
                        if entry.endsTurn || entry.visibleMessage(includesReasoning: false) != nil {
                            details.usage = nil
                        }
                    }
                    for event in others { try await receive(.transient(event)) }
                }
            }
            try Task.checkCancellation()
        }
    }

    /// Returns the event for an entry, followed by the streamed events of the next entry that arrived early.
    private func events(of entry: ConversationEntry, _ details: Details, merged: [ConversationEvent]) -> [Event] {
        for (index, event) in merged.enumerated() {
            var event = event
            if case .member(_, _, let inner) = event { event = inner }
            guard case .message(let message) = event else { continue }
            return [.message(message, details)]
                + merged[(index + 1)...].map(Event.transient)
        }
        guard let failure = entry.asFailure else { return merged.map(Event.transient) }
        return [.failure(failure.error, details)] + merged.map(Event.transient)
    }

    private func readTranscript(into updates: Handover<Update>) async throws {
        var next: Int = first
        var version: UInt64? = nil
        var approvals = PendingApprovalFeed(listener.workflow)
        var reportedDelay: String?
        let key = listener.workflow.id.key
        let members = MemberListeners(of: listener) { await updates.send(.entries([], [$0])) }
        defer { members.cancel() }
        while true {
            // Each page counts against the node's memory only until it has been handled.
            let cluster = listener.cluster.countingOnePage()
            defer { cluster.blobAccount?.close() }
            let workflow = try cluster.acrossTenants.grain(WorkflowGrain.self, key: key)
            approvals.workflow = workflow
            let (status, page, current) = try await retryingOutages { [next, version] in
                // The status is read first, so that no entry can follow a status that is final.
                let (status, current) = try await workflow.query(
                    GetStatus(), timeout: .seconds(30), newerThan: version)
                var page = try await workflow.elements(of: ConversationEntry.list, from: next).page
                page.elements = try await cluster.blobs(of: key).loadingMessages(
                    of: page.elements, limit: ConversationFollower.maximumLoadedSize)
                return (status, page, current)
            }
            // A follower that catches up needs only the messages of members that have ended.
            let ended = Set(page.elements.compactMap(\.asMember).filter(\.hasEnded).map(\.workflowID))
            for entry in page.elements {
                await members.follow(entry, skipping: version == nil ? ended : [])
                await updates.send(.entries([entry], []))
            }
            var events: [ConversationEvent] = []
            if page.next == nil {
                let (feed, requests) = try await retryingOutages { [approvals] in
                    var feed = approvals
                    let requests = try await feed.next(waitingUpTo: nil)
                    return (feed, requests)
                }
                approvals = feed
                events = requests.map(ConversationEvent.approvalRequested)
            }
            let delay = status.isFinished ? nil : status.error
            if let delay, delay != reportedDelay { events.append(.delayed(delay)) }
            reportedDelay = delay
            await updates.send(.entries([], events))
            if status.isFinished, page.next == nil { return }
            next += page.elements.count
            version = page.next == nil ? current : nil
        }
    }
}
