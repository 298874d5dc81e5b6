import HTTPTypes
import OrchestraCore

/// The metadata of an endpoint, which is used for metrics, authorization and the OpenAPI document.
struct Endpoint: Sendable {
    /// A query parameter or a header. A parameter with the name of a path parameter describes that one instead.
    struct Parameter: Sendable {
        var name: String
        var help: String
        var schema: JSONValue
        var isHeader = false

        static func text(_ name: String, _ help: String) -> Parameter {
            Parameter(name: name, help: help, schema: ["type": "string"])
        }

        /// Returns a string parameter that must match a regular expression.
        static func text(_ name: String, _ help: String, pattern: String) -> Parameter {
            Parameter(name: name, help: help, schema: ["type": "string", "pattern": .string(pattern)])
        }

        static func time(_ name: String, _ help: String) -> Parameter {
            Parameter(name: name, help: help, schema: ["type": "string", "format": "date-time"])
        }

        static func number(_ name: String, _ help: String, in range: ClosedRange<Int>, default standard: Int)
            -> Parameter
        {
            Parameter(
                name: name, help: help,
                schema: [
                    "type": "integer", "minimum": .integer(range.lowerBound), "maximum": .integer(range.upperBound),
                    "default": .integer(standard),
                ])
        }

        /// Returns the `wait` parameter of a long poll.
        static func wait(for event: String) -> Parameter {
            .text(
                "wait", "How long to wait for \(event), such as 30s or 500ms. The maximum is 60s.",
                pattern: "^([0-9]|[1-5][0-9]|60)s?$|^[0-9]{1,4}ms$")
        }

        static let idempotencyKey = Parameter(
            name: "Idempotency-Key",
            help: "Requests with the same key take effect only once. Use 1 to 128 visible ASCII characters.",
            schema: ["type": "string", "pattern": "^[!-~]{1,128}$"], isHeader: true)
    }

    /// The name in metrics, and the `operationId` in the OpenAPI document.
    var name: String
    /// The summary in the OpenAPI document, or `nil` to leave the endpoint out of the document.
    var summary: String?
    /// The scope that a caller needs, or `nil` if the endpoint requires no authentication.
    var scope: AccessScope?
    /// Other scopes that also admit a caller. The workflow then checks what that caller may do with it.
    var alternativeScopes: [AccessScope]
    var parameters: [Parameter] = []
    /// The schema of the request's body.
    var body: JSONValue?
    var needsBody = true
    /// The status of a successful response.
    var status: HTTPResponse.Status
    /// The schema of a successful response.
    var answer: JSONValue?
    var contentType: String

    init(
        _ name: String, summary: String? = nil, for scope: AccessScope? = nil, or alternatives: [AccessScope] = [],
        parameters: [Parameter] = [],
        body: JSONValue? = nil, needsBody: Bool = true, status: HTTPResponse.Status = .ok, answer: JSONValue? = nil,
        contentType: String = "application/json"
    ) {
        self.name = name
        self.summary = summary
        self.scope = scope
        self.parameters = parameters
        alternativeScopes = alternatives
        self.body = body
        self.needsBody = needsBody
        self.status = status
        self.answer = answer
        self.contentType = contentType
    }
}
