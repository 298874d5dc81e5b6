import OrchestraCore

// The parts of OpenAI's formats that the gateway reads and writes. Clients send many other fields, which are ignored.

extension API {
    struct ModelList: APIValue {
        var object = "list"
        var data: [Model]
    }

    /// An agent, presented as a model.
    struct Model: APIValue {
        var id: String
        var object = "model"
        var created = 0
        var ownedBy = "orchestra"
        var description: String

        enum CodingKeys: String, CodingKey {
            case id, object, created, description
            case ownedBy = "owned_by"
        }
    }

    struct OpenAIError: APIValue {
        var message: String
        var type: String
        @Nullable var param: String?
        var code: String
    }

    /// A message of a request. Items of other kinds, such as tool calls, have a type instead of a role.
    struct InputMessage: APIValue {
        var role: String?
        var type: String?
        var content: StringOr<[StringOr<InputPart>]>?
    }

    /// A text, an image or a file in a message.
    struct InputPart: APIValue {
        struct Image: APIValue {
            var url: String?
        }

        struct File: APIValue {
            var filename: String?
            var fileID: String?
            var fileData: String?
            var fileURL: String?

            enum CodingKeys: String, CodingKey {
                case filename
                case fileID = "file_id"
                case fileData = "file_data"
                case fileURL = "file_url"
            }
        }

        var type: String?
        var text: String?
        var refusal: String?
        var imageURL: StringOr<Image>?
        /// The file in the Chat Completions API. The Responses API has its fields in the part itself.
        var file: File?
        var filename: String?
        var fileID: String?
        var fileData: String?
        var fileURL: String?

        enum CodingKeys: String, CodingKey {
            case type, text, refusal, file, filename
            case imageURL = "image_url"
            case fileID = "file_id"
            case fileData = "file_data"
            case fileURL = "file_url"
        }
    }

    /// An option of which only the kind matters, such as a response format.
    struct TypedOption: APIValue, Equatable {
        var type: String?
    }

    // MARK: Chat Completions

    struct ChatCompletionRequest: APIRequest {
        struct StreamOptions: APIValue {
            var includeUsage: Bool?

            enum CodingKeys: String, CodingKey {
                case includeUsage = "include_usage"
            }
        }

        static let replacesUnpairedSurrogates = true
        static let ignoresUnknownFields = true

        /// The agent's name.
        var model: String
        var messages: [InputMessage]
        var stream: Bool?
        /// Whether the conversation is kept after it has been answered. The default is `true`.
        var store: Bool?
        var streamOptions: StreamOptions?
        var includeReasoning: Bool?
        var choiceCount: Int?
        var toolChoice: StringOr<TypedOption>?
        var functionCall: StringOr<TypedOption>?
        var responseFormat: TypedOption?

        enum CodingKeys: String, CodingKey {
            case model, messages, store, stream
            case streamOptions = "stream_options"
            case includeReasoning = "include_reasoning"
            case choiceCount = "n"
            case toolChoice = "tool_choice"
            case functionCall = "function_call"
            case responseFormat = "response_format"
        }

        static var constraints: [FieldConstraint] {
            [FieldConstraint(CodingKeys.messages, .notEmpty, .maximumCount(WorkflowAdmission.maximumMessages))]
        }
    }

    /// A whole completion, or one chunk of a stream.
    struct ChatCompletion: APIEvent {
        /// The name that Server-Sent Events give to an event without a name.
        static let eventName = "message"

        struct Choice: APIValue {
            var index = 0
            /// The answer, in a whole completion.
            var message: Message?
            /// The next part of the answer, in a chunk.
            var delta: Delta?
            @Nullable var logprobs: Empty?
            @Nullable var finishReason: String?

            enum CodingKeys: String, CodingKey {
                case index, message, delta, logprobs
                case finishReason = "finish_reason"
            }
        }

        struct Message: APIValue {
            var role = "assistant"
            var content: String
            @Nullable var refusal: String?
            var reasoningContent: String?

            enum CodingKeys: String, CodingKey {
                case role, content, refusal
                case reasoningContent = "reasoning_content"
            }
        }

        struct Delta: APIValue {
            var role: String?
            var content: String?
            var reasoningContent: String?

            enum CodingKeys: String, CodingKey {
                case role, content
                case reasoningContent = "reasoning_content"
            }
        }

        struct Usage: APIValue {
            var promptTokens: Int
            var completionTokens: Int
            var totalTokens: Int
            var promptDetails: InputTokenDetails
            var completionDetails: OutputTokenDetails

            enum CodingKeys: String, CodingKey {
                case promptTokens = "prompt_tokens"
                case completionTokens = "completion_tokens"
                case totalTokens = "total_tokens"
                case promptDetails = "prompt_tokens_details"
                case completionDetails = "completion_tokens_details"
            }
        }

        var id: String
        var object: String
        /// The time in seconds since 1970.
        var created: Int
        var model: String
        var choices: [Choice]
        var usage: Usage?
    }

    /// The event that ends the stream of a completion that has failed.
    struct ChatCompletionFailure: APIEvent {
        static let eventName = ChatCompletion.eventName

        var error: OpenAIError
    }

    struct InputTokenDetails: APIValue {
        var cachedTokens: Int
        var cacheWriteTokens: Int?

        enum CodingKeys: String, CodingKey {
            case cachedTokens = "cached_tokens"
            case cacheWriteTokens = "cache_write_tokens"
        }
    }

    struct OutputTokenDetails: APIValue {
        var reasoningTokens: Int

        enum CodingKeys: String, CodingKey {
            case reasoningTokens = "reasoning_tokens"
        }
    }

    // MARK: Responses

    struct ResponseRequest: APIRequest {
        struct TextOptions: APIValue {
            var format: TypedOption?
        }

        /// A reference to something that is stored at OpenAI.
        struct StoredObject: APIValue {
            var id: String?
        }

        static let replacesUnpairedSurrogates = true
        static let ignoresUnknownFields = true

        /// The agent's name.
        var model: String
        var input: StringOr<[InputMessage]>
        var instructions: String?
        var previousResponseID: String?
        var stream: Bool?
        /// Whether the response is kept after it has been returned. The default is `true`.
        var store: Bool?
        var text: TextOptions?
        var toolChoice: StringOr<TypedOption>?
        // These fields are read only to reject them.
        var background: Bool?
        var conversation: StringOr<StoredObject>?
        var prompt: StoredObject?

        enum CodingKeys: String, CodingKey {
            case model, input, instructions, store, stream, text, background, conversation, prompt
            case previousResponseID = "previous_response_id"
            case toolChoice = "tool_choice"
        }

        static var constraints: [FieldConstraint] {
            [FieldConstraint(CodingKeys.input, .maximumCount(WorkflowAdmission.maximumMessages))]
        }
    }

    struct ModelResponse: APIValue {
        enum Status: String, APIValue, CaseIterable {
            case inProgress = "in_progress"
            case completed, failed
        }

        struct Message: APIValue {
            var id: String
            var type = "message"
            var role = "assistant"
            var status: Status
            var content: [Text]
        }

        struct Text: APIValue {
            var type = "output_text"
            var text: String
            var annotations: [Empty] = []
        }

        struct Failure: APIValue {
            var code = "server_error"
            var message: String
        }

        struct Usage: APIValue {
            var inputTokens: Int
            var inputDetails: InputTokenDetails
            var outputTokens: Int
            var outputDetails: OutputTokenDetails
            var totalTokens: Int

            enum CodingKeys: String, CodingKey {
                case inputTokens = "input_tokens"
                case inputDetails = "input_tokens_details"
                case outputTokens = "output_tokens"
                case outputDetails = "output_tokens_details"
                case totalTokens = "total_tokens"
            }
        }

        var id: String
        var object = "response"
        /// The time in seconds since 1970.
        var createdAt: Int
        var status: Status
        var model: String
        var output: [Message]
        @Nullable var error: Failure?
        @Nullable var incompleteDetails: Empty?
        @Nullable var previousResponseID: String?
        var parallelToolCalls = true
        var toolChoice = "auto"
        var tools: [Empty] = []
        @Nullable var usage: Usage?

        enum CodingKeys: String, CodingKey {
            case id, object, status, model, output, error, tools, usage
            case createdAt = "created_at"
            case incompleteDetails = "incomplete_details"
            case previousResponseID = "previous_response_id"
            case parallelToolCalls = "parallel_tool_calls"
            case toolChoice = "tool_choice"
        }
    }

    /// An event of a streamed response. Its type is also its name, and determines which fields it has.
    struct ResponseEvent: APIEvent {
        static let eventName = "response.*"

        enum Kind: String, APIValue, CaseIterable {
            case created = "response.created"
            case inProgress = "response.in_progress"
            case outputItemAdded = "response.output_item.added"
            case contentPartAdded = "response.content_part.added"
            case outputTextDelta = "response.output_text.delta"
            case outputTextDone = "response.output_text.done"
            case contentPartDone = "response.content_part.done"
            case outputItemDone = "response.output_item.done"
            case completed = "response.completed"
            case failed = "response.failed"
        }

        var type: Kind
        var sequenceNumber = 0
        var response: ModelResponse?
        var itemID: String?
        var outputIndex: Int?
        var contentIndex: Int?
        var item: ModelResponse.Message?
        var part: ModelResponse.Text?
        var delta: String?
        var text: String?
        var logprobs: [Empty]?
        var error: OpenAIError?

        enum CodingKeys: String, CodingKey {
            case type, response, item, part, delta, text, logprobs, error
            case sequenceNumber = "sequence_number"
            case itemID = "item_id"
            case outputIndex = "output_index"
            case contentIndex = "content_index"
        }
    }
}

extension API.InputMessage {
    init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: CodingKeys.self)
        role = try container.decodeIfPresent(String.self, forKey: .role)
        type = try container.decodeIfPresent(String.self, forKey: .type)
        // The results of the client's tools are dropped, so their content may have any form.
        guard role != "tool", role != "function", role != nil || type == nil else { return }
        content = try container.decodeIfPresent(StringOr<[StringOr<API.InputPart>]>.self, forKey: .content)
    }
}
