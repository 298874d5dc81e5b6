import OrchestraTesting
import Synchronization
import Testing

/// A model whose manager gives prepared responses. Members repeat their input, and fail if it is `fail`.
private final class Script: Sendable {
    private let responses: Mutex<ArraySlice<String>>
    private let received = Mutex<[String]>([])

    init(_ responses: String...) { self.responses = Mutex(responses[...]) }

    /// The last message of each request to the manager.
    var prompts: [String] { received.withLock { $0 } }

    var model: ScriptedModel {
        ScriptedModel { request in
            guard request.speaker.count > 1 else {
                if request.last == "fail" { throw ModelError(.invalidRequest, "broken") }
                return "\(request.speaker)(\(request.messages.dropFirst(2).map(\.content).joined(separator: "|")))"
            }
            self.received.withLock { $0.append(request.last) }
            return self.responses.withLock { $0.count > 1 ? $0.removeFirst() : $0.first ?? "" }
        }
    }
}

/// Returns a plan from tasks of the form `id agent instruction dependency…`.
private func plan(_ tasks: String...) -> String {
    let values = tasks.map { $0.split(separator: " ").map { JSONValue.string(String($0)) } }
    let list: [JSONValue] = values.map {
        ["id": $0[0], "agent": $0[1], "instruction": $0[2], "dependsOn": .array(Array($0[3...]))]
    }
    return JSONValue.object([("tasks", .array(list))]).jsonText
}

private let done = #"Here it is: {"tasks": [], "answer": "done"}"#

@Suite struct PlanAndExecuteTests {
    private let members: [any TeamMember] = [member("a"), member("b")]

    @Test func tasksReceiveEachResultOnceAndTheReviewersNote() async throws {
        let script = Script(plan("x a first", "y b second x x x"), done)
        let team = Team("t", .planAndExecute(members, reviewer: Team.Person("dana")))
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: script.model)
        let run = try await cluster.run(team)
        try await run.submitApproval("t: review #1", Approval(isApproved: true, note: "Only red."))
        #expect(try await run.result() == "done")
        let report = try #require(script.prompts.last)
        #expect(report.contains("Only red.") && report.ranges(of: "The result of the task x").count == 1)
    }

    @Test func reviewerCanReplaceAPlanWithAnAnswer() async throws {
        let team = Team("t", .planAndExecute(members, reviewer: Team.Person("dana")))
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: Script(plan("x a first")).model)
        let run = try await cluster.run(team)
        let edit = #"{"tasks": [], "answer": "Nothing to do."}"#
        try await run.submitApproval("t: review #1", Approval(isApproved: true, edited: edit))
        #expect(try await run.result() == "Nothing to do.")
    }

    @Test func independentTasksRunInParallelAndDependentOnesReceiveResults() async throws {
        let script = Script(plan("z b join x y", "x dana first", "y a second"), done)
        let team = Team("t", .planAndExecute(members + [Team.Person("dana")]))
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: script.model)
        let run = try await cluster.run(team)
        try await cluster.advance(by: .seconds(1))
        let progress = try await run.query("plan", as: [Team.Plan.Progress].self)
        #expect(progress?.map(\.status) == [.running, .completed, .waiting])
        try await run.submitApproval("t: task #1 [x]", Approval(isApproved: true, note: "one"))
        #expect(try await run.result() == "done")
        #expect(try await cluster.speakers(of: run.id) == ["t.manager", "dana", "a", "b"])
        #expect(
            script.prompts[1].contains("b(The result of the task x:\none|The result of the task y:\na(second)|join)"))
    }

    @Test(arguments: [
        (plan("x ghost go"), "unknown agent \"ghost\""), (plan("x a go y", "y b go x"), "cycle: x, y"),
        (plan("x a go x"), "cycle: x"), (plan("x a go q"), "depends on \"q\""),
        (plan("x a go", "x b go"), "used twice"),
        (plan(), "neither tasks nor an answer"),
    ])
    func invalidPlanGoesBackWithTheReason(_ invalid: String, _ reason: String) async throws {
        let script = Script(invalid, done)
        let team = Team("t", .planAndExecute(members))
        #expect(
            try await TestCluster(Application(agents: [team.agent]), model: script.model).run(team).result() == "done")
        #expect(script.prompts[1].contains(reason))
    }

    @Test func stalledPlanIsReplaced() async throws {
        let script = Script(plan("x a fail", "y b go x", "w a work"), plan("x b retry w"), done)
        let team = Team("t", .planAndExecute(members))
        #expect(
            try await TestCluster(Application(agents: [team.agent]), model: script.model).run(team).result() == "done")
        #expect(
            script.prompts[1].contains("The task x failed") && script.prompts[1].contains("The task y did not run."))
        #expect(script.prompts[2].contains("a(work)|retry"))
    }

    @Test func managerThatNeverAnswersFailsTheTeam() async throws {
        let script = Script(plan("x a go"))
        let team = Team("t", .planAndExecute(members, maxReplans: 1))
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: script.model)
        let run = try await cluster.run(team)
        await #expect(throws: OrchestraError.self) { try await run.result() }
        #expect(try await cluster.speakers(of: run.id).count { $0 == "a" } == 2)
    }

    @Test func reviewerRejectsAndEditsPlans() async throws {
        let script = Script(plan("x a first"), plan("x a second"), plan("x a third"), done)
        let team = Team("t", .planAndExecute(members, reviewer: Team.Person("lead", group: "leads")))
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: script.model)
        let run = try await cluster.run(team)
        try await run.submitApproval("t: review #1", Approval(isApproved: false, note: "Too risky."))
        try await run.submitApproval("t: review #2", Approval(isApproved: true, edited: plan("x ghost go")))
        try await run.submitApproval("t: review #3", Approval(isApproved: true, edited: plan("x b edited")))
        #expect(try await run.result() == "done")
        #expect(script.prompts[1].contains("Too risky.") && script.prompts[2].contains("unknown agent"))
        #expect(try await cluster.speakers(of: run.id) == ["lead", "t.manager", "b"])
    }

    @Test func steeringStopsThePlanAndReachesTheManager() async throws {
        let script = Script(plan("x dana first", "y a second x"), done)
        let team = Team("t", .planAndExecute(members + [Team.Person("dana")], maxReplans: 0))
        let cluster = try await TestCluster(Application(agents: [team.agent]), model: script.model)
        let run = try await cluster.run(team)
        try await cluster.advance(by: .seconds(1))
        try await run.signal("steer", "Look elsewhere.")
        try await run.submitApproval("t: task #1 [x]", Approval(isApproved: true))
        #expect(try await run.result() == "done")
        #expect(script.prompts[1].contains("The task y did not run.") && script.prompts[1].hasSuffix("Look elsewhere."))
    }
}
