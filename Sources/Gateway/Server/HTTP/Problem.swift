import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraCore

/// An error response in the `application/problem+json` format (RFC 9457). It adds the stable `code` of
/// ``OrchestraError`` and a `nextStep` with advice for the caller.
struct Problem: Error, Sendable {
    /// The maximum size of the detail in a response, in bytes. A detail can quote the caller's input.
    private static let maximumDetailSize = 16 << 10

    var status: HTTPResponse.Status
    /// The stable error code. It is also the last part of `type`.
    var code: String
    var detail: String
    var nextStep: String?
    /// The value of the `Retry-After` header, in seconds.
    var retryAfter: Int?
    /// The methods that are allowed here, for 405.
    var allow: String?
    /// The value of the `WWW-Authenticate` header, for 401 and 403.
    var challenge: String?
    /// The position of the error in the request's body.
    var place: JSONParseError.Place?
    /// The id of a workflow that may have been started despite the error.
    var workflowID: String?
    /// The names of the available workflows, if the request names another.
    var availableWorkflows: [String]?
    /// The reasons why the gateway is not ready.
    var unavailableReasons: [String]?
    /// Whether the document also has the error in the form that OpenAI's clients read.
    var isForOpenAIClient = false
    /// Whether `detail` can reveal internal information, such as the addresses of silos and models.
    var isInternal = false
    /// Whether no endpoint has the request's path and method.
    var isUnmatchedRoute = false
    /// Whether to close the connection after the response, to avoid reading the rest of the request.
    var closesConnection = false

    init(
        _ status: HTTPResponse.Status, code: String, detail: String, nextStep: String? = nil, retryAfter: Int? = nil
    ) {
        self.status = status
        self.code = code
        self.detail = detail
        self.nextStep = nextStep
        self.retryAfter = retryAfter
    }

    /// The detail as a caller receives it. It can quote the caller's input, so its size is limited.
    var shownDetail: String {
        (isInternal ? Secrets.shared.redacting(detail) : detail).truncated(toBytes: Problem.maximumDetailSize)
    }

    /// Returns the response's body. `path` is the request's path, which becomes the problem's `instance`.
    func document(path: String) -> API.Problem {
        API.Problem(
            type: "urn:orchestra:problem:\(code)", title: status.reasonPhrase, status: status.code, code: code,
            detail: shownDetail, instance: path, nextStep: nextStep,
            line: place?.line, column: place?.column, byte: place?.byte, workflowId: workflowID,
            workflows: availableWorkflows, missing: unavailableReasons, error: isForOpenAIClient ? asOpenAIError : nil)
    }

    /// Returns the HTTP response to a request for a path.
    func response(path: String) -> Response {
        var response = Response.json(status, document(path: path).json, contentType: "application/problem+json")
        if let retryAfter { response.headers[.retryAfter] = String(retryAfter) }
        if let allow { response.headers[.allow] = allow }
        if let challenge { response.headers[.wwwAuthenticate] = challenge }
        if closesConnection { response.headers[.connection] = "close" }
        return response
    }
}

extension Problem {
    /// Returns the problem for an invalid request body.
    static func invalid(_ detail: String, _ nextStep: String) -> Problem {
        Problem(.badRequest, code: "invalidArgument", detail: detail, nextStep: nextStep)
    }

    /// Creates the problem for a request that does not match its type.
    init(_ error: FieldError) {
        self = .invalid(error.description, error.nextStep ?? "See the request's schema at /openapi.json.")
    }

    /// Creates the HTTP problem for a runtime error.
    init(_ error: OrchestraError) {
        guard error.code != .unauthorized else {
            self = Access.unauthorized(error.message)
            return
        }
        let (status, retryAfter): (HTTPResponse.Status, Int?) =
            switch error.code {
            case .invalidArgument: (.badRequest, nil)
            case .notFound: (.notFound, nil)
            case .conflict: (.conflict, nil)
            case .forbidden: (.forbidden, nil)
            case .quotaExceeded: (.tooManyRequests, nil)
            case .circuitOpen: (.serviceUnavailable, 60)
            case .tooLarge: (.contentTooLarge, nil)
            case .overloaded, .unavailable, .notOwner, .workflowSuspended: (.serviceUnavailable, 1)
            case .deadlineExceeded, .outcomeUnknown: (.gatewayTimeout, 1)
            case .handlerFailed, .turnTimedOut, .poisonMessage, .agentFailed, .workflowFailed, .workflowCancelled:
                (.unprocessableContent, nil)
            case .unimplemented: (.notImplemented, nil)
            case .requestTimedOut: (.gatewayTimeout, nil)
            default: (.internalServerError, nil)
            }
        self.init(
            status, code: error.code.rawValue, detail: error.message, nextStep: error.nextStep, retryAfter: retryAfter)
        isInternal =
            ![.circuitOpen, .requestTimedOut].contains(error.code)
            && [.internalServerError, .serviceUnavailable, .gatewayTimeout].contains(status)
    }
}

extension OrchestraError {
    /// Creates the error for a problem, for callers that do not use HTTP.
    init(_ problem: Problem) { self.init(Code(rawValue: problem.code), problem.detail, nextStep: problem.nextStep) }
}

extension Response {
    /// Returns a JSON response with the gateway's standard headers.
    static func json(
        _ status: HTTPResponse.Status, _ body: JSONValue, contentType: String = "application/json"
    ) -> Response {
        guard body.contentSize > largeBodySize else {
            return json(status, text: body.jsonBytes, contentType: contentType)
        }
        // The text is encoded twice, once to measure it and once to send it, so that it is never in memory at once.
        let chunks = JSONChunks(body)
        let length = chunks.reduce(0) { $0 + $1.count } + "\n".utf8.count
        var response = encoded(status, ByteBuffer(), contentType: contentType)
        response.body = ResponseBody(contentLength: length) { writer in
            for chunk in chunks { try await writer.write(ByteBuffer(bytes: chunk)) }
            try await writer.write(ByteBuffer(staticString: "\n"))
            try await writer.finish(nil)
        }
        return response
    }

    /// Returns a response with the standard headers for a body that is already encoded as UTF-8 JSON.
    static func json(
        _ status: HTTPResponse.Status, text: some Collection<UInt8>, contentType: String = "application/json"
    ) -> Response {
        var body = ByteBuffer()
        body.reserveCapacity(text.count + 1)
        body.writeBytes(text)
        body.writeInteger(UInt8(ascii: "\n"))
        return encoded(status, body, contentType: contentType)
    }

    /// Returns a response with the standard headers for a body of any content type.
    static func encoded(
        _ status: HTTPResponse.Status, _ body: ByteBuffer, contentType: String = "application/json"
    ) -> Response {
        var headers = HTTPFields()
        headers.reserveCapacity(8)
        headers[.contentType] = contentType
        headers[.cacheControl] = "no-store"
        headers[.xContentTypeOptions] = "nosniff"
        return Response(status: status, headers: headers, body: ResponseBody(byteBuffer: body))
    }
}
