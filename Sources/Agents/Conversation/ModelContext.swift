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
    /// Whether the messages from before the last response have changed since the model saw them.
    private let isRewritten: Bool

    init(_ entries: [ConversationEntry]) {
        self.entries = entries
        let ends = entries.indices.filter { entries[$0].replyTo != nil }
        turnStart = ends.last.map { $0 + 1 } ?? 0
        var all: [Item] = []
        for (number, end) in ends.enumerated() {
            let turn = ModelContext.items(in: entries[(number == 0 ? 0 : ends[number - 1] + 1)...end])
            let didNextFail = ends.dropFirst(number + 1).first.map { entries[$0].failedWithoutInterruption } ?? false
            let isOmitted =
                entries[end].failure != nil
                && (entries[end].omitsTurn == true || didNextFail && entries[end].failedWithoutInterruption)
            all += isOmitted ? ModelContext.note(about: turn) : turn
        }
        let current = ModelContext.items(in: entries[turnStart...])
        question = current.last { entries[$0.index].isInput == true }
        let latest = entries.lastIndex { $0.summarizedCount != nil && $0.failure == nil }
        summary = latest.map { entries[$0].message }
        let covered = latest.flatMap { entries[$0].summarizedCount } ?? 0
        self.covered = covered
        items = (all + current).filter { $0.index >= covered && ($0.message.role == .tool || !$0.message.isBlank) }
        let lastResponse = entries.lastIndex { $0.message.role == .assistant && $0.usage != nil } ?? 0
        isRewritten = entries[lastResponse...].contains { $0.summarizedCount != nil || $0.failure != nil }
    }

    private static func items(in turn: ArraySlice<ConversationEntry>) -> [Item] {
        var items: [Item] = []
        var inputs: [Int] = []
        for (index, entry) in zip(turn.indices, turn) where entry.failure == nil && entry.summarizedCount == nil {
            if let position = entry.replacedInput {
                if position < inputs.count { items[inputs[position]].message = entry.message }
                continue
            }
            if entry.isInput == true { inputs.append(items.count) }
            items.append(Item(index: index, message: entry.message))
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
        let replacements = entries.indices.filter { $0 >= min(covered, turnStart) && entries[$0].replacedInput != nil }
        return Set(items.map(\.index) + replacements + (question.map { [$0.index] } ?? [])).sorted()
    }

    /// Whether the conversation was compacted since the model's last response.
    var wasJustCompacted: Bool { entries.last?.summarizedCount != nil }

    /// The instructions and tools of the latest model request.
    var latestSetup: ModelCall.Setup? { entries.last { $0.call?.setup != nil }?.call?.setup }

    /// The text of the current turn's user message.
    var input: String { question?.message.content ?? "" }

    /// The token usage of the current turn.
    var used: TokenUsage? { entries[turnStart...].reduce(nil) { $0 + $1.usage } }

    /// Whether the previous turn failed in a way that its content may have caused.
    var didPreviousTurnFail: Bool { turnStart > 0 && entries[turnStart - 1].omitsTurn == true }

    /// Whether the model has not yet responded in the current turn.
    var isAtStartOfTurn: Bool { items.last?.index == question?.index }

    /// Returns the number of input tokens of the next request, based on the usage of the last response.
    ///
    /// - Parameter bytesPerToken: The assumed size of a token in the later messages. Pass 1 to get an upper bound.
    /// - Returns: `nil` if there is no such usage, or if a handoff, a summary or a failure has changed the prompt.
    func inputTokens(bytesPerToken: Int) -> Int? {
        guard !isRewritten, let last = entries.lastIndex(where: { $0.usage != nil && $0.message.role == .assistant }),
            let usage = entries[last].usage,
            !entries[last].message.toolCalls.contains(where: { $0.name.hasPrefix(AgentTool.handoffVerb) })
        else { return nil }
        return items.filter { $0.index > last }.reduce(usage.totalTokens) {
            $0 + $1.message.promptBytes / bytesPerToken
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
