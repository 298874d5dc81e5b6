import OrchestraAgents
import OrchestraCore
import OrchestraWorkflows

extension API {
    /// The events of `POST /v1/conversations/{id}`.
    static let conversationEvents: [any APIEvent.Type] = [
        TextEvent.self, ReasoningEvent.self, RestartedEvent.self, CallingEvent.self, Message.self, DelayedEvent.self,
        ApprovalRequest.self, MemberEvent.self, AnswerEvent.self, FailureEvent.self,
    ]

    /// The next piece of the agent's text.
    struct TextEvent: APIEvent {
        static let eventName = "text"

        var text: String
    }

    /// The next piece of the model's reasoning.
    struct ReasoningEvent: APIEvent {
        static let eventName = "reasoning"

        var text: String
    }

    /// The text since the last message is void, because the model is answering again.
    struct RestartedEvent: APIEvent {
        static let eventName = "restarted"

        init() {}
        init(from decoder: any Decoder) throws { _ = try Empty(from: decoder) }
    }

    /// The model has requested tools.
    struct CallingEvent: APIEvent {
        static let eventName = "calling"

        var toolCalls: [Message.ToolCall]
    }

    /// The answer is delayed, for example because a model request is being retried.
    struct DelayedEvent: APIEvent {
        static let eventName = "delayed"

        var reason: String
    }

    /// An event of a team's member.
    struct MemberEvent: APIEvent {
        static let eventName = "member"

        /// The data of any of the conversation events.
        struct Data: APIValue, JSONUnion {
            var value: JSONValue

            static var alternatives: [any Decodable.Type] { conversationEvents }

            init(_ event: EncodedEvent) { value = event.data }
            init(from decoder: any Decoder) throws { value = try JSONValue(from: decoder) }
            func encode(to encoder: any Encoder) throws {
                var container = encoder.singleValueContainer()
                try container.encode(value)
            }
        }

        var name: String
        var workflowId: String
        /// The name of the member's event.
        var event: String
        var data: Data
    }

    /// The agent's complete answer, which ends the stream.
    struct AnswerEvent: APIEvent {
        static let eventName = "answer"

        var text: String
        var usage: Usage
    }

    /// The error that ends the stream.
    struct FailureEvent: APIEvent {
        static let eventName = "failure"

        var message: String
        @Nullable var nextStep: String?
        var code: String
        /// The code of the error that caused this one.
        @Nullable var cause: String?
    }
}

extension API.FailureEvent {
    init(_ error: OrchestraError) {
        self.init(
            message: error.message, nextStep: error.nextStep, code: error.code.rawValue,
            cause: error.causeCode?.rawValue)
    }
}

extension ConversationEvent {
    /// The event as the HTTP API and the WebSocket protocol send it.
    var encoded: API.EncodedEvent {
        switch self {
        case .text(let text): return API.EncodedEvent(API.TextEvent(text: text))
        case .reasoning(let text): return API.EncodedEvent(API.ReasoningEvent(text: text))
        case .restarted: return API.EncodedEvent(API.RestartedEvent())
        case .calling(let calls):
            return API.EncodedEvent(API.CallingEvent(toolCalls: calls.map(API.Message.ToolCall.init)))
        case .message(let message): return API.EncodedEvent(API.Message(message))
        case .delayed(let reason): return API.EncodedEvent(API.DelayedEvent(reason: reason))
        case .approvalRequested(let request): return API.EncodedEvent(API.ApprovalRequest(request))
        case .member(let name, let id, let event):
            let inner = event.encoded
            return API.EncodedEvent(
                API.MemberEvent(name: name, workflowId: id, event: inner.name, data: API.MemberEvent.Data(inner)))
        }
    }
}
