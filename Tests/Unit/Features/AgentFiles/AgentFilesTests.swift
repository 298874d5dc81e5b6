import OrchestraCore
import Testing

@testable import OrchestraAgentFiles
@testable import OrchestraAgents
@testable import OrchestraModels

/// Tests agents that are defined in YAML files.
@Suite struct AgentFilesTests {
    private func load(_ text: String) throws(OrchestraError) -> [Agent] {
        try AgentFiles.agents(
            in: [
                ("agents/a.yaml", text),
                ("agents/b.yaml", "name: billing\ndescription: Invoices.\ninstructions: Bill."),
            ],
            alongside: [.summarizer])
    }

    @Test func readsEveryKey() throws {
        let agents = try load(
            """
            name: desk
            description: Helps.
            instructions: |
              Be kind.
            model: fast
            fallbacks: [ollama:qwen3]
            tools:
              - mcp: git
                only: [git_log]
                approval: {approvers: leads, timeout: 2h}
              - mcp: mail
                approval: confirm
              - agent: summarizer
              - handoff: billing
            limits:
              maxTurns: 40
              maxCost: 0.25
            """)
        let runner = try #require(agents.first?.runner)
        #expect(agents.map(\.name) == ["desk", "billing"] && agents[0].modelReferences == ["fast", "ollama:qwen3"])
        #expect(runner.tools.map(\.name) == ["mcp.git (git_log)", "mcp.mail", "ask_summarizer", "transfer_to_billing"])
        #expect(runner.tools[0].server?.only == ["git_log"])
        let approved = ToolPolicy.oncePerCall.requiringApproval(from: "leads", timeout: .hours(2))
        let confirmed = ToolPolicy.oncePerCall.requiringConfirmation(timeout: .days(1))
        #expect(policy(of: "git_log", among: [runner.tools[0]])?.approvals == approved.approvals)
        #expect(policy(of: "send", among: [runner.tools[1]])?.approvals == confirmed.approvals)
        #expect(runner.tools[3].definition.description == "Invoices.")
        #expect(runner.limits == AgentLimits(maxTurns: 40, maxCost: .cents(25)))
    }

    @Test(arguments: [
        ("instruction: x", 3, "unknown"), ("tools: git", 3, "list"), ("tools:\n  - git", 4, "not a tool"),
        ("tools:\n  - mcp: git\n    aproval: leads", 5, "unknown"),
        ("tools:\n  - mcp: git\n    approval: true", 5, "who approves"),
        ("tools:\n  - mcp: git\n    effect: once\n    idempotent: true", 6, "cannot be combined"),
        ("tools:\n  - mcp: git\n    approval:", 5, "text"), ("tools:\n  - handoff: nobody", 4, "No agent"),
        ("tools:\n  - mcp: git\n  - mcp: git", 5, "twice"), ("limits:\n  maxTurns: many", 4, "whole number"),
        ("limits:\n  maxCost: 1e300", 4, "amount"), ("model: a: b", 3, "not valid YAML"),
        ("\nname: again", 4, "duplicate"), ("---\nname: again", 3, "second YAML document"),
    ])
    func reportsAMistakeWithFileAndLine(_ rest: String, line: Int, phrase: String) {
        let error = #expect(throws: OrchestraError.self) { try load("name: desk\ninstructions: x\n\(rest)") }
        #expect(error?.message.hasPrefix("agents/a.yaml:\(line): ") == true, "\(error as Any)")
        #expect(error?.code == .badConfiguration && error?.message.contains(phrase) == true, "\(error as Any)")
    }

    @Test(arguments: ["", ", only: [git_log, git_commit]"])
    func anEarlierEntryDoesNotHideAnApproval(_ only: String) throws {
        let tools = "[{mcp: git\(only)}, {mcp: git, only: [git_commit], approval: leads}]"
        let runner = try #require(try load("name: desk\ninstructions: x\ntools: \(tools)")[0].runner)
        #expect(["git_commit", "git_log"].map { policy(of: $0, among: runner.tools)?.approvals.count } == [1, 0])
    }

    @Test(arguments: [
        ("", ToolPolicy.Kind.readOnly), (", effect: once", .once), (", effect: idempotent", .idempotent),
        (", idempotent: true", .idempotent), (", idempotent: false", .once), (", approval: leads", .once),
        (", approval: leads, effect: readOnly", .readOnly),
    ])
    func fileTakesPrecedenceOverTheAnnotationsOfAServer(_ keys: String, kind: ToolPolicy.Kind) throws {
        let runner = try #require(try load("name: desk\ninstructions: x\ntools: [{mcp: git\(keys)}]")[0].runner)
        #expect(policy(of: "git_log", among: runner.tools)?.kind == kind)
    }

    /// Returns the policy of a tool that its server marks as read-only.
    private func policy(of tool: String, among entries: [AgentTool]) -> ToolPolicy? {
        let call = MCPToolCall(name: tool, arguments: [:], annotatedPolicy: .readOnly)
        return ServerTools.policy(of: tool, among: entries.compactMap(\.server))?(call)
    }

    @Test(arguments: ["", "- a", "name: a b\ninstructions: x", "name: summarizer\ninstructions: x", "name: desk"])
    func rejectsAnInvalidAgent(_ text: String) {
        let error = #expect(throws: OrchestraError.self) { try load(text) }
        #expect(error?.message.hasPrefix("agents/a.yaml:1: ") == true)
    }
}
