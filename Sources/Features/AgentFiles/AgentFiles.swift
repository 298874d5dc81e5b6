import Foundation
package import OrchestraAgents
package import OrchestraCore
import OrchestraKnowledge
import OrchestraModels
import OrchestraTeams
import Yams

/// Loads the agents that the files `agents/*.yaml` define, one agent or team per file.
package enum AgentFiles {
    private static let agentKeys = [
        "name", "description", "instructions", "model", "fallbacks", "tools", "memory", "limits", "budget",
        "concurrency", "team",
    ]

    /// Returns the agents in a folder, or none if the folder does not exist.
    ///
    /// - Parameters:
    ///   - folder: The path of the folder.
    ///   - existing: The application's other agents. A file may refer to them, but not reuse their names.
    ///   - takenNames: Further names that a file must not use, such as those of activities.
    /// - Throws: ``OrchestraError`` with `badConfiguration`. The message starts with the file and the line.
    package static func load(from folder: String, alongside existing: [Agent], takenNames: Set<String> = [])
        throws(OrchestraError) -> [Agent]
    {
        var isDirectory: ObjCBool = false
        guard FileManager.default.fileExists(atPath: folder, isDirectory: &isDirectory), isDirectory.boolValue else {
            return []
        }
        var files: [(path: String, text: String)] = []
        do {
            let names = try FileManager.default.contentsOfDirectory(atPath: folder).sorted()
            for name in names where !name.hasPrefix(".") && (name.hasSuffix(".yaml") || name.hasSuffix(".yml")) {
                let path = "\(folder)/\(name)"
                guard let text = String(validating: try Data(contentsOf: URL(fileURLWithPath: path)), as: UTF8.self)
                else {
                    throw OrchestraError(.badConfiguration, "\(path):1: The file is not UTF-8 text.")
                }
                files.append((path, text))
            }
        } catch {
            throw error as? OrchestraError
                ?? OrchestraError(
                    .badConfiguration, "Cannot read the files in \(folder): \(error.localizedDescription)")
        }
        return try agents(in: files, alongside: existing, takenNames: takenNames)
    }

    static func agents(
        in files: [(path: String, text: String)], alongside existing: [Agent], takenNames: Set<String> = []
    ) throws(OrchestraError)
        -> [Agent]
    {
        // A team's helpers are its members, and internal agents such as `NAME.rules`.
        let internalNames = Set(
            existing.flatMap { team in team.helpers.map(\.name).filter { $0.hasPrefix("\(team.name).") } })
        // Read all names first, because a file can refer to an agent in a later file.
        var descriptions = Dictionary(
            existing.filter { !internalNames.contains($0.name) }.map { ($0.name, $0.description) }
        ) {
            first, _ in first
        }
        var names = takenNames.union(existing.map(\.name))
        var definitions: [(name: String, root: YAMLValue)] = []
        for (path, text) in files {
            let root = try YAMLValue(parsing: text, path: path)
            try root.checkKeys(root["team"] == nil ? agentKeys : TeamFile(root).keys())
            let field = try root.required("name")
            let name = try field.text()
            guard Agent.isValid(name) else {
                throw field.problem(
                    "\"\(name)\" is not a valid name.", "Use 1 to 100 of the characters A-Z a-z 0-9 . _ -")
            }
            guard names.insert(name).inserted else {
                throw field.problem("Another agent or activity is already named \"\(name)\".", "Choose another name.")
            }
            descriptions[name] = try root["description"]?.text() ?? ""
            definitions.append((name, root))
        }
        try TeamFile.checkCycles(among: definitions)
        return try definitions.map { name, root throws(OrchestraError) in
            guard root["team"] == nil else { return try TeamFile(root).team(named: name, among: descriptions).agent }
            var tools: [AgentTool] = []
            for entry in try root["tools"]?.list() ?? [] {
                let tool = try tool(entry, among: descriptions)
                guard !tools.contains(where: { $0.name == tool.name }) else {
                    throw entry.problem("The tool \(tool.name) is listed twice.", "Remove one of the entries.")
                }
                tools.append(tool)
            }
            return Agent(
                name, description: descriptions[name] ?? "", concurrency: try root["concurrency"]?.count(),
                instructions: try root.required("instructions").text(),
                model: try root["model"]?.text(), fallbacks: try root["fallbacks"]?.texts() ?? [], tools: tools,
                memory: try root["memory"]?.choice([("user", AgentMemory.user), ("agent", .agent), ("tenant", .tenant)]
                ),
                limits: try limits(root["limits"]), budget: try root["budget"]?.budget(of: name))
        }
    }

    private static func tool(_ entry: YAMLValue, among agents: [String: String]) throws(OrchestraError) -> AgentTool {
        if let server = entry["mcp"] {
            try entry.checkKeys(["mcp", "only", "effect", "idempotent", "approval"])
            return .mcp(try server.text(), only: try entry["only"]?.texts(), policy: try policy(of: entry))
        }
        if let collection = entry["knowledge"] {
            try entry.checkKeys(["knowledge", "description", "filters", "matching", "limit", "mode", "shared"])
            guard KnowledgeCollection.isValid(try collection.text()) else {
                throw collection.problem(
                    "The collection's name is invalid.", "Use 1 to 50 of the characters a-z 0-9 _ -")
            }
            return .knowledge(
                try collection.text(), description: try entry["description"]?.text(),
                filters: try entry["filters"]?.texts() ?? [], matching: try entry["matching"]?.textsByKey() ?? [:],
                limit: try entry["limit"]?.count() ?? 5,
                mode: try entry["mode"]?.choice(SearchMode.allCases.map { ($0.rawValue, $0) }) ?? .vector,
                isShared: try entry["shared"]?.boolean() ?? false)
        }
        guard let kind = ["agent", "handoff"].first(where: { entry[$0] != nil }) else {
            throw entry.problem(
                "The entry is not a tool.",
                "Write \"- mcp: NAME\", \"- knowledge: NAME\", \"- agent: NAME\" or \"- handoff: NAME\".")
        }
        try entry.checkKeys([kind, "description"])
        let name = try entry.required(kind).text()
        guard let known = agents[name] else {
            throw entry.problem(
                "No agent is named \"\(name)\".", "Use one of: \(agents.keys.sorted().joined(separator: ", ")).")
        }
        let description = try entry["description"]?.text() ?? (known.isEmpty ? "The agent \(name)." : known)
        return kind == "agent" ? .agent(name, description: description) : .handoff(to: name, description: description)
    }

    /// Reads the policy of an MCP server's tools.
    private static func policy(of entry: YAMLValue) throws(OrchestraError) -> @Sendable (MCPToolCall) -> ToolPolicy {
        if let shorthand = entry["idempotent"], entry["effect"] != nil {
            throw shorthand.problem(
                "The keys \"idempotent\" and \"effect\" cannot be combined.", "Keep only \"effect\".")
        }
        var stated = try entry["effect"]?.choice([
            ("readOnly", ToolPolicy.readOnly), ("idempotent", .idempotentPerCall), ("once", .oncePerCall),
        ])
        if let isIdempotent = try entry["idempotent"]?.boolean() {
            stated = isIdempotent ? .idempotentPerCall : .oncePerCall
        }
        // A tool that needs an approval is assumed to have a side effect, whatever its server claims.
        if let approval = entry["approval"] { stated = try requiring(approval, in: stated ?? .oncePerCall) }
        return { [stated] call in stated ?? call.annotatedPolicy }
    }

    /// Adds an approval, which is `confirm`, the name of a group, or a mapping with `approvers` and `timeout`.
    private static func requiring(_ value: YAMLValue, in policy: ToolPolicy) throws(OrchestraError) -> ToolPolicy {
        if value.isMapping { try value.checkKeys(["approvers", "timeout"]) }
        let field = value.isMapping ? try value.required("approvers") : value
        let group = try field.text()
        let timeout = try value["timeout"]?.duration() ?? .days(1)
        guard (try? field.boolean()) == nil else {
            throw field.problem(
                "\"\(group)\" does not say who approves.", "Write the name of a group, or \"confirm\" to ask the user.")
        }
        if group == "confirm" { return policy.requiringConfirmation(timeout: timeout) }
        return policy.requiringApproval(from: group, timeout: timeout)
    }

    private static func limits(_ value: YAMLValue?) throws(OrchestraError) -> AgentLimits {
        var limits = AgentLimits()
        guard let value else { return limits }
        try value.checkKeys(["maxTurns", "maxToolCalls", "maxTokens", "maxCost"])
        limits.maxTurns = try value["maxTurns"]?.count() ?? limits.maxTurns
        limits.maxToolCalls = try value["maxToolCalls"]?.count() ?? limits.maxToolCalls
        limits.maxTokens = try value["maxTokens"]?.count()
        limits.maxCost = try (value["maxCost"]?.amount()).map(Money.units)
        return limits
    }
}

extension YAMLValue {
    /// Reads a mapping with `limit` and optionally `name`, `period` and `perTenant`.
    func budget(of owner: String) throws(OrchestraError) -> Budget {
        try checkKeys(["name", "limit", "period", "perTenant"])
        return Budget(
            name: try self["name"]?.text() ?? owner, limit: .units(try required("limit").amount()),
            period: try self["period"]?.duration(), perTenant: try self["perTenant"]?.boolean() ?? false)
    }
}
