package import OrchestraCore
import OrchestraGrains
import OrchestraModels
import OrchestraWorkflows

/// An entry in an agent's list of tools: a ``Tool`` type, an MCP server, another agent or a handoff.
///
/// ```swift
/// let tools: [AgentTool] = [
///     .tool(Refund.self), .mcp("git", only: ["git_log"], policy: .readOnly),
///     .handoff(to: "billing", description: "Handles invoices."),
/// ]
/// ```
public struct AgentTool: Sendable {
    enum Kind: Sendable {
        /// A worker runs the tool. The closure decodes the model's arguments.
        case executable(@Sendable (_ arguments: String) throws(OrchestraError) -> ExecutableCall)
        /// The entry stands for the tools of an MCP server, which a worker lists when it needs them.
        case server(ServerTools)
        /// Another agent answers the call in a child workflow.
        case subagent(name: String)
        /// Another agent continues the conversation.
        case handoff(target: String)
    }

    let definition: ToolDefinition
    let kind: Kind
    /// Whether clients of the gateway may call the tool directly.
    var isPublic = false
    /// The mistake in the tool's declaration, if it has one.
    var declarationError: OrchestraError?
    /// Returns text that is added to the agent's instructions before each model request.
    package var instructions: (@Sendable (AgentContext) async throws -> String)?

    /// The name by which the model calls the tool.
    package var name: String { definition.name }

    /// The MCP server, if this entry stands for that server's tools.
    var server: ServerTools? {
        guard case .server(let server) = kind else { return nil }
        return server
    }

    /// Decodes a call of a tool that a worker runs.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the arguments are invalid, or if the tool is of another
    ///   kind.
    func decodeCall(_ arguments: String) throws(OrchestraError) -> ExecutableCall {
        if let declarationError { throw declarationError }
        guard case .executable(let decode) = kind else {
            throw OrchestraError(.invalidArgument, "The tool \(name) cannot run on a worker.")
        }
        return try decode(arguments.isEmpty ? "{}" : arguments)
    }
}

/// One call of a Swift tool, a built-in tool or an MCP tool, with its arguments decoded.
struct ExecutableCall: Sendable {
    var policy: ToolPolicy
    /// The canonical form of the arguments, which is what approvers see.
    var arguments: String
    var run: @Sendable (ToolContext) async throws -> MessageContent
    var reconcile: @Sendable (ToolContext) async throws -> EffectOutcome<MessageContent> = { _ in .unknown }
    /// Whether an `unavailable` error guarantees that the call did not start.
    var isUntouchedIfUnavailable = false

    /// Returns the call's side effect as transcripts and evaluations report it.
    func reportedEffect(ofTool tool: String) -> Effect? {
        guard var effect = policy.effect(ofTool: tool, call: arguments) else { return nil }
        effect.action = effect.action.truncated(toBytes: 200)
        effect.subject = effect.subject.truncated(toBytes: 500)
        return effect
    }
}

// MARK: - Swift tools

extension AgentTool {
    /// Returns the entry for a ``Tool`` type.
    ///
    /// - Parameters:
    ///   - type: The tool's type.
    ///   - isPublic: Whether clients of the gateway's MCP server may call the tool directly. The tool's policy also
    ///     applies to those calls. By default, only the agent's model can call the tool.
    public static func tool<T: Tool>(_ type: T.Type, isPublic: Bool = false) -> AgentTool {
        let parameters: [ToolParameter] = T.parameters
        let schema = parameters.reduce(JSONSchema.schema(of: T.self)) { $1.added(to: $0, of: T.name) }
        let definition = ToolDefinition(
            name: T.name, description: T.description, parameters: schema, allowsStrictMode: true)
        let kind = Kind.executable { text throws(OrchestraError) in
            let (tool, arguments) = try decode(T.self, from: text, for: definition)
            for parameter in parameters { try parameter.check(arguments) }
            return try makeCall(tool)
        }
        var entry = AgentTool(definition: definition, kind: kind, isPublic: isPublic)
        do throws(OrchestraError) {
            try T.checkSettings()
        } catch {
            entry.declarationError = error
        }
        return entry
    }

    private static func makeCall<T: Tool>(_ tool: T) throws(OrchestraError) -> ExecutableCall {
        let policy = tool.policy()
        let canonical = try CanonicalJSON.encode(tool)
        // The approver sees the canonical arguments, and the worker decodes them again. That must give the same call.
        let mayNeedApproval = !policy.approvals.isEmpty || policy.spendingLimit != nil
        if mayNeedApproval, try CanonicalJSON.encode(MessageCoding.decode(T.self, from: canonical)) != canonical {
            throw OrchestraError(
                .badConfiguration,
                "The arguments of \(T.name) change when they are encoded and decoded, so they cannot be approved.",
                nextStep: "Make the tool's encode(to:) the inverse of its init(from:).")
        }
        return ExecutableCall(
            policy: policy, arguments: String(decoding: canonical, as: UTF8.self),
            run: { context in try content(of: await tool.run(context)) },
            reconcile: { context in
                switch try await tool.reconcile(context) {
                case .applied(let output): .applied(try content(of: output))
                case .notApplied: .notApplied
                case .unknown: .unknown
                }
            })
    }

    private static func content(of output: some Encodable) throws(OrchestraError) -> MessageContent {
        if let content = output as? MessageContent { return content }
        return MessageContent(try Payload(output).text)
    }

    /// Returns a built-in tool, whose schema is not derived from a type.
    ///
    /// - Parameter properties: The schemas of the arguments. Those in `required` must be present.
    package static func builtIn<Arguments: Decodable & Sendable>(
        _ name: String, description: String, policy: ToolPolicy, properties: [JSONValue.Member], required: [String],
        run: @escaping @Sendable (Arguments, ToolContext, AgentContext) async throws -> String
    ) -> AgentTool {
        let schema: JSONValue = [
            "type": "object", "properties": .object(properties), "required": .array(required.map(JSONValue.string)),
            "additionalProperties": false,
        ]
        let definition = ToolDefinition(name: name, description: description, parameters: schema)
        let kind = Kind.executable { text throws(OrchestraError) in
            let arguments = try decode(Arguments.self, from: text, for: definition).value
            return ExecutableCall(
                policy: policy, arguments: text,
                run: { context in MessageContent(try await run(arguments, context, context.task)) })
        }
        return AgentTool(definition: definition, kind: kind)
    }

    /// Decodes arguments, and rejects unknown and repeated members. The decoder alone would ignore them.
    private static func decode<Arguments: Decodable>(
        _: Arguments.Type, from text: String, for tool: ToolDefinition
    ) throws(OrchestraError) -> (value: Arguments, json: JSONValue) {
        let value = try MessageCoding.decode(Arguments.self, from: Bytes(text.utf8))
        let json = try JSONValue(toolArguments: text)
        if let unknown = JSONSchema.unknownMember(in: json, of: tool.parameters) {
            throw OrchestraError(.invalidArgument, "The tool \(tool.name) has no argument \"\(unknown)\".")
        }
        return (value, json)
    }
}

extension JSONValue {
    /// Parses the arguments of a tool call.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` if they are not a JSON object.
    init(toolArguments text: String) throws(OrchestraError) {
        do throws(JSONParseError) {
            self = text.isEmpty ? [:] : try JSONValue(parsing: text)
        } catch {
            throw OrchestraError(.invalidArgument, "The arguments are not valid JSON: \(error)")
        }
        guard objectValue != nil else {
            throw OrchestraError(.invalidArgument, "The arguments must be an object, not \(kind).")
        }
    }
}

// MARK: - Other agents

extension AgentTool {
    /// The arguments of a call to an agent that is used as a tool.
    struct SubagentArguments: Codable, Sendable {
        var input: String

        /// Parses the arguments strictly, so that middleware and approvers cannot read another input in them.
        init(parsing text: String) throws(OrchestraError) {
            _ = try JSONValue(toolArguments: text)
            self = try MessageCoding.decode(SubagentArguments.self, from: Bytes(text.utf8))
        }
    }

    private struct HandoffArguments: Codable, Sendable {}

    /// Returns a tool that sends a request to another agent and returns its answer. That agent does not see the
    /// conversation.
    ///
    /// - Parameters:
    ///   - name: The name of another agent of the application.
    ///   - description: A description that helps the model decide when to call the agent.
    public static func agent(_ name: String, description: String) -> AgentTool {
        let definition = ToolDefinition(
            name: toolName("ask", agent: name), description: description,
            parameters: JSONSchema.schema(of: SubagentArguments.self))
        return AgentTool(definition: definition, kind: .subagent(name: name))
    }

    /// Returns a tool that hands the conversation off to another agent.
    ///
    /// That agent continues with its own instructions and tools until it makes a handoff itself.
    ///
    /// - Parameters:
    ///   - name: The name of another agent of the application.
    ///   - description: A description that helps the model decide when to hand off.
    public static func handoff(to name: String, description: String) -> AgentTool {
        let definition = ToolDefinition(
            name: toolName("transfer_to", agent: name), description: description,
            parameters: JSONSchema.schema(of: HandoffArguments.self))
        return AgentTool(definition: definition, kind: .handoff(target: name))
    }

    private static func toolName(_ verb: String, agent: String) -> String {
        // Model providers do not allow dots in tool names.
        "\(verb)_\(agent.replacing(".", with: "_"))"
    }
}

extension [AgentTool] {
    /// Returns the tool with the given name.
    ///
    /// - Throws: ``OrchestraError`` with `notFound`. The message lists the available tools.
    func named(_ name: String) throws(OrchestraError) -> AgentTool {
        guard let tool = first(where: { $0.name == name }) else {
            let names = map(\.name).joined(separator: ", ")
            throw OrchestraError(.notFound, "There is no tool \"\(name)\". Available tools: \(names).")
        }
        return tool
    }
}
