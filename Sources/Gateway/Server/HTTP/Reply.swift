import HTTPTypes
import Hummingbird
import OrchestraCore

/// The return value of a handler. Its type describes the response in the OpenAPI document.
protocol EndpointResult: Sendable {
    /// The kinds of body that the response can have.
    static var contents: [Endpoint.Content] { get }

    /// Returns the response. For a request with a body, it is called after the body has been released.
    ///
    /// - Parameter status: The endpoint's status for a successful request.
    func response(status: HTTPResponse.Status) async throws -> Response
}

/// The result of an endpoint that is not in the OpenAPI document.
extension Response: EndpointResult {
    static var contents: [Endpoint.Content] { [] }

    func response(status: HTTPResponse.Status) -> Response { self }
}

/// A response whose body is JSON.
struct Reply<Body: Codable & Sendable>: EndpointResult {
    static var contents: [Endpoint.Content] { [.json(Body.self)] }

    private var base: Response

    var headers: HTTPFields {
        get { base.headers }
        set { base.headers = newValue }
    }

    init(_ body: Body) throws(OrchestraError) { base = .json(.ok, try JSONValue(encoding: body)) }

    /// Creates the reply to a request that has started a workflow. Its `Location` header is the workflow's path.
    init(_ body: Body, started workflowID: String) throws(OrchestraError) {
        try self.init(body)
        base.locate(workflow: workflowID)
    }

    /// Creates a reply from a response whose body a silo or a cache has already encoded from a `Body`.
    init(encoded response: Response) { base = response }

    func response(status: HTTPResponse.Status) -> Response {
        var response = base
        response.status = status
        return response
    }
}

extension Reply<API.Operation> {
    /// Creates the reply to a request that a workflow carries out.
    init(operation workflowID: String) throws(OrchestraError) {
        try self.init(API.Operation(workflowId: workflowID), started: workflowID)
    }
}

/// A response without a body.
struct NoContent: EndpointResult {
    static var contents: [Endpoint.Content] { [] }

    func response(status: HTTPResponse.Status) -> Response { Response(status: .noContent) }
}

/// A response whose body has any media type.
struct BinaryReply: EndpointResult {
    static var contents: [Endpoint.Content] { [.binary] }

    var base: Response

    func response(status: HTTPResponse.Status) -> Response { base }
}

/// The events that one kind of stream can have.
protocol EventCatalog: SendableMetatype {
    static var events: [any APIEvent.Type] { get }
}

/// A response that streams Server-Sent Events.
struct EventReply<Catalog: EventCatalog>: EndpointResult {
    static var contents: [Endpoint.Content] { [.events(Catalog.events)] }

    var base: Response

    func response(status: HTTPResponse.Status) -> Response { base }
}
