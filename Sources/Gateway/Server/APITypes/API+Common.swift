package import OrchestraCore

extension API {
    /// A JSON object without fields. As a request, it may also be left out.
    struct Empty: APIRequest {
        private enum CodingKeys: CodingKey {}

        init() {}

        // The synthesized initializer would accept any value.
        init(from decoder: any Decoder) throws { _ = try decoder.container(keyedBy: CodingKeys.self) }
    }

    /// A value of any form that only the application interprets, such as a signal or a grain's reply.
    struct UserData: APIRequest {
        /// The value, or `nil` if a request has no body.
        var value: JSONValue?

        init(body: JSONValue?) { value = body }
        init(from decoder: any Decoder) throws {
            value = try decoder.singleValueContainer().decode(JSONValue.self)
        }
        func encode(to encoder: any Encoder) throws { try value.encode(to: encoder) }
    }

    /// The response of a health check that has passed.
    struct Health: APIValue {
        enum Status: String, APIValue, CaseIterable {
            case live, ready
        }

        var status: Status
    }

    /// An error in the format of RFC 9457.
    package struct Problem: APIValue {
        var type: String
        var title: String
        var status: Int
        /// The stable error code. It is also the last part of `type`.
        var code: String
        package var detail: String
        /// The request's path.
        var instance: String
        package var nextStep: String?
        /// The position of an error in the request's body. Lines and columns start at 1, and bytes at 0.
        var line: Int?
        var column: Int?
        var byte: Int?
        /// The id of a workflow that may have been started despite the error.
        var workflowId: String?
        /// The names of the available workflows, if the request names another.
        var workflows: [String]?
        /// The reasons why the gateway is not ready.
        var missing: [String]?
        /// A copy of the error in the form that OpenAI's clients read.
        var error: OpenAIError?
    }

    /// The fields of one event in a stream.
    struct ServerSentEvent: APIValue {
        var id: String?
        var event: String?
        /// The event's JSON.
        var data: String?
    }

    /// A stored blob.
    struct Blob: APIValue {
        var id: String
        var mediaType: String
        @Nullable var name: String?
        /// The size in bytes.
        var size: Int
    }

    /// The commands and queries that a grain accepts.
    struct GrainDescription: APIValue {
        var type: String
        var key: String
        var commands: [String]
        var queries: [String]
    }
}
