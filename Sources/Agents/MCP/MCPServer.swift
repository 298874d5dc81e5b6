package import Logging
import OrchestraCore
package import OrchestraHTTPClient
import OrchestraKernel
import OrchestraModels

/// A client for one Model Context Protocol (MCP) server. It reconnects if the server restarts.
///
/// A server of revision 2026-07-28 needs no handshake. An older server receives `initialize` first.
package actor MCPServer {
    /// A tool as the server describes it.
    struct Tool: Sendable {
        var definition: ToolDefinition
        /// The policy that the server's annotations suggest.
        var policy: ToolPolicy
    }

    private struct Session {
        var connection: any MCPConnection
        var isModern: Bool
    }

    private static let revision = "2026-07-28"
    private static let earlierRevision = "2025-11-25"
    /// The timeout for the handshake and for listing tools.
    private static let requestTimeout = Duration.seconds(20)
    /// The time for which the list of tools is cached.
    private static let toolCacheLifetime = Duration.seconds(60)
    /// The maximum size of a tool result that is sent to a model, in bytes.
    private static let maximumResult = 64 << 10

    package nonisolated let name: String
    private let connect: @Sendable () -> any MCPConnection
    private let logger: Logger
    private var opening: Task<Session, any Error>?
    private var usesEarlierRevision = false
    private var list: (tools: [Tool], until: ContinuousClock.Instant)?

    /// Creates a client. It connects on first use.
    ///
    /// - Parameters:
    ///   - name: The name by which agents refer to the server.
    ///   - place: An `http://` or `https://` URL, with an optional token before an `@`. Any other value is a command
    ///     line for `sh` that runs a server on standard input and output.
    ///   - internalHosts: The host names that may resolve to a private address.
    ///   - http: The client that sends the requests.
    ///   - logger: The logger for connection problems.
    package init(_ name: String, at place: String, internalHosts: [String], http: HTTPClient, logger: Logger) {
        self.name = name
        self.logger = logger
        MCPServer.registerSecrets(in: place)
        if place.hasPrefix("http://") || place.hasPrefix("https://") {
            connect = { HTTPConnection(place, internalHosts: internalHosts, http: http) }
        } else {
            connect = { ProcessConnection(place, name: name, logger: logger) }
        }
    }

    /// Returns the server's tools. If the server is unavailable, it returns the last known list.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if the server is unavailable and no list is cached.
    nonisolated func tools() async throws(OrchestraError) -> [Tool] {
        try await withSharedThreads { () async throws(OrchestraError) in try await cachedOrCurrentTools() }
    }

    private func cachedOrCurrentTools() async throws(OrchestraError) -> [Tool] {
        if let list, ContinuousClock.now < list.until { return list.tools }
        do throws(OrchestraError) {
            var tools: [Tool] = []
            var cursor: String? = nil
            repeat {
                let page = try await request("tools/list", cursor.map { [("cursor", .string($0))] } ?? [])
                tools += (page["tools"]?.arrayValue ?? []).compactMap(Tool.init)
                cursor = page["nextCursor"]?.stringValue
            } while cursor != nil && tools.count < 1_000
            list = (tools, .now + MCPServer.toolCacheLifetime)
            return tools
        } catch {
            guard let list else { throw error }
            logger.warning(
                "MCP server did not respond, using its cached tools",
                metadata: ["server": "\(name)", "error": "\(error)"])
            return list.tools
        }
    }

    /// Calls a tool with a JSON object of arguments.
    ///
    /// - Returns: The text, images and files to send to the model.
    /// - Throws: ``ToolError`` if the server reports that the call failed, or ``OrchestraError`` with `outcomeUnknown`
    ///   if the call may have started but has no known result.
    nonisolated func call(
        _ tool: String, _ arguments: JSONValue, idempotencyKey: String? = nil, timeout time: Duration,
        memory: (any TaskMemory)? = nil
    ) async throws -> MessageContent {
        let result = try await result(
            of: tool, arguments, idempotencyKey: idempotencyKey, timeout: time, memory: memory)
        var parts: [String] = []
        var attachments: [Attachment] = []
        for part in result["content"]?.arrayValue ?? [] {
            let content = part["resource"] ?? part
            let mediaType = content["mimeType"]?.stringValue ?? "application/octet-stream"
            if let text = content["text"]?.stringValue {
                parts.append(text)
            } else if let data = (content["data"] ?? content["blob"])?.stringValue,
                let attachment = Attachment(base64: data, mediaType: mediaType)
            {
                attachments.append(attachment)
            } else {
                parts.append(
                    content["uri"]?.stringValue ?? "(unreadable content of type \(part["type"]?.text ?? "unknown"))")
            }
        }
        var text = parts.joined(separator: "\n")
        if text.isEmpty, let value = result["structuredContent"] { text = value.jsonText }
        if text.utf8.count > MCPServer.maximumResult {
            text = text.truncated(toBytes: MCPServer.maximumResult) + "\n(truncated from \(text.utf8.count) bytes)"
        }
        if result["isError"]?.boolValue == true { throw ToolError(text) }
        return MessageContent(MessageContent(text).parts + attachments.map(ContentPart.init))
    }

    /// Calls a tool and returns the server's whole result.
    ///
    /// - Parameters:
    ///   - idempotencyKey: The value of `orchestra/idempotencyKey` in the request's `_meta` object.
    ///   - memory: The memory against which the result counts.
    /// - Throws: ``ToolError`` if the server rejects the call, or ``OrchestraError`` if it cannot be reached.
    nonisolated func result(
        of tool: String, _ arguments: JSONValue, idempotencyKey: String?, timeout time: Duration,
        memory: (any TaskMemory)?
    ) async throws -> JSONValue {
        let metadata: [JSONValue.Member] = idempotencyKey.map { [("orchestra/idempotencyKey", .string($0))] } ?? []
        do throws(OrchestraError) {
            let session = try await withSharedThreads { () async throws(OrchestraError) in try await self.session() }
            return try await MCPServer.request(
                "tools/call", parameters: [("name", .string(tool)), ("arguments", arguments)], name: tool,
                metadata: metadata, memory: memory, timeout: time, session: session)
        } catch {
            guard [.invalidArgument, .badConfiguration].contains(error.code) else { throw error }
            throw ToolError(error.message)
        }
    }

    package func close() async {
        guard let session = try? await opening?.value else { return }
        await session.connection.close()
    }

    // MARK: Sessions

    private func request(
        _ method: String, _ parameters: [JSONValue.Member]
    ) async throws(OrchestraError) -> JSONValue {
        let session = try await session()
        return try await MCPServer.request(
            method, parameters: parameters, timeout: MCPServer.requestTimeout, session: session)
    }

    private static func request(
        _ method: String, parameters: [JSONValue.Member], name: String? = nil, metadata: [JSONValue.Member] = [],
        memory: (any TaskMemory)? = nil, timeout time: Duration, session: Session
    ) async throws(OrchestraError) -> JSONValue {
        var parameters = parameters
        var metadata = metadata
        if session.isModern {
            metadata += [
                ("io.modelcontextprotocol/protocolVersion", .string(revision)),
                ("io.modelcontextprotocol/clientCapabilities", [:]), ("io.modelcontextprotocol/clientInfo", client),
            ]
        }
        if !metadata.isEmpty { parameters.append(("_meta", .object(metadata))) }
        let message = MCPMessage(method: method, parameters: .object(parameters), name: name, memory: memory)
        let answer = try await session.connection.exchange(
            message, revision: session.isModern ? revision : earlierRevision, timeout: time)
        if let error = answer["error"] {
            // These codes guarantee that the call did not run: parse error, invalid request, method not found and
            // invalid parameters.
            let isRejected = [-32_700, -32_600, -32_601, -32_602].contains(error["code"]?.integerValue)
            throw OrchestraError(
                isRejected ? .invalidArgument : .outcomeUnknown,
                "The MCP server returned an error for \(name ?? method): \(error["message"]?.text ?? error.jsonText)")
        }
        guard let result = answer["result"] else {
            throw OrchestraError(
                .outcomeUnknown, "The response to \(name ?? method) is not from an MCP server.",
                nextStep: "Check the server's URL, and that no proxy answers in its place.")
        }
        return result
    }

    private static let client: JSONValue = ["name": "orchestra", "version": "1"]

    private func session() async throws(OrchestraError) -> Session {
        while let known = opening {
            // The caller that started a failed attempt receives its error. This caller makes a new attempt.
            if let session = try? await known.value, !session.connection.isClosed { return session }
            // Another waiting caller may already have started a new session.
            if opening == known { break }
        }
        let task = Task { try await open() }
        opening = task
        do {
            return try await task.value
        } catch let error as OrchestraError where error.code == .badConfiguration {
            throw error
        } catch {
            throw OrchestraError(.unavailable, "The MCP server \(name) is unavailable: \(error)", cause: error)
        }
    }

    private func open() async throws -> Session {
        if !usesEarlierRevision {
            let modern = Session(connection: connect(), isModern: true)
            do throws(OrchestraError) {
                let found = try await MCPServer.request(
                    "server/discover", parameters: [], timeout: .seconds(5), session: modern)
                if found["supportedVersions"]?.arrayValue?.contains(.string(MCPServer.revision)) == true {
                    return modern
                }
            } catch {
                // The server may be old or unavailable. If it is unavailable, `initialize` reports that.
                logger.debug("No response to server/discover", metadata: ["server": "\(name)", "error": "\(error)"])
            }
            await modern.connection.close()
        }
        let session = Session(connection: connect(), isModern: false)
        do {
            _ = try await MCPServer.request(
                "initialize",
                parameters: [
                    ("protocolVersion", .string(MCPServer.earlierRevision)), ("capabilities", [:]),
                    ("clientInfo", MCPServer.client),
                ], timeout: MCPServer.requestTimeout, session: session)
            try await session.connection.notify("notifications/initialized", revision: MCPServer.earlierRevision)
        } catch {
            await session.connection.close()
            throw error
        }
        usesEarlierRevision = true
        return session
    }
}

extension MCPServer.Tool {
    init?(_ json: JSONValue) {
        guard let name = json["name"]?.stringValue else { return nil }
        // OpenAI rejects the whole request if one tool has a schema without `properties`.
        var schema = json["inputSchema"]?.objectValue ?? ["type": "object"]
        schema["properties"] = schema["properties"] ?? [:]
        definition = ToolDefinition(
            name: name, description: json["description"]?.stringValue ?? "",
            parameters: .object(schema))
        let hints = json["annotations"]
        if hints?["readOnlyHint"]?.boolValue == true {
            policy = .readOnly
        } else if hints?["idempotentHint"]?.boolValue == true {
            policy = .idempotentPerCall
        } else {
            policy = .oncePerCall
        }
    }
}

/// A request without its id.
struct MCPMessage: Sendable {
    /// The maximum size of a server's response, in bytes.
    static let maximumResponseSize = 16 << 20
    /// The part of a response that does not count against a worker's memory, in bytes.
    static let uncountedResponseSize = 64 << 10
    /// The number of forms in which a response is held: as received, in the parser, and parsed.
    private static let responseCopies = 3

    var method: String
    var parameters: JSONValue
    /// The name of the tool that the request calls, if there is one.
    var name: String?
    /// The memory of the task that makes the request, or `nil` if its response does not count.
    var memory: (any TaskMemory)?

    /// Waits until the task has memory for a response of the given size in bytes.
    ///
    /// - Throws: ``OrchestraError`` with `outcomeUnknown` if the deadline passes first or the task is cancelled.
    func reserveMemory(forResponseSize size: Int, until deadline: ContinuousClock.Instant) async throws(OrchestraError)
    {
        guard let memory, size > MCPMessage.uncountedResponseSize else { return }
        // The server has run the call, so every reason for a failure leads to the same error.
        let hasRoom = try? await memory.waitToGrow(to: size * MCPMessage.responseCopies, timeout: deadline - .now)
        guard hasRoom == true else {
            throw OrchestraError(
                .outcomeUnknown, "The worker had no memory left for the MCP server's response.",
                nextStep: "If this happens often, raise blobs.memory.bytes.")
        }
    }

    func json(id: Int?) -> JSONValue {
        let members: [JSONValue.Member] = [
            ("jsonrpc", "2.0"), ("method", .string(method)), ("params", parameters),
        ]
        return .object(members + (id.map { [("id", .integer($0))] } ?? []))
    }
}

/// One connection to a server: a child process or an HTTP session.
protocol MCPConnection: Sendable {
    /// Whether the connection has ended and must be replaced.
    var isClosed: Bool { get }
    /// Sends a request and returns the response, which may be a JSON-RPC error.
    ///
    /// - Throws: `unavailable` if the server definitely did not receive the request, or `outcomeUnknown` or
    ///   `deadlineExceeded` if it may have.
    func exchange(_ message: MCPMessage, revision: String, timeout time: Duration) async throws(OrchestraError)
        -> JSONValue
    func notify(_ method: String, revision: String) async throws(OrchestraError)
    func close() async
}
