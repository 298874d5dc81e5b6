public import OrchestraCore
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// A call of an MCP server's tool, for which an application chooses a ``ToolPolicy``.
public struct MCPToolCall: Sendable {
    /// The tool's name on the server.
    public let name: String
    /// The arguments, as a JSON object.
    public let arguments: JSONValue
    /// The policy that the server's annotations suggest: read-only, idempotent for each call, or else once for each
    /// call. Use it only if you trust the server.
    public let annotatedPolicy: ToolPolicy
}

/// The entry of an agent's tools that stands for tools of one MCP server.
struct ServerTools: Sendable {
    var name: String
    /// The names of the tools, or `nil` for all.
    var only: [String]?
    var policy: @Sendable (MCPToolCall) -> ToolPolicy
}

extension AgentTool {
    /// Returns the tools of a Model Context Protocol (MCP) server, with the same policy for every call.
    ///
    /// ```swift
    /// .mcp("git", only: ["git_log"], policy: .readOnly)
    /// ```
    ///
    /// - Parameters:
    ///   - server: The server's name. Workers read its address or command from the setting `agent.mcp.NAME`. To pass
    ///     one of the worker's environment variables, name it in the command, as in `TOKEN=$TOKEN server`.
    ///   - names: The tools to include. The default is all of the server's tools. To give some tools another policy,
    ///     list the server twice. An entry that names a tool takes precedence over an entry for all tools.
    ///   - policy: The policy of each call.
    public static func mcp(_ server: String, only names: [String]? = nil, policy: ToolPolicy) -> AgentTool {
        mcp(server, only: names) { _ in policy }
    }

    /// Returns the tools of an MCP server, with a policy that depends on the call.
    ///
    /// ```swift
    /// .mcp("shop") { call in
    ///     guard call.name == "refund" else { return call.annotatedPolicy }
    ///     return .once("refund", subject: call.arguments["order"]?.text ?? "")
    ///         .requiringApproval(from: "leads", timeout: .hours(2))
    /// }
    /// ```
    ///
    /// - Parameters:
    ///   - server: The server's name in the setting `agent.mcp.NAME`.
    ///   - names: The tools to include. The default is all of the server's tools.
    ///   - policy: A closure that returns the policy of a call. The model chooses the arguments, so they may be missing
    ///     or of any type.
    public static func mcp(
        _ server: String, only names: [String]? = nil, policy: @escaping @Sendable (MCPToolCall) -> ToolPolicy
    ) -> AgentTool {
        let selection = names.map { " (\($0.joined(separator: ", ")))" } ?? ""
        let definition = ToolDefinition(
            name: "mcp.\(server)\(selection)", description: "", parameters: ["type": "object"])
        return AgentTool(definition: definition, kind: .server(ServerTools(name: server, only: names, policy: policy)))
    }
}

extension MCPServer {
    /// Returns the tools that an agent's entries for this server include.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the server lacks a listed tool, or with `unavailable` if
    ///   it cannot be reached.
    nonisolated func tools(selectedBy entries: [ServerTools]) async throws(OrchestraError) -> [AgentTool] {
        let available = try await tools()
        let availableNames = available.map(\.definition.name)
        if let missing = entries.flatMap({ $0.only ?? [] }).first(where: { !availableNames.contains($0) }) {
            throw OrchestraError(.badConfiguration, "The MCP server \"\(name)\" has no tool \"\(missing)\".")
        }
        let selected = available.compactMap { tool in
            ServerTools.policy(of: tool.definition.name, among: entries).map { (tool: tool, policy: $0) }
        }
        return zip(selected, ServerTools.sanitizedNames(selected.map(\.tool.definition.name))).map { entry, shownName in
            let (tool, policy) = entry
            var definition = tool.definition
            definition.name = shownName
            let kind = AgentTool.Kind.executable { text throws(OrchestraError) in
                let arguments = try JSONValue(toolArguments: text).sortingMembers
                let call = MCPToolCall(name: tool.definition.name, arguments: arguments, annotatedPolicy: tool.policy)
                return ExecutableCall(
                    policy: policy(call), arguments: arguments.jsonText,
                    run: { context in
                        try await self.call(
                            call.name, arguments, idempotencyKey: context.idempotencyKey,
                            timeout: context.deadline - .now, memory: context.task.kernel.taskMemory)
                    }, isUntouchedIfUnavailable: true)
            }
            return AgentTool(definition: definition, kind: kind)
        }
    }
}

extension ServerTools {
    /// Returns the policy that applies to a tool, or `nil` if no entry includes the tool.
    ///
    /// Entries that name the tool take precedence over an entry for all tools. If several name it, their policies are
    /// combined, so that no entry can hide another's approval or budget.
    static func policy(of tool: String, among entries: [ServerTools]) -> (@Sendable (MCPToolCall) -> ToolPolicy)? {
        let naming = entries.filter { $0.only?.contains(tool) == true }
        let candidates = naming.isEmpty ? entries.filter { $0.only == nil } : naming
        guard let first = candidates.first else { return nil }
        return { call in candidates.dropFirst().reduce(first.policy(call)) { $0.combined(with: $1.policy(call)) } }
    }

    /// Returns unique tool names that model providers accept: 1 to 64 characters from `A-Z a-z 0-9 _ -`. Providers
    /// reject the whole request if one name is invalid.
    static func sanitizedNames(_ names: [String]) -> [String] {
        var taken = Set(names)
        return names.map { name in
            let letters = name.unicodeScalars.map { scalar in
                scalar.isASCII && (scalar.properties.isAlphabetic || ("0"..."9").contains(scalar) || scalar == "-")
                    ? Character(scalar) : "_"
            }
            let allowed = String(letters.prefix(64))
            guard allowed != name else { return name }
            var shown = allowed
            var number = 1
            while !taken.insert(shown).inserted {
                number += 1
                shown = "\(allowed.prefix(58))_\(number)"
            }
            return shown
        }
    }
}

extension JSONValue {
    /// Returns the value with the members of every object in sorted order. Numbers keep their text.
    fileprivate var sortingMembers: JSONValue {
        switch self {
        case .array(let elements): .array(elements.map(\.sortingMembers))
        case .object(let members): .object(members.map { ($0.name, $0.value.sortingMembers) }.sorted { $0.0 < $1.0 })
        default: self
        }
    }
}

extension [String: MCPServer] {
    /// Returns the server with a name.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the server is not configured.
    func named(_ name: String) throws(OrchestraError) -> MCPServer {
        guard let server = self[name] else {
            throw OrchestraError(
                .badConfiguration, "The MCP server \"\(name)\" is not configured on this worker.",
                nextStep: "Set agent.mcp.\(name) to the server's URL or to the command that runs it.")
        }
        return server
    }
}
