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
        /// The tool's output, or the explanation if the call has not succeeded. It is `nil` if the call did not run.
        public var result: String?
        /// The way in which the call has ended, or `nil` if it did not run. In a dataset, the default is `succeeded`
        /// for a call that has a result.
        public var outcome: ToolOutcome?
        /// The call's side effect. A recording keeps it in case a later build no longer has the tool.
        package var effect: Effect?

        /// Creates a call.
        ///
        /// - Parameters:
        ///   - name: The tool's name.
        ///   - arguments: The call's arguments.
        ///   - result: The tool's output or the explanation. By default, the call did not run.
        ///   - outcome: The way in which a call with a result has ended. The default is `succeeded`.
        public init(_ name: String, arguments: JSONValue, result: String? = nil, outcome: ToolOutcome = .succeeded) {
            self.name = name
            self.arguments = arguments
            self.result = result
            self.outcome = result == nil ? nil : outcome
        }

        /// Creates a call that did not run.
        package init(_ call: ToolCall, effect: Effect? = nil) {
            let text = call.arguments.isEmpty ? "{}" : call.arguments
            // A model may write arguments that are not JSON. They are kept as text.
            self.init(call.name, arguments: (try? JSONValue(parsing: text)) ?? .string(text))
            self.effect = effect
        }

        public init(from decoder: any Decoder) throws {
            let values = try decoder.container(keyedBy: CodingKeys.self)
            let outcome = try values.decodeIfPresent(ToolOutcome.self, forKey: .outcome)
            self.init(
                try values.decode(String.self, forKey: .name),
                arguments: try values.decode(JSONValue.self, forKey: .arguments),
                result: try values.decodeIfPresent(String.self, forKey: .result), outcome: outcome ?? .succeeded)
            effect = try values.decodeIfPresent(Effect.self, forKey: .effect)
            // Only exports have effects. Those of development versions had the outcome only in the result's text.
            guard effect == nil || result == nil || outcome != nil else {
                throw DecodingError.dataCorruptedError(
                    forKey: .outcome, in: values,
                    debugDescription: "A call with an effect needs an outcome. Add one, or export the run again.")
            }
        }

        /// The outcome together with the result, or `nil` if the call did not run.
        var toolResult: ToolResult? {
            get { result.map { ToolResult(outcome: outcome ?? .succeeded, content: MessageContent($0)) } }
            set {
                result = newValue?.content.text
                outcome = newValue?.outcome
            }
        }

        /// Whether the call succeeded, or ended in a way that does not rule out its effect.
        package var mayHaveTakenEffect: Bool {
            switch toolResult?.outcome {
            case .succeeded, .interrupted, .unknown: true
            case .failed, .rejected, nil: false
            }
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

extension EvaluationCase.Call {
    /// The maximum number of JSON values in the arguments of one case's calls, and in those of one new response to it.
    /// Workers and silos keep them parsed, and each step decodes them again.
    private static let maximumValues = 10_000

    package static let limitDescription =
        "The arguments of a case's tool calls can have at most \(maximumValues) JSON values."

    /// Returns whether calls are small enough for an evaluation.
    package static func areWithinLimit(_ calls: [EvaluationCase.Call]) -> Bool {
        calls.reduce(0) { $0 + $1.arguments.valueCount } <= maximumValues
    }
}

extension JSONValue {
    /// The number of values in this value, including itself.
    fileprivate var valueCount: Int {
        switch self {
        case .null, .bool, .number, .string: 1
        case .array(let elements): elements.reduce(1) { $0 + $1.valueCount }
        case .object(let members): members.reduce(1) { $0 + $1.value.valueCount }
        }
    }
}

extension RecordedTranscript {
    /// The approximate memory that the values in ``toolCalls`` need beyond their text, in bytes.
    package var parsedArgumentsSize: Int {
        let valueCount = entries.reduce(0) { $0 + ($1.response?.body.message.embeddedValueCount ?? 0) }
        return valueCount * JSONMeasurement.elementSize
    }

    /// The turns in which a model has responded, each with its number and the agent that began it.
    package var answeredTurns: [(number: Int, agent: String)] {
        turns.enumerated().compactMap { index, range in
            entries[range].lazy.compactMap(\.response?.call).first.map { (index + 1, $0.agent) }
        }
    }

    /// Returns a turn as a case, or `nil` if the turn does not exist or no model has responded in it.
    ///
    /// - Parameter number: The turn's number, from 1.
    package func evaluationCase(_ number: Int, of id: String) -> EvaluationCase? {
        guard number >= 1, let range = turns.dropFirst(number - 1).first,
            let first = range.first(where: { entries[$0].response?.call != nil }),
            let agent = entries[first].response?.call?.agent
        else { return nil }
        var earlier = Array(entries[..<first])
        earlier.withholdUncheckedTurns()
        var history = ModelContext(earlier).messages.map(\.withoutProviderData)
        guard let input = history.popLast() else { return nil }
        let rest = RecordedTranscript(entries: Array(entries[first...range.upperBound]))
        let calls = rest.toolCalls
        var recorded = EvaluationCase(
            id: "\(id)#\(number)", agent: agent, history: history.isEmpty ? nil : history, input: input.content,
            expected: rest.lastAnswer, toolCalls: calls.isEmpty ? nil : calls)
        recorded.attachments = input.attachments.isEmpty ? nil : input.attachments
        // A called agent's tokens are left out, because an evaluation does not call it.
        let responses = rest.entries.compactMap(\.response)
        recorded.usage = responses.reduce(nil) { $0 + $1.usage }
        recorded.milliseconds = responses.reduce(0) { $0 + ($1.call?.milliseconds ?? 0) }
        return recorded
    }

    /// The user's messages, in order.
    package var inputs: [String] {
        turns.compactMap { entries[$0].compactMap(\.asInput).last?.body.message.content }
    }

    /// The latest answer.
    package var lastAnswer: String? {
        for case .answer(let answer) in entries.reversed() { return answer.response.body.message.content }
        return nil
    }

    /// The team members that have worked on this conversation, with the ids of their workflows.
    package var members: [(name: String, workflowID: String)] {
        entries.compactMap(\.original.asMember).filter(\.hasEnded).map { ($0.name, $0.workflowID) }
    }

    /// The tool calls that have ended, with their results, in order.
    package var toolCalls: [EvaluationCase.Call] {
        var calls: [EvaluationCase.Call] = []
        var unanswered: ArraySlice<ToolCall> = []
        for entry in entries {
            if case .toolRequest(let response) = entry { unanswered = response.body.message.toolCalls[...] }
            guard case .toolResult(let ending) = entry, let requested = unanswered.popFirst() else { continue }
            var call = EvaluationCase.Call(requested, effect: ending.effect)
            call.toolResult = ending.result
            calls.append(call)
        }
        return calls
    }

    /// The responses of the model, each with the messages of its own turn that precede it.
    package var responses: [(messages: [ChatMessage], response: ChatMessage)] {
        var responses: [(messages: [ChatMessage], response: ChatMessage)] = []
        var turn: [ConversationEntry] = []
        for entry in entries {
            if let response = entry.response, response.call != nil {
                responses.append((ModelContext(turn).messages, response.body.message))
            }
            if case .summary = entry { continue }
            turn = entry.endsTurn ? [] : turn + [entry]
        }
        return responses
    }
}
