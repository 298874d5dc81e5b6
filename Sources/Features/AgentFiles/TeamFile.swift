import OrchestraCore
import OrchestraModels
import OrchestraTeams

/// A file that defines a team, which has the key `team`.
struct TeamFile {
    private enum Kind: String, CaseIterable {
        case sequential, concurrent, groupChat, planAndExecute
    }

    /// A member that another file or the application defines.
    private struct Reference: TeamMember {
        var name: String
        var description: String
    }

    private let root: YAMLValue

    init(_ root: YAMLValue) { self.root = root }

    private func kind() throws(OrchestraError) -> Kind {
        try root.required("team").choice(Kind.allCases.map { ($0.rawValue, $0) })
    }

    /// Returns the keys that this kind of team may have.
    func keys() throws(OrchestraError) -> [String] {
        let own: [String] =
            switch try kind() {
            case .sequential: ["until"]
            case .concurrent: ["summarizer"]
            case .groupChat: ["until", "speaker", "model", "instructions", "answerFrom"]
            case .planAndExecute: ["until", "model", "instructions", "reviewer", "maxReplans", "concurrency"]
            }
        return ["name", "description", "team", "members", "limits", "budget"] + own
    }

    /// Creates the team.
    ///
    /// - Parameter agents: The descriptions of all agents and teams, by name.
    func team(named name: String, among agents: [String: String]) throws(OrchestraError) -> Team {
        let pattern = try pattern(agents)
        let conditions = try conditions()
        if let problem = pattern.problem(ofTeam: name, until: conditions) { throw root.problem(problem) }
        let limits = root["limits"]
        try limits?.checkKeys(["maxTokens", "maxCost"])
        return Team(
            name, description: agents[name] ?? "", pattern, until: conditions,
            maxTokens: try limits?["maxTokens"]?.count(),
            maxCost: try (limits?["maxCost"]?.amount()).map(Money.units), budget: try root["budget"]?.budget(of: name))
    }

    private func pattern(_ agents: [String: String]) throws(OrchestraError) -> TeamPattern {
        func member(_ entry: YAMLValue) throws(OrchestraError) -> any TeamMember {
            if entry.isMapping { return try TeamFile.person(entry) }
            let name = try entry.text()
            guard let description = agents[name] else {
                throw entry.problem(
                    "No agent is named \"\(name)\".", "Use one of: \(agents.keys.sorted().joined(separator: ", ")).")
            }
            return Reference(name: name, description: description)
        }
        let members = try root.required("members").list().map(member)
        let model = try root["model"]?.text()
        let instructions = try root["instructions"]?.text() ?? ""
        switch try kind() {
        case .sequential: return .sequential(members)
        case .concurrent: return .concurrent(members, summarizer: try root["summarizer"].map(member))
        case .groupChat:
            let usesModel = try root["speaker"]?.choice([("roundRobin", false), ("model", true)]) == true
            if !usesModel, let unused = root["model"] ?? root["instructions"] {
                throw unused.problem("Only a moderator has a model and instructions.", "Add \"speaker: model\".")
            }
            return .groupChat(
                members, speaker: usesModel ? .model(model, instructions: instructions) : .roundRobin,
                answerFrom: try TeamFile.speaker(root["answerFrom"]))
        case .planAndExecute:
            return .planAndExecute(
                members, instructions: instructions, model: model, reviewer: try root["reviewer"].map(TeamFile.person),
                maxReplans: try root["maxReplans"]?.count(from: 0) ?? 3,
                concurrency: try root["concurrency"]?.count() ?? 8)
        }
    }

    private func conditions() throws(OrchestraError) -> [TerminationCondition] {
        guard let until = root["until"] else { return [] }
        try until.checkKeys(["maxMessages", "mentions", "from", "timeout"])
        var conditions: [TerminationCondition] = []
        if let count = try until["maxMessages"]?.count() { conditions.append(.maxMessages(count)) }
        if let duration = try until["timeout"]?.duration() { conditions.append(.timeout(duration)) }
        if until["mentions"] != nil || until["from"] != nil {
            conditions.append(
                .mentions(try until.required("mentions").text(), from: try TeamFile.speaker(until["from"])))
        }
        return conditions
    }

    private static func speaker(_ value: YAMLValue?) throws(OrchestraError) -> Reference? {
        try (value?.text()).map { Reference(name: $0, description: "") }
    }

    private static func person(_ value: YAMLValue) throws(OrchestraError) -> Team.Person {
        try value.checkKeys(["person", "description", "group", "timeout"])
        return Team.Person(
            try value.required("person").text(), description: try value["description"]?.text() ?? "",
            group: try value["group"]?.text(), timeout: try value["timeout"]?.duration() ?? .days(1))
    }

    /// Rejects a team that contains itself, directly or through other teams. It would never finish.
    static func checkCycles(among files: [(name: String, root: YAMLValue)]) throws(OrchestraError) {
        var members: [String: [String]] = [:]
        for (name, root) in files where root["team"] != nil {
            // Only a name can refer to another team, so other entries are skipped.
            members[name] = ((try root["members"]?.list() ?? []) + [root["summarizer"]]).compactMap { try? $0?.text() }
        }
        for (name, root) in files {
            var pending: [String] = members[name] ?? []
            var seen: Set<String> = []
            while let next = pending.popLast() {
                guard next != name else {
                    throw root.problem("The team \"\(name)\" contains itself.", "Remove it from its members.")
                }
                if seen.insert(next).inserted { pending += members[next] ?? [] }
            }
        }
    }
}
