public import OrchestraAgents
import OrchestraCore
public import OrchestraModels
public import OrchestraWorkflows
import Synchronization

/// The built-in workflow that answers recorded messages again with a changed prompt, model or agent, and reports the
/// differences. It never runs a tool.
///
/// ```swift
/// var evaluation = Evaluation(agent: "desk", conversations: ["chat-7"])
/// evaluation.instructions = "You are a generous support desk."
/// let report = try await cluster.evaluate(evaluation).result()
/// print(report.effectTotals)
/// ```
///
/// Start it with `OrchestraClient.evaluate(_:id:tenant:)`. While it runs, its query value `progress` is a ``Progress``.
/// It is deleted when one of its conversations is deleted.
public struct Evaluation: Workflow, DerivedWorkflow, AdministrativeWorkflow {
    /// The workflow's name, which is `evaluation`.
    public static let name = "evaluation"
    /// Administrators start it through `OrchestraClient.evaluate(_:id:tenant:)`.
    public static let isPublic = false
    /// The maximum number of conversations, and of cases, in one evaluation.
    public static let maximumCases = 5_000
    /// The number of recent conversations that the command line and the HTTP API select by default.
    package static let defaultConversationCount = 50
    /// The maximum number of scorers.
    static let maximumScorers = 10
    /// The maximum number of tool calls, and of earlier messages, in one case.
    static let maximumCaseLength = 2_048
    /// The maximum size of the instructions and of the rubric, in bytes of JSON. The task of every case has a copy.
    static let maximumPromptSize = 128 << 10
    /// The maximum size in memory of the results of all cases, in bytes.
    static let maximumReportSize = 96 << 20
    /// The maximum number of characters in the name of a model.
    package static let maximumModelLength = 200

    /// The progress of a running evaluation.
    public struct Progress: Codable, Sendable, Hashable {
        /// The number of cases that have a result.
        public var completed: Int
        /// The number of cases.
        public var total: Int
    }

    /// The name of the agent under test. Cases and turns of other agents are left out.
    public var agent: String
    /// The ids of recorded conversations. Each turn that the agent has answered is a case. `ID#TURN` selects one turn.
    public var conversations: [String]?
    /// Cases from a dataset.
    public var cases: [EvaluationCase]?
    /// The instructions to use in place of the agent's own.
    public var instructions: String?
    /// The model to use in place of the agent's own, named as in `Agent`.
    public var model: String?
    /// The name of another agent that answers in place of ``agent``.
    public var candidate: String?
    /// The text to use in place of the user's message. It requires exactly one case.
    public var input: String?
    /// The names of the application's ``Scorer``s to apply.
    public var scorers: [String]?
    /// The criteria by which a model judges each answer. Its score has the name `judge`.
    public var rubric: String?
    /// The model that judges, or `nil` for the workers' default model.
    public var judgeModel: String?
    /// The maximum total cost of the model requests, or `nil` for no limit. It needs the setting `agent.prices`.
    public var budget: Money?
    /// The number of cases in progress, from 1 to 100, or `nil` for 8.
    public var concurrency: Int?

    /// Creates an evaluation that changes nothing. Each parameter sets the property of the same name.
    public init(agent: String, conversations: [String]? = nil, cases: [EvaluationCase]? = nil) {
        self.agent = agent
        self.conversations = conversations
        self.cases = cases
    }

    /// The input has only the ids of conversations. The function registers those that it reads.
    package var sources: [String] { [] }

    /// An evaluation has a low priority, so that it does not delay real conversations. A tenant runs at most eight at a
    /// time, because each keeps the tasks of its running cases in a silo's memory.
    public var scheduling: Scheduling {
        Scheduling(priority: .low, flowControl: FlowControl(key: "all", concurrency: 8))
    }

    /// Runs the evaluation.
    public func run(_ context: WorkflowContext) async throws -> EvaluationReport {
        try context.setSearchAttribute(agent, for: ConversationOverview.agentAttribute)
        let sources = try await select(context)
        let progress = ProgressCounter(total: sources.count, context)
        try progress.publish()
        let results = try await context.map(sources, concurrency: concurrency ?? 8) { index, source in
            let result = try await evaluate(source, step: "case \(index + 1)", context).shortened
            try progress.add(result)
            return result
        }
        let report = EvaluationReport(agent: agent, cases: results)
        context.setCustomStatus(report.headline)
        return report
    }

    private func select(_ context: WorkflowContext) async throws -> [DryRun.Source] {
        var sources: [DryRun.Source] = []
        for (index, var given) in (cases ?? []).enumerated() where given.agent == agent {
            given.id = given.id ?? "case \(index + 1)"
            sources.append(.given(evaluationCase: given))
        }
        let all = conversations ?? []
        for start in stride(from: 0, to: all.count, by: TurnSelection.batchSize) {
            let batch = Array(all.dropFirst(start).prefix(TurnSelection.batchSize))
            let found = try await context.executeActivity(
                TurnSelection.activity, TurnSelection(agent: agent, conversations: batch), step: "select \(start + 1)",
                timeout: .hours(1))
            try await context.depend(on: Set(found.map(\.conversation)).sorted(), step: "register \(start + 1)")
            sources += found.map { .recorded(conversation: $0.conversation, turn: $0.number) }
        }
        guard !sources.isEmpty else {
            throw OrchestraError(
                .invalidArgument, "The selection has no case that the agent \"\(agent)\" has answered.",
                nextStep:
                    "A turn counts once it has ended, and turns are numbered from 1. The id of a team's conversation "
                    + "does not select its members' conversations.")
        }
        let limit = input == nil ? Evaluation.maximumCases : 1
        guard sources.count <= limit else {
            throw OrchestraError(
                .invalidArgument, "The selection has \(sources.count) cases, and the limit is \(limit).",
                nextStep: input == nil ? "Select fewer conversations." : "To replace a message, select one turn.")
        }
        return sources
    }

    private func evaluate(_ source: DryRun.Source, step: String, _ context: WorkflowContext) async throws
        -> CaseResult
    {
        var dryRun = DryRun(source)
        dryRun.instructions = instructions
        dryRun.model = model
        dryRun.input = input
        dryRun.budget = budget.map { Budget(name: context.id, limit: $0, perTenant: true) }
        var result = CaseResult(source)
        do {
            let answered = try await dryRun.execute(on: candidate ?? agent, step: step, context)
            result = CaseResult(answered)
            result.input = input ?? result.input
            for name in scorers ?? [] {
                result.scores[name] = try await Scorer.score(result, with: name, step: "\(step), \(name)", context)
            }
            guard let rubric else { return result }
            let task = Judge(
                result: result, rubric: rubric, model: judgeModel, budget: dryRun.budget, agentBudget: answered.budget)
            let verdict = try await context.executeActivity(
                Judge.activity, task, step: "\(step), judge", timeout: .hours(1))
            result.scores[Judge.scoreName] = verdict.score
            result.judgment = verdict.reason
        } catch let error as OrchestraError {
            result.error = error.message
        }
        return result
    }
}

/// Publishes the number of cases that are done, and limits the size of their results. Only one thread runs a workflow
/// at a time, so the counts are deterministic.
private final class ProgressCounter: Sendable {
    private let completed = Atomic(0)
    private let reportSize = Atomic(0)
    private let total: Int
    private let context: WorkflowContext

    init(total: Int, _ context: WorkflowContext) {
        self.total = total
        self.context = context
    }

    /// Counts the result of a case.
    ///
    /// - Throws: ``OrchestraError`` with `tooLarge` if the report would exceed its limit.
    func add(_ result: CaseResult) throws(OrchestraError) {
        let count = completed.add(1, ordering: .relaxed).newValue
        let size = try MessageCoding.encode(result).withUnsafeBytes(JSONMeasurement.decodedSize(of:))
        guard reportSize.add(size, ordering: .relaxed).newValue <= Evaluation.maximumReportSize else {
            throw OrchestraError(
                .tooLarge, "The report needs more than \(Evaluation.maximumReportSize) bytes after \(count) cases.",
                nextStep: "Evaluate fewer cases at a time.")
        }
        try publish()
    }

    func publish() throws(OrchestraError) {
        let count = completed.load(ordering: .relaxed)
        try context.setQueryValue(Evaluation.Progress(completed: count, total: total), for: "progress")
        context.setCustomStatus("\(count) of \(total) cases")
    }
}

extension Application {
    /// The built-in feature that runs evaluations.
    package static let evaluations = Application(
        workflows: [Evaluation.self], activities: [TurnSelection.activity, Judge.activity])
}
