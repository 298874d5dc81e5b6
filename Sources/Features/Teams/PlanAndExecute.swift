import Foundation
import OrchestraAgents
import OrchestraCore
import OrchestraModels
import OrchestraWorkflows

/// A team whose manager writes plans, receives the results of their tasks, and finally answers.
struct PlanAndExecute {
    struct Options: Codable, Sendable {
        var reviewer: Team.Person?
        var maxReplans: Int
        var concurrency: Int
    }

    static let instructions = """
        You manage a team of agents. Split the user's request into tasks for them. An agent sees only the request, its \
        instruction and the results of the tasks in its dependsOn. Tasks without a dependency between them run in \
        parallel. You receive the results, and then either plan further tasks or give the final answer. To answer, \
        leave tasks empty and set answer. Keep the citation markers in square brackets from the results that you use.
        """

    /// The number of invalid plans in a row after which the team fails.
    private static let maximumInvalidPlans = 3
    /// The number of characters of each result that the manager and later tasks receive.
    private static let maximumResultLength = 20_000

    private let options: Options
    private var discussion: Discussion
    /// The manager's own conversation. Its input is the next message to the manager.
    private var dialog: AgentRequest
    /// The results of the completed tasks of all plans, by id.
    private var results: [String: String] = [:]
    private var requestCount = 0
    /// The number of plans that have run. A plan that a user has interrupted does not count.
    private var planCount = 0
    private var isOver = false

    init(_ options: Options, _ discussion: Discussion) {
        self.options = options
        self.discussion = discussion
        dialog = discussion.request(for: nil)
        dialog.history.insert(.user("Your agents are:\n\(discussion.team.roster)"), at: 0)
    }

    private var context: WorkflowContext { discussion.context }
    private var mustAnswer: Bool { isOver || planCount > max(options.maxReplans, 0) }

    mutating func run() async throws -> String {
        if let note = try await discussion.receiveSteering() { dialog.input += "\n\n" + PlanAndExecute.steering(note) }
        while true {
            context.setCustomStatus(requestCount == 0 ? "Planning" : "Reviewing the results")
            let plan = try await nextPlan()
            if let note = try await discussion.receiveSteering() {
                dialog.input = "Nothing of that has been done or sent yet. " + PlanAndExecute.steering(note)
                continue
            }
            guard let approved = plan.tasks.isEmpty ? plan : try await review(plan) else { continue }
            let tasks = approved.tasks
            guard !tasks.isEmpty else {
                context.setCustomStatus("Done")
                return approved.answer ?? ""
            }
            let outline = tasks.map { "- \($0.id) (\($0.agent)): \($0.instruction)" }.joined(separator: "\n")
            try await context.addMessage(
                "Plan:\n\(outline)", from: discussion.team.coordinator,
                step: discussion.step("plan #\(requestCount) (added)"))
            try await execute(tasks)
        }
    }

    private static func steering(_ note: String) -> String { "The user has sent new instructions: \(note)" }

    // MARK: Planning

    /// Asks the manager until it returns an answer or a valid plan, whose tasks are then in the order of execution.
    private mutating func nextPlan() async throws -> Team.Plan {
        var reason = ""
        for _ in 0..<PlanAndExecute.maximumInvalidPlans {
            requestCount += 1
            if mustAnswer { dialog.input += "\n\nNo more tasks can run. Give the best final answer that you can." }
            let reply = try await discussion.askCoordinator(dialog, step: "plan #\(requestCount)")
            dialog = AgentRequest(
                "",
                history: dialog.history + [
                    .user(dialog.input, attachments: dialog.attachments), .assistant(reply.text),
                ])
            let plan = try reply.decode(Team.Plan.self)
            do throws(Team.Plan.Problem) {
                return try validated(plan)
            } catch {
                reason = error.reason
                dialog.input = "Your response is invalid. \(reason) Correct it."
            }
        }
        throw OrchestraError(
            .agentFailed, "The manager of \"\(discussion.team.name)\" did not write a valid plan. \(reason)",
            nextStep: "Describe the members more clearly, or give the manager a stronger model.")
    }

    private func validated(_ plan: Team.Plan) throws(Team.Plan.Problem) -> Team.Plan {
        guard mustAnswer || plan.tasks.isEmpty else {
            let members = discussion.team.members.map(\.name)
            return Team.Plan(tasks: try plan.orderedTasks(members: members, completed: Set(results.keys)))
        }
        guard let answer = plan.answer, !answer.allSatisfy(\.isWhitespace) else {
            throw Team.Plan.Problem(reason: mustAnswer ? "It has no answer." : "It has neither tasks nor an answer.")
        }
        return Team.Plan(tasks: [], answer: answer)
    }

    /// Returns the plan that may run, or `nil` if the reviewer wants another plan.
    private mutating func review(_ plan: Team.Plan) async throws -> Team.Plan? {
        guard let reviewer = options.reviewer else { return plan }
        context.setCustomStatus("Waiting for the review of the plan")
        let decision = try await discussion.ask(
            reviewer, "May the team \(discussion.team.name) run this plan? To get another plan, reject it with a note.",
            details: plan.json(isIndented: true), isAuthorization: true, step: "review #\(requestCount)")
        context.setCustomStatus("The plan was \(decision.isApproved ? "approved" : "not approved")")
        guard decision.isApproved else {
            guard !decision.isTimedOut, let note = decision.message else {
                throw OrchestraError(
                    .agentFailed, decision.isTimedOut ? "The plan was not reviewed in time." : "The plan was rejected.",
                    cause: OrchestraError(.rejected, ""))
            }
            try await context.addMessage(
                note, from: reviewer.name, step: discussion.step("review #\(requestCount) (added)"))
            dialog.input = "The reviewer has rejected this plan: \(note)"
            return nil
        }
        if let note = decision.note, !note.allSatisfy(\.isWhitespace) {
            try await discussion.addInstruction(note, from: reviewer.name, step: "review #\(requestCount) (added)")
            dialog.history += [.user("The reviewer has approved the plan with this note: \(note)")]
        }
        guard let edited = decision.edited else { return plan }
        do {
            // Orchestra's parser reads the text first, because it limits the cost of hostile JSON.
            let json = try JSONValue(parsing: Array(edited.utf8)).jsonBytes
            let replacement = try validated(JSONDecoder().decode(Team.Plan.self, from: Data(json)))
            dialog.history += [.user("The reviewer has replaced your plan with this one: \(edited)")]
            return replacement
        } catch {
            let reason = (error as? Team.Plan.Problem)?.reason ?? "It is not a plan in JSON."
            dialog.input = "The reviewer wants the following instead, but it cannot run. \(reason)\n\(edited)"
            return nil
        }
    }

    // MARK: Execution

    /// Runs each task as soon as its dependencies have completed, and prepares the report for the manager.
    private mutating func execute(_ tasks: [Team.Plan.Task]) async throws {
        for task in tasks { results[task.id] = nil }
        var running: [String: AgentLimits] = [:]
        var ended: [String: Contribution] = [:]
        var unreported = tasks[...]
        var steering: String? = nil
        try await withThrowingTaskGroup(of: (String, Contribution).self) { group in
            while true {
                // Other conditions wait for the messages of earlier tasks, but a slow task must not extend the timeout.
                if discussion.hasTimedOut { isOver = true }
                let waiting = tasks.filter { running[$0.id] == nil && ended[$0.id] == nil }
                let ready = waiting.filter { ($0.dependsOn ?? []).allSatisfy { results[$0] != nil } }
                    .prefix(isOver || steering != nil ? 0 : options.concurrency - running.count)
                // One share remains for later tasks and for the manager's answer.
                let limits = discussion.limits(sharedAmong: ready.count + 1, reserved: Array(running.values))
                for task in ready {
                    guard let member = discussion.team.members.first(where: { $0.name == task.agent }) else { continue }
                    running[task.id] = limits
                    group.addTask {
                        [discussion, request = request(for: task), step = "task #\(requestCount) [\(task.id)]"] in
                        (task.id, try await discussion.contribution(of: member, request, limits: limits, step: step))
                    }
                }
                try report(tasks, running: Set(running.keys), ended)
                guard let (id, contribution) = try await group.next() else { return }
                running[id] = nil
                ended[id] = contribution
                if !contribution.isFailure { results[id] = PlanAndExecute.shortened(contribution.text) }
                discussion.charge(contribution)
                // The messages are added in the plan's order, so that the transcript does not depend on timing.
                while let next = unreported.first.flatMap({ ended[$0.id] }) {
                    unreported.removeFirst()
                    try await add(next)
                }
                if let note = try await discussion.receiveSteering() {
                    steering = [steering, note].compactMap(\.self).joined(separator: "\n")
                }
            }
        }
        for contribution in unreported.compactMap({ ended[$0.id] }) { try await add(contribution) }
        if steering == nil { planCount += 1 }
        let outcomes = tasks.map { task in
            guard let contribution = ended[task.id] else { return "The task \(task.id) did not run." }
            return "The task \(task.id) \(contribution.isFailure ? "failed" : "is complete"):\n"
                + PlanAndExecute.shortened(contribution.text)
        }
        let closing =
            steering.map(PlanAndExecute.steering) ?? "Give the final answer, or plan the tasks that are still needed."
        dialog.input = (outcomes + [closing]).joined(separator: "\n\n")
    }

    private mutating func add(_ contribution: Contribution) async throws {
        try await discussion.add(contribution)
        if !isOver { isOver = try await discussion.isOver() }
    }

    private func request(for task: Team.Plan.Task) -> AgentRequest {
        let userMessages = discussion.messages.filter { $0.role == .user }.map {
            ChatMessage.user("The team works on this request: \($0.content)", attachments: $0.attachments)
        }
        var seen: Set<String> = []
        let inputs = (task.dependsOn ?? []).filter { seen.insert($0).inserted }.map {
            ChatMessage.user("The result of the task \($0):\n\(results[$0] ?? "")")
        }
        return AgentRequest(task.instruction, history: userMessages + inputs)
    }

    private func report(_ tasks: [Team.Plan.Task], running: Set<String>, _ ended: [String: Contribution]) throws {
        let progress = tasks.map { task in
            let status: Team.Plan.Progress.Status =
                ended[task.id].map { $0.isFailure ? .failed : .completed }
                ?? (running.contains(task.id) ? .running : .waiting)
            return Team.Plan.Progress(id: task.id, agent: task.agent, status: status)
        }
        try context.setQueryValue(progress, for: "plan")
        context.setCustomStatus("\(ended.count) of \(tasks.count) tasks have ended")
    }

    private static func shortened(_ text: String) -> String {
        let kept = text.unicodeScalars.prefix(maximumResultLength)
        return kept.endIndex == text.endIndex ? text : "\(String(kept)) (The rest is omitted.)"
    }
}
