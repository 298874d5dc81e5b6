import Foundation
import OrchestraAgents
import OrchestraCore
import OrchestraModels
import OrchestraWorkflows

/// One answer of an agent or a person.
struct Contribution: Sendable {
    var speaker: String
    var text: String
    /// The agent's answer, or `nil` if a person has spoken.
    var answer: AgentAnswer?
    /// Whether a person has not replied in time, so that the text only reports that.
    var isTimedOut = false

    var isFailure: Bool { answer?.isFailure == true }
    /// The text as it appears in the transcript.
    var message: String { isFailure ? "Error: \(text)" : text }

    /// Throws the agent's failure, if it has failed.
    func check() throws(OrchestraError) {
        guard isFailure else { return }
        throw OrchestraError(
            .agentFailed, "The agent \"\(speaker)\" failed: \(text)",
            cause: answer?.failureCause.map { OrchestraError($0, "") })
    }
}

/// The transcript, the token usage and the termination conditions that the members of a team share during one task.
struct Discussion: Sendable {
    /// The maximum size of a task's messages, and of the history before them, in bytes of JSON. No model reads more
    /// text, and the silo makes a copy for each member's request.
    private static let maximumSize = 8 << 20

    let team: TeamDefinition
    let context: WorkflowContext
    /// The task, and the messages that have followed it.
    private(set) var messages: [ChatMessage] = []
    /// The members' messages, without those that only report a missing reply.
    private(set) var replies: [ChatMessage] = []

    private let history: [ChatMessage]
    private let prefix: String
    private let startedAt: Timestamp
    /// The unused tokens, and the unused money in millionths. `nil` means that there is no limit.
    private var remaining: (tokens: Int?, micros: Int64?)
    private var signalChecks = 0
    /// The size of ``messages`` and of the coordinator's answers, in bytes of JSON.
    private var size = 0

    init(team: TeamDefinition, request: AgentRequest, prefix: String, context: WorkflowContext) throws {
        self.team = team
        self.context = context
        self.prefix = prefix
        history = try Discussion.latestMessages(of: request.history)
        startedAt = context.now
        remaining = (
            [team.maxTokens, request.limits?.maxTokens].compactMap(\.self).min().map { max($0, 0) },
            [team.maxCost, request.limits?.maxCost].compactMap { $0?.micros }.min().map { max($0, 0) }
        )
        try append(.user(request.input, attachments: request.attachments))
    }

    /// Returns the size of a message in bytes. It derives from the JSON, so it covers every field.
    private static func encodedSize(of message: ChatMessage) throws -> Int { try JSONEncoder().encode(message).count }

    /// Returns as many of the latest messages as fit into ``maximumSize``.
    private static func latestMessages(of history: [ChatMessage]) throws -> [ChatMessage] {
        var size = 0
        for index in history.indices.reversed() {
            size += try encodedSize(of: history[index])
            if size > maximumSize { return Array(history[(index + 1)...]) }
        }
        return history
    }

    private mutating func append(_ message: ChatMessage) throws {
        try count(message)
        messages.append(message)
    }

    private mutating func count(_ message: ChatMessage) throws {
        size += try Discussion.encodedSize(of: message)
        guard size <= Discussion.maximumSize else {
            throw OrchestraError(
                .tooLarge, "The messages of the team \"\(team.name)\" have more than \(Discussion.maximumSize) bytes.",
                nextStep: "Upload long texts and large files as blobs, and attach them.")
        }
    }

    /// The number of messages that members have written.
    var memberMessageCount: Int { messages.count { $0.role == .assistant } }

    /// Returns the full name of a step. It never equals the name of a step of the surrounding conversation.
    func step(_ name: String) -> String { "\(prefix.isEmpty ? "\(team.name): " : prefix)\(name)" }

    // MARK: Limits

    /// Returns an equal share of the unused tokens and money.
    ///
    /// - Parameter reserved: The shares of the members who are still working.
    func limits(sharedAmong count: Int = 1, reserved: [AgentLimits] = []) -> AgentLimits {
        let tokens = remaining.tokens.map { reserved.reduce($0) { $0 - ($1.maxTokens ?? 0) } }
        let micros = remaining.micros.map { reserved.reduce($0) { $0 - ($1.maxCost?.micros ?? 0) } }
        return AgentLimits(
            maxTurns: .max, maxToolCalls: .max, maxTokens: tokens.map { max($0, 0) / count },
            maxCost: micros.map { Money(micros: max($0, 0) / Int64(count)) })
    }

    mutating func charge(_ contribution: Contribution) {
        guard let usage = contribution.answer?.usage else { return }
        remaining = (
            remaining.tokens.map { max($0 - usage.totalTokens, 0) },
            remaining.micros.map { max($0 - (usage.cost?.micros ?? 0), 0) }
        )
    }

    // MARK: Asking members

    /// Returns the discussion as one member sees it. The messages of others are user messages that start with a name.
    ///
    /// - Parameters:
    ///   - member: The member whose own messages are assistant messages, if any.
    ///   - instruction: A user message to add at the end.
    func request(for member: String?, followedBy instruction: String? = nil) -> AgentRequest {
        var seen = (history + messages).map { message in
            guard message.role == .assistant else { return message }
            if let member, message.name == member { return .assistant(message.content) }
            return ChatMessage.user("\(message.name ?? team.name): \(message.content)")
        }
        if let text = instruction ?? (seen.last?.role == .user ? nil : "Continue.") { seen.append(.user(text)) }
        let last = seen.removeLast()
        return AgentRequest(last.content, attachments: last.attachments, history: seen)
    }

    /// Asks a member, adds the answer to the transcript and returns it.
    ///
    /// - Throws: `OrchestraError` with `agentFailed` if the member fails.
    mutating func ask(_ member: TeamDefinition.Member, _ request: AgentRequest) async throws -> String {
        let contribution = try await contribution(
            of: member, request, limits: limits(), step: "\(member.name) \(memberMessageCount + 1)")
        charge(contribution)
        try contribution.check()
        try await add(contribution)
        return contribution.text
    }

    /// Asks the manager or the moderator. Listeners do not receive its answer, and the transcript does not keep it.
    mutating func askCoordinator(_ original: AgentRequest, step name: String) async throws -> AgentAnswer {
        var request = original
        request.limits = limits()
        let answer = try await context.callSubagent(
            team.coordinator, request, budget: team.budget, isStreamed: false, step: step(name))
        let contribution = Contribution(speaker: team.coordinator, text: answer.text, answer: answer)
        charge(contribution)
        try contribution.check()
        // A manager's own conversation keeps the answer.
        try count(.assistant(answer.text))
        return answer
    }

    /// Asks a member without changing the discussion, so that several members can work at the same time.
    func contribution(
        of member: TeamDefinition.Member, _ original: AgentRequest, limits: AgentLimits, step name: String
    ) async throws -> Contribution {
        guard let person = member.person else {
            var request = original
            request.limits = limits
            let answer = try await context.callSubagent(member.name, request, budget: team.budget, step: step(name))
            return Contribution(speaker: member.name, text: answer.text, answer: answer)
        }
        let recent = (original.history.suffix(4).map(\.content) + [original.input]).joined(separator: "\n\n")
        let decision = try await ask(
            person, "The team \(team.name) is waiting for \(person.name). Write your message as the note.",
            details: String(recent.unicodeScalars.suffix(20_000)), isAuthorization: false, step: name)
        if decision.isTimedOut { return Contribution(speaker: member.name, text: "(No reply.)", isTimedOut: true) }
        let text = decision.message ?? (decision.isApproved ? "Approved." : "Rejected.")
        return Contribution(speaker: member.name, text: text)
    }

    /// Sends a person an approval request. Self-approval is allowed unless `isAuthorization` is `true`.
    func ask(
        _ person: Team.Person, _ question: String, details: String, isAuthorization: Bool, step name: String
    ) async throws -> Approval {
        guard let group = person.group else {
            return try await context.requestConfirmation(
                question, details: details, timeout: person.timeout, step: step(name))
        }
        return try await context.requestApproval(
            question, details: details, approvers: group, timeout: person.timeout, allowsSelfApproval: !isAuthorization,
            step: step(name))
    }

    /// Adds a member's message to the transcript.
    mutating func add(_ contribution: Contribution) async throws {
        let name = step("message #\(memberMessageCount + 1)")
        let message = ChatMessage(.assistant, contribution.message, name: contribution.speaker)
        try append(message)
        if !contribution.isTimedOut { replies.append(message) }
        guard let answer = contribution.answer else {
            return try await context.addMessage(contribution.text, from: contribution.speaker, step: name)
        }
        try await context.addMessage(answer, step: name)
    }

    // MARK: Steering and termination

    /// Adds the `steer` signals that have arrived as user messages, and returns their text if there were any.
    mutating func receiveSteering() async throws -> String? {
        var notes: [String] = []
        while true {
            signalChecks += 1
            guard let note = try await context.pollSignal("steer", step: step("steer #\(signalChecks)")) else { break }
            try await addInstruction(note, from: "user", step: "steer #\(signalChecks) (added)")
            notes.append(note)
        }
        return notes.isEmpty ? nil : notes.joined(separator: "\n")
    }

    /// Adds a person's text to the transcript under a name. The members receive it as a user message.
    mutating func addInstruction(_ text: String, from speaker: String, step name: String) async throws {
        try append(.user(text))
        try await context.addMessage(text, from: speaker, step: step(name))
    }

    /// Whether the time of a timeout condition has passed.
    var hasTimedOut: Bool {
        team.conditions.contains {
            if case .timeout(let seconds) = $0 { context.now >= startedAt + .seconds(seconds) } else { false }
        }
    }

    /// Returns whether a termination condition holds. Call this method once after each member's message.
    func isOver() async throws -> Bool {
        var hasFunction = false
        for condition in team.conditions {
            switch condition {
            case .maxMessages(let count): if memberMessageCount >= count { return true }
            case .timeout: if hasTimedOut { return true }
            case .function: hasFunction = true
            case .mentions(let text, let speaker):
                guard let last = messages.last, speaker == nil || last.name == speaker else { continue }
                if last.content.contains(text) { return true }
            }
        }
        guard hasFunction else { return false }
        return try await TeamRules.check(messages: messages).evaluate(
            team: team.name, step: step("termination #\(memberMessageCount)"), context)
    }
}

extension Approval {
    /// The text that the person has written, if any.
    var message: String? { [note, edited].lazy.compactMap(\.self).first { !$0.allSatisfy(\.isWhitespace) } }
}
