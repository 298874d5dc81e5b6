public import OrchestraCore
public import OrchestraModels

/// One message to an agent, with the recorded answer and tool results. It is one line of a dataset.
///
/// ```json
/// {"agent": "desk", "input": "Where is order 17?", "expected": "It arrives today."}
/// ```
public struct EvaluationCase: Codable, Sendable, Hashable {
    /// A call of a tool.
    public struct Call: Codable, Sendable, Hashable {
        /// The tool's name.
        public var name: String
        /// The call's arguments.
        public var arguments: JSONValue
        /// The result that the model received, or `nil` if the call did not run.
        public var result: String?
        /// The call's side effect. A recording keeps it in case a later build no longer has the tool.
        package var effect: Effect?

        /// Creates a call. Each parameter sets the property of the same name.
        public init(_ name: String, arguments: JSONValue, result: String? = nil) {
            self.name = name
            self.arguments = arguments
            self.result = result
        }

        package init(_ call: ToolCall, result: String? = nil, effect: Effect? = nil) {
            let text = call.arguments.isEmpty ? "{}" : call.arguments
            self.init(call.name, arguments: (try? JSONValue(parsing: text)) ?? .string(text), result: result)
            self.effect = effect
        }

        /// The message of a call that failed.
        package var errorMessage: String? { result(after: ToolResultText.errorPrefix) }
        /// The approver's note on a call that was rejected.
        package var rejectionNote: String? { result(after: ToolResultText.rejectionPrefix) }

        /// Whether the call succeeded, or ended in a way that does not rule out its effect.
        package var mayHaveTakenEffect: Bool {
            let unclear = [ToolResultText.withheldPrefix, ToolResultText.unknownOutcome, ToolResultText.interrupted]
            return result != nil && errorMessage == nil && rejectionNote == nil
                || unclear.contains { result(after: $0) != nil }
        }

        private func result(after prefix: String) -> String? {
            result.flatMap { $0.hasPrefix(prefix) ? String($0.dropFirst(prefix.count)) : nil }
        }

        /// Returns whether two calls have the same tool and arguments.
        package func matches(_ other: Call) -> Bool { name == other.name && arguments == other.arguments }
    }

    /// The name of the case in reports. For a recorded conversation, it is `CONVERSATION#TURN`.
    public var id: String?
    /// The name of the agent that receives the message.
    public var agent: String
    /// The messages that precede the input.
    public var history: [ChatMessage]?
    /// The user's message.
    public var input: String
    /// The images and files that accompany the input.
    public var attachments: [Attachment]?
    /// The recorded or desired answer.
    public var expected: String?
    /// The recorded tool calls, whose results answer the same calls in an evaluation.
    public var toolCalls: [Call]?
    /// The token usage of the recorded answer.
    public var usage: TokenUsage?
    /// The total duration of the recorded model requests, in milliseconds.
    public var milliseconds: Int64?

    /// Creates a case. Each parameter sets the property of the same name, and the optional ones default to none.
    public init(
        id: String? = nil, agent: String, history: [ChatMessage]? = nil, input: String, expected: String? = nil,
        toolCalls: [Call]? = nil
    ) {
        self.id = id
        self.agent = agent
        self.history = history
        self.input = input
        self.expected = expected
        self.toolCalls = toolCalls
    }
}

extension RecordedTranscript {
    /// The turns in which a model has responded, each with its number and the agent that began it.
    package var answeredTurns: [(number: Int, agent: String)] {
        turns.enumerated().compactMap { index, range in
            entries[range].first { $0.call != nil && $0.failure == nil }?.call.map { (index + 1, $0.agent) }
        }
    }

    /// Returns a turn as a case, or `nil` if the turn does not exist or no model has responded in it.
    ///
    /// - Parameter number: The turn's number, from 1.
    package func evaluationCase(_ number: Int, of id: String) -> EvaluationCase? {
        guard number >= 1, let range = turns.dropFirst(number - 1).first,
            let first = range.first(where: { entries[$0].call != nil && entries[$0].failure == nil }),
            let agent = entries[first].call?.agent
        else { return nil }
        var history = ModelContext(Array(entries[..<first])).messages.map(\.withoutProviderData)
        guard let input = history.popLast() else { return nil }
        let rest = entries[first...range.upperBound].filter { $0.failure == nil }
        let calls = RecordedTranscript(entries: rest).toolCalls
        var recorded = EvaluationCase(
            id: "\(id)#\(number)", agent: agent, history: history.isEmpty ? nil : history, input: input.content,
            expected: rest.last { $0.replyTo != nil }?.message.content, toolCalls: calls.isEmpty ? nil : calls)
        recorded.attachments = input.attachments.isEmpty ? nil : input.attachments
        // A called agent's tokens are left out, because an evaluation does not call it.
        recorded.usage = rest.reduce(nil) { $0 + ($1.call == nil ? nil : $1.usage) }
        recorded.milliseconds = rest.reduce(0) { $0 + ($1.call?.milliseconds ?? 0) }
        return recorded
    }

    /// The user's messages, in order.
    package var inputs: [String] {
        turns.compactMap { entries[$0].last { $0.isInput == true && $0.failure == nil }?.message.content }
    }

    /// The latest answer.
    package var lastAnswer: String? { entries.last { $0.replyTo != nil && $0.failure == nil }?.message.content }

    /// The team members that have worked on this conversation, with the ids of their workflows.
    package var members: [(name: String, workflowID: String)] {
        entries.compactMap(\.member).filter { $0.stage == .ended }.map { ($0.name, $0.workflowID) }
    }

    /// The tool calls with their results, in order.
    package var toolCalls: [EvaluationCase.Call] {
        entries.indices.filter { entries[$0].failure == nil }.flatMap { index in
            // The results follow their response in the order of its calls.
            zip(entries[index].message.toolCalls, entries[(index + 1)...]).map {
                EvaluationCase.Call($0, result: $1.message.content, effect: $1.effect)
            }
        }
    }

    /// The responses of the model, each with the messages of its own turn that precede it.
    package var responses: [(messages: [ChatMessage], response: ChatMessage)] {
        var responses: [(messages: [ChatMessage], response: ChatMessage)] = []
        var start: Int = 0
        for (index, entry) in entries.enumerated() {
            if entry.call != nil, entry.failure == nil {
                let turn = entries[start..<index].filter { $0.summarizedCount == nil }
                responses.append((ModelContext(turn).messages, entry.message))
            }
            if entry.replyTo != nil { start = index + 1 }
        }
        return responses
    }
}
