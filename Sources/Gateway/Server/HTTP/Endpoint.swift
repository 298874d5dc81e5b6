import HTTPTypes
import OrchestraCore
import OrchestraWorkflows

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

        /// Returns a parameter that filters a list by the name of a workflow or a user.
        static func nameFilter(_ name: String, _ help: String) -> Parameter {
            Parameter(
                name: name, help: help,
                schema: ["type": "string", "maxLength": .integer(WorkflowFilter.maximumNameLength)])
        }

        static func flag(_ name: String, _ help: String) -> Parameter {
            Parameter(name: name, help: help, schema: ["type": "boolean", "default": false])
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

    /// A kind of body.
    enum Content: Sendable {
        case json(any (Decodable & Sendable).Type)
        /// Server-Sent Events with data of these types.
        case events([any APIEvent.Type])
        /// Bytes of any media type.
        case binary
    }

    /// The time for which a request can last.
    enum Lifetime: Sendable {
        /// The request counts as one of the gateway's short requests, and stops after ``timeout``.
        case short
        /// The request may wait for a change, and its handler counts it. It stops after ``timeout``.
        case longPoll
        /// The handler counts the request, and decides when it ends.
        case stream
        /// The request is not counted, so that monitoring also works on an overloaded gateway.
        case uncounted

        var timeout: Duration? { self == .stream ? nil : .minutes(2) }
    }

    /// The name in metrics, and the `operationId` in the OpenAPI document.
    var name: String
    /// The summary in the OpenAPI document, or `nil` to leave the endpoint out of the document.
    var summary: String?
    /// The scopes that each admit a caller. The silos then check what that caller may do. Only a public endpoint has
    /// none.
    let scopes: [AccessScope]
    var lifetime: Lifetime
    var parameters: [Parameter] = []
    /// Whether the body may be as large as a blob, because the handler moves large input to the blob store.
    var acceptsLargeBody: Bool
    /// The status of a successful response.
    var status: HTTPResponse.Status

    // `Routes` derives the following properties from the type of the handler. Blob uploads and extension routes set
    // them directly.

    var requestBody: Content?
    /// Whether a request without a body is rejected.
    var needsBody = false
    /// The kinds of body that a successful response can have.
    var responseContents: [Content] = []

    /// Creates an endpoint for callers with `scope` or one of the alternatives.
    init(
        _ name: String, summary: String? = nil, for scope: AccessScope, or alternatives: [AccessScope] = [],
        lifetime: Lifetime = .short, parameters: [Parameter] = [], acceptsLargeBody: Bool = false,
        status: HTTPResponse.Status = .ok
    ) {
        self.name = name
        self.summary = summary
        scopes = [scope] + alternatives
        self.lifetime = lifetime
        self.parameters = parameters
        self.acceptsLargeBody = acceptsLargeBody
        self.status = status
    }

    /// Creates an endpoint that needs no credential. `context.cluster` is not connected for its requests.
    init(public name: String, summary: String? = nil) {
        self.name = name
        self.summary = summary
        scopes = []
        lifetime = .uncounted
        acceptsLargeBody = false
        status = .ok
    }
}
