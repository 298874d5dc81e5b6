import Orchestra

/// A workflow with two concurrent agents, a review loop, an approval request and a counting grain.
///
/// The result depends only on the topic, so articles.py can predict it.
struct Article: Workflow {
    var topic: String

    func run(_ context: WorkflowContext) async throws -> String {
        async let facts = context.runAgent(named: "researcher", topic, step: "facts")
        async let risks = context.runAgent(named: "lawyer", topic, step: "risks")
        var draft = try await context.runAgent(named: "writer", "\(facts)+\(risks)", step: "draft")
        for round in 1...3 {
            let verdict = try await context.runAgent(named: "critic", draft, step: "review \(round)")
            if verdict == "fine" { break }
            draft = try await context.runAgent(named: "writer", draft, step: "revise \(round)")
        }
        let answer = try await context.requestApproval(
            "Publish?", details: draft, approvers: "editors", timeout: .hours(2), step: "approval")
        guard answer.isApproved else { return "declined" }
        try await context.tell(Ledger.self, key: "articles", Ledger.Enter(topic: topic), step: "enter")
        return draft
    }

    static let agents = [
        Agent("researcher") { "facts(\($0.input))" },
        Agent("lawyer") { "risks(\($0.input))" },
        Agent("writer") { "[\($0.input)]" },
        Agent("critic") { $0.input.hasPrefix("[[") ? "fine" : "again" },
    ]
}

/// A grain that counts how often each article has been published.
struct Ledger: Grain, Codable {
    static let type: GrainType = "ledger"
    var entries: [String: Int] = [:]

    struct Enter: GrainCommand {
        typealias Reply = NoReply
        var topic: String
    }

    struct Read: GrainQuery {
        typealias Reply = [String: Int]
    }

    static let handlers = Handlers<Self> {
        Command(Enter.self) { ledger, enter, _ in
            ledger.entries[enter.topic, default: 0] += 1
            return NoReply()
        }
        Query(Read.self) { ledger, _ in ledger.entries }
    }
}
