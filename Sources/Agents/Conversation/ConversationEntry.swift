import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// One entry of a conversation's transcript.
///
/// The workflow writes each entry once. Workers query the entries, unless the transcript is short enough to be part of
/// the task. ``ModelContext`` selects the entries that a model receives.
///
/// A *turn* begins with the caller's input, and ends with an answer or a failure.
enum ConversationEntry: Sendable {
    static let list = DurableList<ConversationEntry>.written

    /// A message that the caller has supplied, as the input or as its history.
    case input(Input)
    /// The form in which a model receives an input that middleware has changed or withheld.
    case inputReplacement(InputReplacement)
    /// A response that requests tool calls. Their results follow it, in the order of the calls.
    case toolRequest(Response)
    case toolResult(CallResult)
    /// A response that does not match the output schema. Only the model sees it.
    case invalidResponse(Response)
    /// The request to correct an invalid response. Only the model sees it.
    case correction(StoredMessage)
    /// The summary that replaces the first entries for the model.
    case summary(Summary)
    /// The start, the end or the message of a team's member.
    case member(Member)
    /// The final response of a turn.
    case answer(Answer)
    /// The end of a turn that has no answer.
    case failure(Failure)
    /// Marks the earlier entries that a reset of the workflow has discarded.
    case reset(discarded: Range<Int>)
    /// An entry that a later ``reset(discarded:)`` covers. Readers make this case, and it is never stored.
    indirect case discarded(ConversationEntry)

    struct Input: Codable, Sendable {
        var body: StoredMessage
        /// For a user's message to a long-running conversation, the id that its answer refers to.
        var messageID: String?
    }

    struct InputReplacement: Codable, Sendable {
        var body: StoredMessage
        /// The position of the original among the inputs of its turn.
        var position: Int
        var decisions: [MiddlewareDecision] = []
    }

    struct Response: Codable, Sendable {
        var body: StoredMessage
        var usage: TokenUsage?
        /// The request that the response answers, or `nil` if it does not come from a model.
        var call: ModelCall?
        /// Whether callers must not see the reasoning, because the output middleware has not checked it.
        var hidesReasoning = false
        var decisions: [MiddlewareDecision] = []
    }

    struct CallResult: Codable, Sendable {
        var outcome: ToolOutcome
        /// The id of the call, and the content and citations of its ``ToolResult``.
        var body: StoredMessage
        /// The side effect that the model requested.
        var effect: Effect?
        /// The tokens that a called agent has used.
        var usage: TokenUsage?
        /// The agent to which the call has handed off the conversation.
        var handoffTarget: String?
        var decisions: [MiddlewareDecision] = []

        init(_ result: ToolResult, of call: ToolCall) {
            var message = ChatMessage(.tool, parts: result.content.parts, toolCallID: call.id)
            message.citations = result.citations
            outcome = result.outcome
            body = StoredMessage(message)
        }

        var result: ToolResult {
            ToolResult(outcome: outcome, content: MessageContent(body.message.parts), citations: body.message.citations)
        }

        /// The result with a note in place of its content.
        var withoutContent: CallResult {
            var shortened = self
            shortened.body = StoredMessage(
                ChatMessage(.tool, "(The result could not be stored.)", toolCallID: body.message.toolCallID))
            return shortened
        }
    }

    struct Summary: Codable, Sendable {
        var body: StoredMessage
        /// The number of entries at the start of the transcript that the summary replaces.
        var coveredCount: Int
        var usage: TokenUsage?
        var decisions: [MiddlewareDecision] = []
    }

    struct Member: Codable, Sendable {
        enum Stage: Codable, Sendable {
            /// The member has started. Its own entries begin at this index of its transcript.
            case started(firstEntry: Int)
            /// The member's workflow has ended.
            case ended(usage: TokenUsage?)
            case spoke(body: StoredMessage)
        }

        var name: String
        var workflowID: String
        var stage: Stage

        var hasEnded: Bool {
            guard case .ended = stage else { return false }
            return true
        }
    }

    struct Answer: Codable, Sendable {
        /// The id of the user's message.
        var replyTo: String
        var response: Response
    }

    struct Failure: Codable, Sendable {
        /// Whether later turns may send the messages of the failed turn to a model.
        enum Disclosure: Codable, Sendable, Equatable {
            case allowed
            /// The content may have caused the failure, or the input middleware has not checked it.
            case forbidden
            /// The turn was interrupted before this agent's worker said whether the agent has input middleware.
            case dependsOnMiddleware(agent: String)
        }

        /// The id of the user's message.
        var replyTo: String
        var reason: String
        /// The code of the cause, such as `rejected` or `contentFiltered`.
        var cause: OrchestraError.Code?
        var disclosure: Disclosure
        var decisions: [MiddlewareDecision] = []

        var isInterruption: Bool { cause == .interrupted }
        var error: OrchestraError { OrchestraError(.agentFailed, reason, causeCode: cause?.rawValue) }
    }
}

// MARK: - Reading an entry

extension ConversationEntry {
    /// The entry's message in the form that a model receives, if it has one.
    var message: ChatMessage? {
        guard case .toolResult(let call) = self else { return body?.message }
        return call.result.message(answering: call.body.message.toolCallID ?? "")
    }

    /// Returns the message as a caller receives it, or `nil` if callers do not see this entry.
    func visibleMessage(includesReasoning: Bool) -> ChatMessage? {
        switch self {
        case .input, .toolRequest, .toolResult, .member, .answer:
            guard var message = message?.withoutProviderData else { return nil }
            if !includesReasoning || response?.hidesReasoning == true {
                message.parts.removeAll { if case .reasoning = $0 { true } else { false } }
            }
            return message
        case .inputReplacement, .invalidResponse, .correction, .summary, .failure, .reset, .discarded:
            return nil
        }
    }

    /// The entry's response, unless it is of another kind or has been discarded.
    var response: Response? {
        switch self {
        case .toolRequest(let response), .invalidResponse(let response): response
        case .answer(let answer): answer.response
        default: nil
        }
    }

    /// The entry as it was written, even if a reset has discarded it.
    var original: ConversationEntry {
        guard case .discarded(let entry) = self else { return self }
        return entry
    }

    /// The id of the user's message, if the entry ends its turn.
    var replyTo: String? {
        switch self {
        case .answer(let answer): answer.replyTo
        case .failure(let failure): failure.replyTo
        default: nil
        }
    }

    var endsTurn: Bool { replyTo != nil }

    var asInput: Input? {
        guard case .input(let input) = self else { return nil }
        return input
    }

    var asMember: Member? {
        guard case .member(let member) = self else { return nil }
        return member
    }

    var asFailure: Failure? {
        guard case .failure(let failure) = self else { return nil }
        return failure
    }

    /// The tokens that were used to produce the entry. They count even if the entry has been discarded.
    var usage: TokenUsage? {
        switch self {
        case .toolRequest, .invalidResponse, .answer: return response?.usage
        case .toolResult(let result): return result.usage
        case .summary(let summary): return summary.usage
        case .member(let member):
            guard case .ended(let usage) = member.stage else { return nil }
            return usage
        case .discarded(let entry): return entry.usage
        case .input, .inputReplacement, .correction, .failure, .reset: return nil
        }
    }

    /// The decisions that middleware has made on the way to this entry.
    var decisions: [MiddlewareDecision] {
        switch self {
        case .toolRequest, .invalidResponse, .answer: response?.decisions ?? []
        case .inputReplacement(let replacement): replacement.decisions
        case .toolResult(let result): result.decisions
        case .summary(let summary): summary.decisions
        case .failure(let failure): failure.decisions
        case .discarded(let entry): entry.decisions
        case .input, .correction, .member, .reset: []
        }
    }

    /// The stored form of the entry's message, if it has one.
    var body: StoredMessage? {
        switch self {
        case .input(let input): return input.body
        case .inputReplacement(let replacement): return replacement.body
        case .toolRequest, .invalidResponse, .answer: return response?.body
        case .toolResult(let result): return result.body
        case .correction(let body): return body
        case .summary(let summary): return summary.body
        case .member(let member):
            guard case .spoke(let body) = member.stage else { return nil }
            return body
        case .failure, .reset, .discarded: return nil
        }
    }

    /// Returns the entry with another stored form of its message.
    func replacingBody(with body: StoredMessage) -> ConversationEntry {
        func changing<Payload>(_ original: Payload, _ path: WritableKeyPath<Payload, StoredMessage>) -> Payload {
            var payload = original
            payload[keyPath: path] = body
            return payload
        }
        switch self {
        case .input(let input): return .input(changing(input, \.body))
        case .inputReplacement(let replacement): return .inputReplacement(changing(replacement, \.body))
        case .toolRequest(let response): return .toolRequest(changing(response, \.body))
        case .toolResult(let result): return .toolResult(changing(result, \.body))
        case .invalidResponse(let response): return .invalidResponse(changing(response, \.body))
        case .correction: return .correction(body)
        case .summary(let summary): return .summary(changing(summary, \.body))
        case .answer(let answer): return .answer(changing(answer, \.response.body))
        case .member(var member):
            if case .spoke = member.stage { member.stage = .spoke(body: body) }
            return .member(member)
        case .discarded(let entry): return .discarded(entry.replacingBody(with: body))
        case .failure, .reset: return self
        }
    }
}

// MARK: - Storing an entry

/// An entry is stored as a JSON object with one member that names its case.
extension ConversationEntry: Codable {
    private enum CodingKeys: CodingKey {
        case input, inputReplacement, toolRequest, toolResult, invalidResponse, correction, summary, member, answer
        case failure, reset
    }

    init(from decoder: any Decoder) throws {
        let values = try decoder.container(keyedBy: CodingKeys.self)
        guard let key = values.allKeys.first else {
            throw DecodingError.dataCorrupted(
                DecodingError.Context(
                    codingPath: decoder.codingPath, debugDescription: "The transcript entry is of an unknown kind."))
        }
        func payload<Payload: Decodable>() throws -> Payload { try values.decode(Payload.self, forKey: key) }
        switch key {
        case .input: self = .input(try payload())
        case .inputReplacement: self = .inputReplacement(try payload())
        case .toolRequest: self = .toolRequest(try payload())
        case .toolResult: self = .toolResult(try payload())
        case .invalidResponse: self = .invalidResponse(try payload())
        case .correction: self = .correction(try payload())
        case .summary: self = .summary(try payload())
        case .member: self = .member(try payload())
        case .answer: self = .answer(try payload())
        case .failure: self = .failure(try payload())
        case .reset: self = .reset(discarded: try payload())
        }
    }

    func encode(to encoder: any Encoder) throws {
        var values = encoder.container(keyedBy: CodingKeys.self)
        switch self {
        case .input(let input): try values.encode(input, forKey: .input)
        case .inputReplacement(let replacement): try values.encode(replacement, forKey: .inputReplacement)
        case .toolRequest(let response): try values.encode(response, forKey: .toolRequest)
        case .toolResult(let result): try values.encode(result, forKey: .toolResult)
        case .invalidResponse(let response): try values.encode(response, forKey: .invalidResponse)
        case .correction(let body): try values.encode(body, forKey: .correction)
        case .summary(let summary): try values.encode(summary, forKey: .summary)
        case .member(let member): try values.encode(member, forKey: .member)
        case .answer(let answer): try values.encode(answer, forKey: .answer)
        case .failure(let failure): try values.encode(failure, forKey: .failure)
        case .reset(let discarded): try values.encode(discarded, forKey: .reset)
        case .discarded:
            throw EncodingError.invalidValue(
                self,
                EncodingError.Context(
                    codingPath: encoder.codingPath, debugDescription: "A discarded transcript entry cannot be stored."))
        }
    }
}
