import Foundation
import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraModels
import OrchestraTransport
import OrchestraWorkflows
import ServiceLifecycle

/// A Model Context Protocol server at `/mcp`. It exposes agents, their public tools and workflows as MCP tools.
///
/// The server has no sessions. Revision 2026-07-28 does not need them. Clients of earlier revisions send `initialize`
/// first, and are then served in the same way. Each tool call runs as a workflow.
struct MCPEndpoint: Sendable {
    private typealias Parameters = API.MCP.Message.Parameters
    private typealias ToolResult = API.MCP.ToolResult

    /// The output of a tool call, or the reason why it has none.
    private struct CallResult {
        var text: String
        var outcome: ToolOutcome
    }

    /// The supported protocol revisions that have no sessions, newest first.
    private static let revisions = ["2026-07-28"]
    /// The supported protocol revisions that start with `initialize`, newest first.
    private static let earlierRevisions = ["2025-11-25", "2025-06-18"]
    private static let revisionHeader = HTTPField.Name("MCP-Protocol-Version")!
    /// The timeout of a tool call. It is long because the workflow may wait for an approval.
    private static let timeout = Duration.seconds(3_600)
    private static let maximumIDSize = 1_000
    /// The size in bytes up to which the response to a call does not count against the gateway's memory.
    private static let smallResponseSize = 32 << 10

    private let tools: [MCPTool]
    /// Limits the number of tool calls in progress.
    private let streams: ConcurrencyLimiter
    private let limits: GatewayLimits
    private let bodies: RequestBodies
    private let version: String

    init(
        admission: WorkflowAdmission, streams: ConcurrencyLimiter,
        bodies: RequestBodies, version: String
    ) {
        tools = MCPTool.all(admission.agents, admission.workflows)
        self.streams = streams
        self.limits = admission.limits
        self.bodies = bodies
        self.version = version
    }

    /// Handles `POST /mcp`.
    func respond(to request: Request, _ context: Routes.Context) async throws -> Response {
        let work: Work
        do {
            work = try await bodies.json(request, context: context) { prepare($0 ?? .null, request.headers) }
        } catch let problem as Problem where problem.status == .badRequest {
            return .json(.badRequest, JSONRPCError(.parse, problem.detail).answer(to: nil))
        }
        switch work {
        case .respond(let response): return response
        case .call(let id, let tool, let start):
            do {
                return try await call(id: id, tool: tool, start: start, request: request, context: context)
            } catch {
                let reason = (error as? Problem)?.detail ?? "The call was cancelled."
                var response = Response.json(.ok, JSONRPCError(.internal, reason).answer(to: id))
                response.headers[.connection] = "close"
                return response
            }
        }
    }

    /// The part of a request that is still needed once it has been parsed. A call can wait for an hour, and parsed JSON
    /// is large.
    private enum Work {
        case respond(Response)
        case call(id: JSONValue, tool: String, StartWorkflow)
    }

    private func prepare(_ body: JSONValue, _ headers: HTTPFields) -> Work {
        let message: API.MCP.Message
        do {
            message = try body.decoded(as: API.MCP.Message.self)
        } catch {
            return MCPEndpoint.refuse("The body is not a JSON-RPC 2.0 request. \(error)")
        }
        guard message.jsonrpc == "2.0", let method = message.method else {
            // This server sends no requests, so it ignores a response.
            if message.result != nil || message.error != nil { return .respond(Response(status: .accepted)) }
            return MCPEndpoint.refuse("The body is not a JSON-RPC 2.0 request.")
        }
        guard let id = message.id else { return .respond(Response(status: .accepted)) }
        guard id.jsonBytes.count <= MCPEndpoint.maximumIDSize else {
            return MCPEndpoint.refuse("The request's id is longer than \(MCPEndpoint.maximumIDSize) bytes.")
        }
        do throws(JSONRPCError) {
            // Invalid parameters are an error only for the methods that use them.
            let isModern = try checkRevision(headers, method: method, parameters: try? Parameters(message))
            switch method {
            case "initialize": return .respond(.json(.ok, answer(id, initialize(try Parameters(message)))))
            case "ping": return .respond(.json(.ok, answer(id, API.Empty())))
            case "server/discover": return .respond(.json(.ok, answer(id, discovery)))
            case "tools/list": return .respond(.json(.ok, answer(id, API.MCP.ToolList(tools: tools.map(\.listing)))))
            case "tools/call": return try prepareCall(id, Parameters(message))
            default: throw JSONRPCError(.method, "Unknown method \"\(method.prefix(100))\".", isModern: isModern)
            }
        } catch {
            return .respond(.json(error.status, error.answer(to: id)))
        }
    }

    /// Returns the response to a body that is not a valid request.
    private static func refuse(_ reason: String) -> Work {
        .respond(.json(.badRequest, JSONRPCError(.request, reason).answer(to: nil)))
    }

    private func answer(_ id: JSONValue, _ result: some APIValue) -> JSONValue {
        API.MCP.Success(id: id, result: result).json
    }

    // MARK: Revisions

    /// Validates the request's protocol revision, and returns whether it is a revision without sessions.
    private func checkRevision(_ headers: HTTPFields, method: String, parameters: Parameters?) throws(JSONRPCError)
        -> Bool
    {
        let declared = parameters?.metadata?.protocolVersion
        let header = headers[MCPEndpoint.revisionHeader]
        let known = MCPEndpoint.revisions + MCPEndpoint.earlierRevisions
        if let wanted = declared ?? header, !known.contains(wanted), method != "initialize" {
            var error = JSONRPCError(.revision, "The protocol revision \"\(wanted.prefix(50))\" is not supported.")
            error.data = API.MCP.UnsupportedRevision(supported: known, requested: wanted.truncated(toBytes: 200))
            throw error
        }
        guard let declared, MCPEndpoint.revisions.contains(declared) else { return false }
        let mirrored: [(String, String?, String?)] = [
            ("MCP-Protocol-Version", header, declared), ("Mcp-Method", headers[.init("Mcp-Method")!], method),
            ("Mcp-Name", headers[.init("Mcp-Name")!], parameters?.name),
        ]
        for (name, header, value) in mirrored where header != nil && header != value {
            throw JSONRPCError(.header, "The header \(name) does not match the body.")
        }
        return true
    }

    private func initialize(_ parameters: Parameters) -> API.MCP.Initialization {
        let revision = MCPEndpoint.earlierRevisions.first { $0 == parameters.protocolVersion }
        return API.MCP.Initialization(
            protocolVersion: revision ?? MCPEndpoint.earlierRevisions[0], serverInfo: API.MCP.Server(version: version))
    }

    private var discovery: API.MCP.Discovery {
        API.MCP.Discovery(
            supportedVersions: MCPEndpoint.revisions + MCPEndpoint.earlierRevisions,
            metadata: ["io.modelcontextprotocol/serverInfo": API.MCP.Server(version: version)])
    }

    // MARK: Tools

    private func prepareCall(_ id: JSONValue, _ parameters: Parameters) throws(JSONRPCError) -> Work {
        let name = parameters.name ?? ""
        guard let tool = tools.first(where: { $0.name == name }) else {
            throw JSONRPCError(.parameters, "Unknown tool \"\(name.prefix(100))\".")
        }
        let arguments = parameters.arguments ?? .object([])
        guard arguments.objectValue != nil else {
            throw JSONRPCError(.parameters, "\"arguments\" is \(arguments.kind), not an object.")
        }
        do {
            let start = try tool.start(arguments)
            try limits.check(inputSize: start.input.text.utf8.count)
            return .call(id: id, tool: name, start)
        } catch {
            let reason = (error as? OrchestraError)?.asToolError ?? (error as? Problem)?.detail ?? "\(error)"
            return .respond(.json(.ok, answer(id, ToolResult(reason, outcome: .failed))))
        }
    }

    private func call(
        id: JSONValue, tool: String, start: StartWorkflow, request: Request, context: Routes.Context
    ) async throws -> Response {
        let workflowID = try context.principal.key(UUID().uuidString.lowercased(), isChange: true)
        context.audit?.note(workflow: workflowID, ["tool": tool])
        let calls = context.calls
        let size = start.input.text.utf8.count
        // Closing the connection is how clients cancel.
        // If the cancellation fails, the workflow finishes, as it would have without one.
        @Sendable func abandon() async {
            _ = try? await WorkflowCalls(cluster: context.scope.cleanupCluster).cancel(workflowID, timeout: .seconds(5))
        }
        @Sendable func encodedAnswer() async -> String {
            let result = await result(of: start, workflowID, calls)
            return encode(result, of: workflowID, id: id, countingIn: context.scope.blobAccount)
        }
        guard request.headers[.accept]?.contains("text/event-stream") == true else {
            let text = try await context.waitForResult(to: request, streams, inputSize: size) {
                let text = await encodedAnswer()
                try Task.checkCancellation()
                return text
            } abandon: {
                await abandon()
            }
            var response = Response.json(.ok, text: text.utf8)
            response.headers[.connection] = "close"
            return response
        }
        return try WorkStream<String> { emit in
            await emit(encodedAnswer())
        } write: { text, writer in
            try await writer.send(data: text)
        } isAbandoned: {
            await abandon()
        }.response(streams, inputSize: size, context)
    }

    /// Returns the response to a call as JSON, which counts in an account because the client may read it slowly.
    ///
    /// The parsed form of a result can take many times the memory of its text, so it exists only within this method.
    private func encode(
        _ result: CallResult, of workflowID: String, id: JSONValue, countingIn account: BlobMemoryBudget.Account?
    ) -> String {
        let text = answer(id, ToolResult(result.text, outcome: result.outcome)).jsonText
        guard let account, text.utf8.count > MCPEndpoint.smallResponseSize else { return text }
        // The connection has a second copy. An error means that there is no room, too.
        if (try? account.reserveIfAvailable(2 * text.utf8.count - account.size)) == true { return text }
        let reason =
            "The call has ended, but this gateway has no memory for its result. Do not repeat the call. Read the "
            + "result at /v1/workflows/\(workflowID)."
        return answer(id, ToolResult(reason, outcome: .unknown)).jsonText
    }

    /// Runs the tool's workflow to completion. A failure becomes an error result, so that the calling model can read
    /// it.
    private func result(of start: StartWorkflow, _ id: String, _ calls: WorkflowCalls) async -> CallResult {
        do throws(OrchestraError) {
            let input = try await calls.offload(input: start.input, of: start.workflow, id: id)
            _ = try await calls.send(StartWorkflow(start.workflow, input), to: id, timeout: limits.callTimeout * 2)
        } catch {
            return CallResult(text: error.asToolError, outcome: error.isDefiniteRejection ? .failed : .unknown)
        }
        do {
            let snapshot = try await cancelWhenGracefulShutdown { try await waitForEnd(of: id, calls: calls) }
            let outcome = ToolOutcome(of: snapshot)
            guard outcome == .succeeded else { return CallResult(text: snapshot.error ?? "", outcome: outcome) }
            let output = snapshot.output ?? ""
            let blobs = calls.cluster.blobs(of: id)
            if let blob = BlobReference(output)?.id, try await blobs.info(of: blob).size > limits.maximumBodySize {
                return CallResult(
                    text: "The result is too large for a message. Download it from /v1/blobs/\(blob).",
                    outcome: .succeeded)
            }
            return CallResult(text: try await blobs.resolve(output), outcome: .succeeded)
        } catch {
            guard let error = error as? OrchestraError else {
                return CallResult(
                    text: "This gateway is shutting down. The workflow \(id) continues.", outcome: .unknown)
            }
            return CallResult(text: error.asToolError, outcome: .unknown)
        }
    }

    private func waitForEnd(of id: String, calls: WorkflowCalls) async throws -> WorkflowSnapshot {
        let end = ContinuousClock.now + MCPEndpoint.timeout
        while true {
            do throws(OrchestraError) {
                return try await calls.end(of: id, timeout: min(end - .now, .seconds(30)))
            } catch {
                // After cancellation every call fails immediately, so a retry would spin.
                try Task.checkCancellation()
                guard [.deadlineExceeded, .unavailable, .workflowSuspended].contains(error.code), .now < end else {
                    throw error
                }
            }
        }
    }
}

extension OrchestraError {
    fileprivate var asToolError: String { message + (nextStep.map { " \($0)" } ?? "") }
}

/// A tool that MCP clients can call, and the workflow that implements it.
private struct MCPTool: Sendable {
    var name: String
    var description: String
    var schema: JSONValue
    var start: @Sendable (_ arguments: JSONValue) throws(OrchestraError) -> StartWorkflow

    var listing: API.MCP.Tool { API.MCP.Tool(name: name, description: description, inputSchema: schema) }

    static func all(_ agents: [Agent], _ workflows: [WorkflowFunction]) -> [MCPTool] {
        var tools: [MCPTool] = []
        for agent in agents where agent.holdsConversations {
            tools.append(
                MCPTool(
                    name: agent.name,
                    description: agent.description.isEmpty ? "Asks the agent \(agent.name)." : agent.description,
                    schema: [
                        "type": "object", "properties": ["input": ["type": "string"]], "required": ["input"],
                    ]
                ) { arguments throws(OrchestraError) in
                    guard let question = arguments["input"]?.stringValue else {
                        throw OrchestraError(.invalidArgument, "\"input\" is missing or is not a string.")
                    }
                    let conversation = Conversation(with: agent.name, input: question)
                    return StartWorkflow(Conversation.name, try Payload(conversation))
                })
            for tool in agent.publicTools {
                tools.append(
                    MCPTool(name: tool.name, description: tool.description, schema: tool.parameters) {
                        arguments throws(OrchestraError) in
                        let use = ToolUse(tool.name, of: agent.name, arguments: arguments.jsonText)
                        return StartWorkflow(ToolUse.name, try Payload(use))
                    })
            }
        }
        // Leave out the conversation workflows and schedules. A schedule never finishes, so its caller would wait
        // forever.
        let own = Application.conversations.workflows.map { $0.name } + [Schedule.name]
        for workflow in workflows where !own.contains(workflow.name) {
            tools.append(
                MCPTool(
                    name: workflow.name, description: "Runs the workflow \(workflow.name).", schema: workflow.schema
                ) {
                    arguments throws(OrchestraError) in
                    let input = Payload(arguments)
                    try workflow.check(input) { name in workflows.first { $0.name == name } }
                    return StartWorkflow(workflow.name, input)
                })
        }
        // Two agents may share a tool, and a workflow may have an agent's name.
        var names: Set<String> = []
        return tools.filter { names.insert($0.name).inserted }
    }
}

/// A JSON-RPC error response.
private struct JSONRPCError: Error {
    enum Code: Int {
        case parse = -32_700
        case request = -32_600
        case method = -32_601
        case parameters = -32_602
        case `internal` = -32_603
        case header = -32_020
        case revision = -32_022
    }

    var code: Code
    var message: String
    var data: API.MCP.UnsupportedRevision?
    var isModern: Bool

    init(_ code: Code, _ message: String, isModern: Bool = false) {
        self.code = code
        self.message = message
        self.isModern = isModern
    }

    var status: HTTPResponse.Status {
        switch code {
        case .header, .revision, .parse, .request: .badRequest
        case .method: isModern ? .notFound : .ok
        case .parameters, .internal: .ok
        }
    }

    func answer(to id: JSONValue?) -> JSONValue {
        let details = API.MCP.Failure.Details(code: code.rawValue, message: message, data: data)
        return API.MCP.Failure(id: id ?? .null, error: details).json
    }
}

extension API.MCP.Message.Parameters {
    fileprivate init(_ message: API.MCP.Message) throws(JSONRPCError) {
        do {
            self = try message.params?.decoded(as: Self?.self) ?? Self()
        } catch {
            throw JSONRPCError(.parameters, "\"params\(error.path.isEmpty ? "" : ".")\(error.path)\" \(error.reason).")
        }
    }
}
