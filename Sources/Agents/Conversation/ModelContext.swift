import OrchestraCore
import OrchestraModels

/// The part of a transcript that a model receives. It performs no I/O.
///
/// A *turn* is a caller's message and everything up to its answer or failure. The context consists of the latest
/// summary and the entries that the summary does not cover, with these exceptions:
///
/// - Input appears as the middleware has changed it.
/// - A failed turn is left out if its content may have caused the failure, or if the next turn failed too. An
///   interrupted turn is left out only if the input middleware has not checked it. If an omitted turn has called tools,
///   a note about those calls remains, because their effects have happened.
/// - The current turn's user message is always included, even if a summary covers it.
struct ModelContext {
    /// The reason to compact a conversation, which determines how much of it is summarized.
    enum Urgency {
        /// The context is approaching the window. The latest tool results and the current message are kept.
        case early(window: Int)
        /// The model has reported that the context is too long. If necessary, only the current message is kept.
        case overflow
        /// The earlier turns cannot be sent, so all of them are summarized.
        case earlierTurns
    }

    private struct Item {
        /// The index of the entry in the transcript.
        var index: Int
        var message: ChatMessage
    }

    private let entries: [ConversationEntry]
    private let summary: ChatMessage?
    /// The number of entries that the summary covers.
    private let covered: Int
    /// The messages that the summary does not cover.
    private let items: [Item]
    /// The user message of the current turn.
    private let question: Item?
    /// The index at which the current turn starts.
    private let turnStart: Int

    init(_ entries: [ConversationEntry]) {
        self.entries = entries
        let ends = entries.indices.filter { entries[$0].endsTurn }
        turnStart = ends.last.map { $0 + 1 } ?? 0
        var all: [Item] = []
        for (number, end) in ends.enumerated() {
            let turn = ModelContext.items(in: entries[(number == 0 ? 0 : ends[number - 1] + 1)...end])
            let nextFailure = ends.dropFirst(number + 1).first.flatMap { entries[$0].asFailure }
            let isOmitted = ModelContext.omitsTurn(endingWith: entries[end].asFailure, followedBy: nextFailure)
            all += isOmitted ? ModelContext.note(about: turn) : turn
        }
        let current = ModelContext.items(in: entries[turnStart...])
        question = current.last { entries[$0.index].asInput != nil }
        var latest: ConversationEntry.Summary?
        for case .summary(let summary) in entries { latest = summary }
        summary = latest?.body.message
        let covered = latest?.coveredCount ?? 0
        self.covered = covered
        items = (all + current).filter { $0.index >= covered && ($0.message.role == .tool || !$0.message.isBlank) }
    }

    private static func omitsTurn(
        endingWith failure: ConversationEntry.Failure?, followedBy nextFailure: ConversationEntry.Failure?
    ) -> Bool {
        guard let failure else { return false }
        if failure.disclosure == .forbidden { return true }
        guard let nextFailure else { return false }
        return !failure.isInterruption && !nextFailure.isInterruption
    }

    private static func items(in turn: ArraySlice<ConversationEntry>) -> [Item] {
        var items: [Item] = []
        var inputs: [Int] = []
        for (index, entry) in zip(turn.indices, turn) {
            switch entry {
            case .input(let input):
                inputs.append(items.count)
                items.append(Item(index: index, message: input.body.message))
            case .inputReplacement(let replacement):
                guard replacement.position < inputs.count else { continue }
                items[inputs[replacement.position]].message = replacement.body.message
            case .toolRequest, .toolResult, .invalidResponse, .correction, .member, .answer:
                if let message = entry.message { items.append(Item(index: index, message: message)) }
            case .summary, .failure, .reset, .discarded:
                break
            }
        }
        return items
    }

    private static func note(about turn: [Item]) -> [Item] {
        guard let first = turn.first(where: { !$0.message.toolCalls.isEmpty }) else { return [] }
        let calls = turn.flatMap(\.message.toolCalls).map { "\($0.name) \($0.arguments.truncated(toBytes: 200))" }
        let note = "(I made these tool calls, but then failed to answer: \(calls.joined(separator: "; ")))"
        return turn.filter { $0.index < first.index } + [Item(index: first.index, message: .assistant(note))]
    }

    /// The messages to send after the instructions.
    var messages: [ChatMessage] {
        let isCovered = !items.contains { $0.index == question?.index }
        return [summary, isCovered ? question?.message : nil].compactMap(\.self) + items.map(\.message)
    }

    /// The indices of the entries that ``messages`` needs.
    var usedIndices: [Int] {
        let replacements = entries.indices.dropFirst(min(covered, turnStart)).filter { index in
            if case .inputReplacement = entries[index] { true } else { false }
        }
        return Set(items.map(\.index) + replacements + (question.map { [$0.index] } ?? [])).sorted()
    }

    /// Whether the conversation was compacted since the model's last response.
    var wasJustCompacted: Bool {
        guard case .summary = entries.last else { return false }
        return true
    }

    /// The instructions and tools of the latest model request.
    var latestSetup: ModelCall.Setup? { entries.lazy.compactMap(\.original.response?.call?.setup).last }

    /// The text of the current turn's user message.
    var input: String { question?.message.content ?? "" }

    /// The token usage of the current turn.
    var used: TokenUsage? { entries[turnStart...].reduce(nil) { $0 + $1.usage } }

    /// Whether the previous turn failed in a way that its content may have caused.
    var didPreviousTurnFail: Bool { turnStart > 0 && entries[turnStart - 1].asFailure?.disclosure == .forbidden }

    /// Whether the model has not yet responded in the current turn.
    var isAtStartOfTurn: Bool { items.last?.index == question?.index }

    /// Returns the number of input tokens of the next request, based on the usage of the last response.
    ///
    /// - Parameter bytesPerToken: The assumed size of a token in the later messages. Pass 1 to get an upper bound.
    /// - Returns: `nil` if there is no such usage, or if a handoff, a summary or a failure has changed the prompt.
    func inputTokens(bytesPerToken: Int) -> Int? {
        guard let last = entries.lastIndex(where: { $0.response?.usage != nil }), let usage = entries[last].usage,
            !entries[last...].contains(where: ModelContext.changesPrompt)
        else { return nil }
        return items.filter { $0.index > last }.reduce(usage.totalTokens) {
            $0 + $1.message.promptBytes / bytesPerToken
        }
    }

    /// Returns whether an entry changes the messages or the instructions that the model has already seen.
    private static func changesPrompt(_ entry: ConversationEntry) -> Bool {
        switch entry {
        case .summary, .failure, .reset, .discarded: true
        case .toolResult(let result): result.handoffTarget != nil
        case .input, .inputReplacement, .toolRequest, .invalidResponse, .correction, .member, .answer: false
        }
    }

    /// Returns the number of entries that a new summary should replace, or `nil` if compaction would not help.
    ///
    /// Each result is larger than the previous summary's, so repeated compaction always ends. A tool call is never
    /// separated from its result.
    func compactionPoint(_ urgency: Urgency) -> Int? {
        // The current user message is sent in any case, so summarizing it gains nothing.
        let sizes = items.map { $0.index == question?.index ? 0 : $0.message.promptBytes }
        let total = sizes.reduce(0, +)
        var points: [(index: Int, head: Int, startsTurn: Bool)] = []
        var head: Int = 0
        for (item, size) in zip(items, sizes) {
            if head > 0, item.message.role != .tool { points.append((item.index, head, item.message.role == .user)) }
            head += size
        }
        /// Returns the point that keeps the most within a size, preferably at the start of a turn.
        func point(keeping bytes: Int) -> (index: Int, head: Int, startsTurn: Bool)? {
            let fitting = points.filter { total - $0.head <= bytes }
            return fitting.first(where: \.startsTurn) ?? fitting.first ?? points.last
        }
        // If only a summary precedes the current message, that summary may itself be the problem.
        let summaryOnly = summary == nil ? nil : question.flatMap { $0.index > covered ? $0.index : nil }
        switch urgency {
        case .earlierTurns: return points.first { $0.index == question?.index }?.index ?? summaryOnly
        case .overflow: return point(keeping: total / 3)?.index ?? (total > 0 ? entries.count : summaryOnly)
        case .early(let window):
            let bytes = window * TokenEstimate.bytesPerToken
            // If most of the prompt is instructions and tools, a summary would lose detail and gain little.
            return point(keeping: min(bytes / 4, total / 3)).flatMap { $0.head >= bytes / 8 ? $0.index : nil }
        }
    }

    /// Returns the text to summarize, one message per element.
    func lines(before point: Int) -> [String] {
        let lines = items.filter { $0.index < point }.map(\.message).map { message in
            let extras =
                message.attachments.map { "[\($0.label)]" }
                + message.toolCalls.map { "[Calls \($0.name) \($0.arguments)]" }
            return "\(message.role): " + ([message.content] + extras).filter { !$0.isEmpty }.joined(separator: " ")
        }
        return (summary.map { [$0.content] } ?? []) + lines
    }
}

extension [ConversationEntry] {
    /// Keeps the turns that were interrupted before input middleware could check them from reaching a model.
    ///
    /// - Parameter exempt: An agent that is known to have no input middleware.
    mutating func withholdUncheckedTurns(exceptThoseOf exempt: String? = nil) {
        for index in indices {
            guard var failure = self[index].asFailure, case .dependsOnMiddleware(let agent) = failure.disclosure,
                agent != exempt
            else { continue }
            failure.disclosure = .forbidden
            self[index] = .failure(failure)
        }
    }
}
