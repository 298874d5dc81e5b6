import OrchestraCore
import OrchestraGrains
import OrchestraModels
import OrchestraWorkflows

/// Follows a conversation until one message is answered. It reads the transcript and, if there is an event handler, the
/// token stream.
struct ConversationListener: Sendable {
    typealias EventHandler = @Sendable (ConversationEvent) async throws -> Void

    private enum Update: Sendable {
        case entry(ConversationEntry)
        case chunk(TokenStream.Chunk)
        case event(ConversationEvent)
    }

    let cluster: OrchestraClient
    let workflow: GrainReference<WorkflowGrain>
    private let streamKey: String
    private let subscription: GrainReference<TokenSubscription>
    private let end: ContinuousClock.Instant
    private let onEvent: EventHandler?
    let includesReasoning: Bool
    private let blobs: TenantBlobs
    /// Whether the listener follows a team's member. The team's listener reports the approval requests of all members.
    private var isForMember = false

    init(
        _ cluster: OrchestraClient, _ id: String, until end: ContinuousClock.Instant, includesReasoning: Bool,
        onEvent: EventHandler?
    ) throws(OrchestraError) {
        self.cluster = cluster
        streamKey = id
        subscription = try cluster.grain(TokenSubscription.self, key: id)
        // The entries are queued for a receiver that may be slow, so they count against the node's memory.
        workflow = try cluster.countingLargeReplies(beyond: 32 << 10).grain(WorkflowGrain.self, key: id)
        blobs = cluster.blobs(of: workflow.id.key)
        self.end = end
        self.includesReasoning = includesReasoning
        self.onEvent = onEvent
    }

    /// Waits until a team member's conversation has started, and returns a listener for it with the same settings.
    ///
    /// - Returns: `nil` if the id belongs to a workflow that the team has not started.
    func listener(ofMember id: String, onEvent: @escaping EventHandler) async throws(OrchestraError)
        -> ConversationListener?
    {
        // A follower has no account, because it never ends. Each of its members is counted separately.
        let client = cluster.blobAccount == nil ? cluster.withNewBlobAccount() : cluster
        var member = try ConversationListener(
            client, id, until: end, includesReasoning: includesReasoning, onEvent: onEvent)
        member.isForMember = true
        var version: UInt64?
        while true {
            do throws(OrchestraError) {
                let lineage = try await member.workflow.query(
                    GetLineage(), timeout: min(end - .now, .seconds(30)), newerThan: version)
                switch lineage.value {
                case .child: return member
                case .independent: return nil
                case .vacant: version = lineage.version
                }
            } catch {
                guard error.code == .deadlineExceeded, ContinuousClock.now < end, !Task.isCancelled else { throw error }
            }
        }
    }

    /// Whether the listener has an event handler.
    var reportsEvents: Bool { onEvent != nil }

    /// The readers that ``answer(to:from:)`` starts.
    var readers: Set<ListenerScope.Reader> {
        guard reportsEvents else { return [.transcript] }
        return isForMember ? [.transcript, .tokens, .status] : [.transcript, .tokens, .approvals, .status]
    }

    /// Subscribes to the token stream if there is an event handler. Call this method before sending the message.
    func subscribe() async throws(OrchestraError) {
        if onEvent != nil { _ = try await subscription.send(TokenSubscription.Renew()) }
    }

    /// Returns the current number of transcript entries.
    func entryCount() async throws(OrchestraError) -> Int {
        try await workflow.elements(of: ConversationEntry.list, limit: 1).page.count
    }

    /// Waits for the answer to a message, and reports events until it arrives.
    ///
    /// - Parameters:
    ///   - message: The message's id.
    ///   - first: The index of the first entry that can be the answer.
    /// - Returns: The answer, and the token usage of all entries from `first` to the answer.
    func answer(
        to message: String, from first: Int
    ) async throws -> (entry: ConversationEntry, usage: TokenUsage) {
        let updates = Handover<Update>()
        return try await withThrowingTaskGroup(of: Void.self) { group in
            defer { group.cancelAll() }
            group.addTask {
                let members = MemberListeners(of: self) { await self.sendStreamed(.event($0), to: updates) }
                defer { members.cancel() }
                do {
                    try await self.readLog(from: first, untilAnswerTo: message) { entry in
                        if self.onEvent != nil { await members.follow(entry) }
                        updates.enqueue(.entry(entry))
                    }
                } catch {
                    updates.finish(throwing: error)
                }
            }
            if onEvent != nil {
                group.addTask {
                    await ListenerScope.read(as: .tokens) {
                        await self.readTokenStream { await self.sendStreamed(.chunk($0), to: updates) }
                    }
                }
                group.addTask { await self.renewSubscription() }
                if !isForMember {
                    group.addTask {
                        await ListenerScope.read(as: .approvals) {
                            await self.readApprovals { updates.enqueue(.event(.approvalRequested($0))) }
                        }
                    }
                }
                group.addTask {
                    await ListenerScope.read(as: .status) {
                        await self.readDelays { updates.enqueue(.event(.delayed($0))) }
                    }
                }
            }
            var merger = EventMerger(next: first, includesReasoning: includesReasoning)
            var usage: TokenUsage?
            for try await item in updates.items {
                defer { item.markHandled() }
                switch item.value {
                case .chunk(let chunk):
                    for event in merger.apply(chunk) { try await onEvent?(event) }
                case .event(let event): try await onEvent?(event)
                case .entry(let entry):
                    for event in merger.apply(entry) { try await onEvent?(event) }
                    usage = usage + entry.usage
                    if entry.replyTo == message { return (entry, usage ?? TokenUsage(inputTokens: 0, outputTokens: 0)) }
                }
            }
            throw CancellationError()
        }
    }

    /// Passes streamed text on. A node waits for the receiver, because no account counts the queued text.
    private func sendStreamed(_ update: Update, to updates: Handover<Update>) async {
        // Only a node has a budget. In a test cluster, a reader that is not polling would stop the clock.
        guard cluster.blobMemory != nil else { return updates.enqueue(update) }
        await updates.send(update)
    }

    /// Waits until the workflow has ended, and only then reads the transcript and reports its events.
    ///
    /// This costs two calls, whereas following a conversation costs several calls for each of its steps.
    ///
    /// - Returns: The same as ``answer(to:from:)``, or `nil` if the workflow has ended without an answer.
    func answerAfterEnd(to message: String, from first: Int) async throws -> (
        entry: ConversationEntry, usage: TokenUsage
    )? {
        try await waitForEnd()
        var merger = EventMerger(next: first, includesReasoning: includesReasoning)
        var usage: TokenUsage? = nil
        var next: Int? = first
        while let index = next {
            let page = try await workflow.elements(of: ConversationEntry.list, from: index, timeout: .seconds(30)).page
            for entry in try await blobs.loadingMessages(of: page.elements, limit: .max) {
                for event in merger.apply(entry) { try await onEvent?(event) }
                usage = usage + entry.usage
                if entry.replyTo == message { return (entry, usage ?? TokenUsage(inputTokens: 0, outputTokens: 0)) }
            }
            next = page.next
        }
        return nil
    }

    private func waitForEnd() async throws(OrchestraError) {
        var version: UInt64?
        while true {
            do throws(OrchestraError) {
                let status = try await workflow.query(
                    GetStatus(untilFinished: true), timeout: min(end - .now, .seconds(30)), newerThan: version)
                if status.value.isFinished { return }
                // The conversation is suspended, and answers after it is resumed.
                version = status.version
            } catch {
                guard error.code == .deadlineExceeded, ContinuousClock.now < end, !Task.isCancelled else { throw error }
            }
        }
    }

    /// Reads the transcript up to the page that contains the answer to a message.
    private func readLog(
        from first: Int, untilAnswerTo message: String, _ receive: (ConversationEntry) async -> Void
    ) async throws {
        try await ListenerScope.read(as: .transcript) {
            try await self.pollLog(from: first, untilAnswerTo: message, receive)
        }
    }

    private func pollLog(
        from first: Int, untilAnswerTo message: String, _ receive: (ConversationEntry) async -> Void
    ) async throws {
        var next: Int = first
        var version: UInt64? = nil
        while true {
            do throws(OrchestraError) {
                let found = try await workflow.elements(
                    of: ConversationEntry.list, from: next, timeout: min(end - .now, .seconds(30)), newerThan: version
                )
                for entry in try await blobs.loadingMessages(of: found.page.elements, limit: .max) {
                    await receive(entry)
                }
                if found.page.elements.contains(where: { $0.replyTo == message }) { return }
                next = found.page.first + found.page.elements.count
                // Read the next page immediately if it exists. Otherwise wait for the transcript to change.
                version = found.page.next == nil ? found.version : nil
            } catch {
                guard error.code == .deadlineExceeded, ContinuousClock.now < end else { throw error }
            }
        }
    }

    func readTokenStream(_ receive: (TokenStream.Chunk) async -> Void) async {
        var attempt: Int64 = 0
        var position: TokenStream.Position = .init()
        var version: UInt64 = 0
        var run: String?
        while !Task.isCancelled {
            // Each chunk counts against the node's memory until it has been handled.
            let client = cluster.countingOnePage()
            defer { client.blobAccount?.close() }
            do throws(OrchestraError) {
                let reply = try await client.grain(TokenStream.self, key: streamKey).query(
                    TokenStream.Read(attempt: attempt, start: position), timeout: .seconds(30), newerThan: version)
                if let found = reply.value?.run, found != run { run = try await workflow.query(GetRunID()).value }
                version = reply.version
                guard let chunk = reply.value, chunk.run == run else { continue }
                if chunk.attempt != attempt { position = TokenStream.Position() }
                position.text += chunk.end.text
                position.reasoning += chunk.end.reasoning
                attempt = chunk.attempt
                if !chunk.isEmpty { await receive(chunk) }
            } catch {
                // The grain's silo is unavailable. Any missed text arrives later with the transcript entry.
                if error.code != .deadlineExceeded { try? await Task.sleep(for: .milliseconds(250)) }
            }
        }
    }

    /// Reports each approval request of the conversation and its descendants once.
    private func readApprovals(_ receive: (ApprovalRequest) -> Void) async {
        var feed = PendingApprovalFeed(workflow)
        var known: Set<String> = []
        await repeatUntilCancelled {
            for request in try await feed.next(waitingUpTo: .seconds(30)) where known.insert(request.id).inserted {
                receive(request)
            }
        }
    }

    /// Reports each reason for a delay once.
    private func readDelays(_ receive: (String) -> Void) async {
        var version: UInt64?
        var known: Set<String> = []
        await repeatUntilCancelled {
            let (status, current) = try await workflow.query(GetStatus(), timeout: .seconds(30), newerThan: version)
            version = current
            if !status.isFinished, let reason = status.error, known.insert(reason).inserted { receive(reason) }
        }
    }

    private func repeatUntilCancelled(_ poll: () async throws -> Void) async {
        while !Task.isCancelled {
            do {
                try await poll()
            } catch {
                // The workflow has not started, or its silo is unavailable. Cancellation ends the pause and the loop.
                if (error as? OrchestraError)?.code != .deadlineExceeded {
                    try? await Task.sleep(for: .milliseconds(250))
                }
            }
        }
    }

    func renewSubscription() async {
        while true {
            do { try await Task.sleep(for: TokenSubscription.timeout / 4) } catch { return }
            // The subscription outlasts a failed renewal, and the next round repeats it.
            _ = try? await subscription.send(TokenSubscription.Renew())
        }
    }
}

/// Merges streamed text and transcript entries into one ordered sequence of events. It performs no I/O.
struct EventMerger {
    /// The progress of a streamed response. It has only a hash of the text, because a response can have thousands of
    /// followers, and what they keep counts toward no limit.
    private struct Streamed {
        let entryIndex: Int
        let attempt: Int64
        var end = TokenStream.Position()
        var calls: [ToolCall]?
        var textHasher = Hasher()

        mutating func append(_ chunk: TokenStream.Chunk) {
            var text = chunk.text
            text.withUTF8 { textHasher.combine(bytes: UnsafeRawBufferPointer($0)) }
            end.text += chunk.end.text
            end.reasoning += chunk.end.reasoning
            calls = chunk.calls
        }

        /// Returns whether the streamed text is the beginning of a text.
        func isPrefix(of text: String) -> Bool {
            var text = text
            var hasher = Hasher()
            text.withUTF8 {
                hasher.combine(bytes: UnsafeRawBufferPointer(rebasing: UnsafeRawBufferPointer($0).prefix(end.text)))
            }
            return hasher.finalize() == textHasher.finalize()
        }
    }

    /// The maximum total size of the chunks that wait for earlier entries, in bytes. They count toward no budget.
    private static let maximumBufferedSize = 32 << 10

    /// The index of the next transcript entry.
    private var next: Int
    /// The part of that entry that has been streamed so far.
    private var streamed: Streamed?
    /// Chunks that arrived before the transcript entries that precede them.
    private var buffered: [TokenStream.Chunk] = []
    /// The index of the last entry whose chunks did not fit into the buffer. Its text arrives with the transcript.
    private var lastSkippedEntry = -1

    private let includesReasoning: Bool

    init(next: Int, includesReasoning: Bool = false) {
        self.next = next
        self.includesReasoning = includesReasoning
    }

    /// Returns the events for a streamed chunk, which continues the current attempt or starts a new one.
    mutating func apply(_ chunk: TokenStream.Chunk) -> [ConversationEvent] {
        // Ignore a late chunk of an entry that was already read from the transcript.
        guard chunk.entryIndex >= next, chunk.entryIndex > lastSkippedEntry else { return [] }
        guard includesReasoning || !chunk.text.isEmpty || chunk.calls != nil else { return [] }
        guard chunk.entryIndex == next else {
            buffer(chunk)
            return []
        }
        var events: [ConversationEvent] = []
        var known = Streamed(entryIndex: chunk.entryIndex, attempt: chunk.attempt)
        if let streamed, streamed.entryIndex == chunk.entryIndex {
            if streamed.attempt == chunk.attempt { known = streamed } else { events.append(.restarted) }
        }
        if includesReasoning, !chunk.reasoning.isEmpty { events.append(.reasoning(chunk.reasoning)) }
        if !chunk.text.isEmpty { events.append(.text(chunk.text)) }
        if known.calls == nil, let calls = chunk.calls { events.append(.calling(calls)) }
        known.append(chunk)
        streamed = known
        return events
    }

    private mutating func buffer(_ chunk: TokenStream.Chunk) {
        buffered.append(chunk)
        guard buffered.reduce(0, { $0 + $1.contentSize }) > EventMerger.maximumBufferedSize else { return }
        buffered = []
        lastSkippedEntry = chunk.entryIndex
    }

    /// Returns the events for the next transcript entry and for any buffered chunks that follow it.
    mutating func apply(_ entry: ConversationEntry) -> [ConversationEvent] {
        let events = settle(entry)
        defer { buffered.removeAll { $0.entryIndex <= next } }
        return buffered.reduce(events) { $0 + ($1.entryIndex == next ? apply($1) : []) }
    }

    private mutating func settle(_ entry: ConversationEntry) -> [ConversationEvent] {
        let entryIndex = next
        next += 1
        let known = streamed?.entryIndex == entryIndex ? streamed.take() : nil
        guard entry.asFailure == nil else { return [] }
        // A summary or a correction takes the place of a response that was discarded.
        guard let message = entry.visibleMessage(includesReasoning: includesReasoning) else {
            return known == nil ? [] : [.restarted]
        }
        if let member = entry.asMember {
            return [.member(member.name, workflowID: member.workflowID, .message(message))]
        }
        guard message.role == .assistant else { return [.message(message)] }
        var events: [ConversationEvent] = []
        var rest = TokenStream.Chunk(
            entryIndex: entryIndex, attempt: 0, text: message.content, reasoning: message.reasoning)
        var hasSentCalls = false
        if let known {
            if known.isPrefix(of: message.content), known.calls ?? message.toolCalls == message.toolCalls {
                rest = rest.suffix(from: known.end)
                hasSentCalls = known.calls != nil
            } else {
                events.append(.restarted)
            }
        }
        if !rest.reasoning.isEmpty { events.append(.reasoning(rest.reasoning)) }
        if !rest.text.isEmpty { events.append(.text(rest.text)) }
        if !hasSentCalls, !message.toolCalls.isEmpty { events.append(.calling(message.toolCalls)) }
        return events + [.message(message)]
    }
}
