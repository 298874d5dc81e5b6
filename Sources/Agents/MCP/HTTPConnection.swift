import Foundation
import OrchestraCore
import OrchestraHTTPClient
import OrchestraModels
import Synchronization

/// A connection to an MCP server over HTTP.
final class HTTPConnection: MCPConnection {
    private struct State {
        var lastID = 0
        /// The session id, which servers of earlier protocol revisions assign.
        var session: String?
        /// Whether a request in that session has succeeded.
        var hasSucceeded = false
        var isClosed = false
    }

    private let url: String
    /// The address without the parts that may be secret.
    private var name: String { MCPServer.displayName(of: url) }
    private let token: String?
    private let http: HTTPClient
    private let allowsInternalAddresses: Bool
    private let state = Mutex(State())

    /// Whether a proxy is configured. The client then sees only the proxy's address, so the proxy must restrict
    /// destinations.
    private static let isBehindProxy = ProcessInfo.processInfo.environment.contains {
        ["http_proxy", "https_proxy", "all_proxy"].contains($0.key.lowercased()) && !$0.value.isEmpty
    }

    /// Creates a connection.
    ///
    /// - Parameters:
    ///   - address: The server's URL with an optional bearer token, as in `https://TOKEN@host/mcp`.
    ///   - internalHosts: The host names that may resolve to a private address. Literal IP addresses are always
    ///     allowed.
    ///   - http: The client that sends the requests.
    init(_ address: String, internalHosts: [String], http: HTTPClient) {
        let host = URL(string: address)?.host()?.lowercased() ?? ""
        allowsInternalAddresses =
            host == "localhost" || host.contains(":") || host.allSatisfy { $0 == "." || $0.isNumber }
            || internalHosts.contains(host) || HTTPConnection.isBehindProxy
        let start = address.range(of: "://")?.upperBound ?? address.startIndex
        let authority = address[start...].prefix { $0 != "/" }
        let at = authority.lastIndex(of: "@")
        token = at.map { String(address[start..<$0]) }
        url = at.map { address[..<start] + address[address.index(after: $0)...] }.map { String($0) } ?? address
        self.http = http
    }

    var isClosed: Bool { state.withLock { $0.isClosed } }

    func exchange(
        _ message: MCPMessage, revision: String, timeout time: Duration
    ) async throws(OrchestraError) -> JSONValue {
        let id = state.withLock { state in
            state.lastID += 1
            return state.lastID
        }
        let known = state.withLock { $0 }
        let (head, body) = try await send(message, id: id, revision, timeout: time)
        if let session = head.header("mcp-session-id") { state.withLock { $0.session = session } }
        // Many servers report an expired session with 400 instead of 404. If no request in the session has succeeded
        // yet, 400 means that the request is invalid.
        let isSessionExpired =
            head.status == 404 || head.status == 400 && known.hasSucceeded && !HTTPConnection.isResponse(body, to: id)
        if isSessionExpired, known.session != nil {
            state.withLock { $0.isClosed = true }
            throw OrchestraError(
                .unavailable, "The session with the MCP server at \(name) has expired.", nextStep: "Retry the request.")
        }
        let answer = try answer(to: id, head, body)
        if head.status == 200, known.session != nil { state.withLock { $0.hasSucceeded = true } }
        guard head.status == 200 || answer["error"] != nil else {
            let text = Secrets.shared.redacting(String(decoding: body.prefix(64 << 10), as: UTF8.self)).prefix(300)
            throw OrchestraError(
                head.status >= 500 ? .outcomeUnknown : .invalidArgument,
                "The MCP server at \(name) responded with status \(head.status): \(text)")
        }
        return answer
    }

    func notify(_ method: String, revision: String) async throws(OrchestraError) {
        _ = try await send(MCPMessage(method: method, parameters: [:]), id: nil, revision, timeout: .seconds(20))
    }

    func close() async {}

    private func send(
        _ message: MCPMessage, id: Int?, _ revision: String, timeout time: Duration
    ) async throws(OrchestraError) -> (HTTPResponseHead, [UInt8]) {
        var headers = [
            ("Content-Type", "application/json"), ("Accept", "application/json, text/event-stream"),
            ("MCP-Protocol-Version", revision), ("Mcp-Method", message.method),
        ]
        if let name = message.name { headers.append(("Mcp-Name", name)) }
        if let token { headers.append(("Authorization", "Bearer \(token)")) }
        if let session = state.withLock({ $0.session }) { headers.append(("Mcp-Session-Id", session)) }
        var request = HTTPRequest(
            method: "POST", url: url, headers: headers.map { (name: $0.0, value: $0.1) },
            body: message.json(id: id).jsonBytes, timeout: max(time, .milliseconds(1)))
        // A call may have side effects, and the HTTP client can resend a request on a reused connection.
        request.needsNewConnection = true
        request.allowsInternalAddresses = allowsInternalAddresses
        let deadline = ContinuousClock.now + time
        let response: HTTPStream
        do {
            response = try await http.stream(request, bufferSize: MCPMessage.uncountedResponseSize)
        } catch {
            throw failure(error)
        }
        return (response.head, try await read(response.body, for: message, until: deadline))
    }

    /// Collects a response's body. The transfer pauses while the worker has no memory for it.
    private func read(
        _ stream: HTTPBody, for message: MCPMessage, until deadline: ContinuousClock.Instant
    ) async throws(OrchestraError) -> [UInt8] {
        var body: [UInt8] = []
        var chunks = stream.makeAsyncIterator()
        while true {
            do throws(HTTPError) {
                guard let chunk = try await chunks.next() else { break }
                body += chunk
                guard body.count <= MCPMessage.maximumResponseSize else {
                    throw HTTPError(.tooLarge, "The response has more than \(MCPMessage.maximumResponseSize) bytes.")
                }
            } catch {
                throw failure(error)
            }
            try await message.reserveMemory(forResponseSize: body.count, until: deadline)
        }
        let decodedSize = body.withUnsafeBytes(JSONMeasurement.decodedSize(of:))
        try await message.reserveMemory(forResponseSize: decodedSize, until: deadline)
        return body
    }

    private func failure(_ error: HTTPError) -> OrchestraError {
        guard error.kind != .forbidden else {
            return OrchestraError(
                .badConfiguration, "The request to the MCP server at \(name) was blocked: \(error.message)",
                nextStep: "If you trust the host, add it to agent.internal.hosts.")
        }
        return OrchestraError(
            error.kind == .connect ? .unavailable : .outcomeUnknown,
            "The MCP server at \(name) did not respond: \(error.message)", cause: error)
    }

    private static func isResponse(_ body: [UInt8], to id: Int) -> Bool {
        (try? JSONValue(parsing: body))?["id"]?.integerValue == id
    }

    /// Returns the JSON-RPC response, which is either the whole body or one event of a stream.
    private func answer(to id: Int, _ head: HTTPResponseHead, _ body: [UInt8]) throws(OrchestraError) -> JSONValue {
        guard head.header("content-type")?.hasPrefix("text/event-stream") == true else {
            return (try? JSONValue(parsing: body)) ?? .null
        }
        // The size of the body has already been limited.
        var events = ServerSentEvents(maximumEventSize: body.count)
        for data in ((try? events.append(body)) ?? []) + events.finish() {
            if let answer = try? JSONValue(parsing: data), answer["id"]?.integerValue == id, answer["method"] == nil {
                return answer
            }
        }
        throw OrchestraError(.outcomeUnknown, "The MCP server at \(name) closed its stream without a response.")
    }
}
