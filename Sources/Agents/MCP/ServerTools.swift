import OrchestraCore
import OrchestraModels
import OrchestraWorkflows

extension AgentTool.ServerTools {
    /// Sorts an agent's entries so that the first entry that includes a tool is the one that applies to it.
    ///
    /// Servers keep their order. Among the entries of one server, those that name their tools come first, and then
    /// those that require approval. An entry for all tools therefore cannot hide an approval.
    static func inOrderOfPrecedence(_ entries: [Self]) -> [Self] {
        func rank(_ entry: Self) -> (Int, Int, Int) {
            let server = entries.firstIndex { $0.name == entry.name } ?? 0
            return (server, entry.only == nil ? 1 : 0, entry.approval == nil ? 1 : 0)
        }
        return entries.sorted { rank($0) < rank($1) }
    }

    /// Returns the server's tools that the agent may use.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the server is not configured or lacks a listed tool, or
    ///   with `unavailable` if it cannot be reached.
    func tools(_ servers: [String: MCPServer]?) async throws(OrchestraError) -> [AgentTool] {
        guard let servers else { return [] }
        let server = try servers.named(name)
        let found = try await server.tools().filter { only?.contains($0.definition.name) ?? true }
        if let missing = only?.first(where: { name in !found.contains { $0.definition.name == name } }) {
            throw OrchestraError(.badConfiguration, "The MCP server \"\(name)\" has no tool \"\(missing)\".")
        }
        let names = AgentTool.ServerTools.sanitizedNames(found.map(\.definition.name))
        return zip(found, names).map { tool, name in
            var definition = tool.definition
            definition.name = name
            var agentTool = AgentTool(definition: definition) { text throws(OrchestraError) in
                let arguments: JSONValue
                do throws(JSONParseError) {
                    arguments = text.isEmpty ? .object([]) : try JSONValue(parsing: text)
                } catch {
                    throw OrchestraError(.invalidArgument, "The arguments are not valid JSON: \(error)")
                }
                guard arguments.objectValue != nil else {
                    throw OrchestraError(.invalidArgument, "The arguments must be an object, not \(arguments.kind).")
                }
                return AgentTool.Call(
                    approval: approval, arguments: arguments.sortingMembers.jsonText,
                    run: { context in
                        try await server.call(
                            tool.definition.name, arguments.sortingMembers, timeout: context.deadline - .now
                        ).toolResult(storingAttachmentsIn: context.cluster.blobs)
                    }, reconcile: { _ in .unknown }, isUntouchedIfUnavailable: true)
            }
            agentTool.isOnce = !tool.isIdempotent && !areIdempotent
            return agentTool
        }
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
