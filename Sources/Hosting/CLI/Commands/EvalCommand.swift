import ArgumentParser
import Foundation
import OrchestraAgents
import OrchestraAssembly
import OrchestraCore
import OrchestraEvaluations
import OrchestraGrains
import OrchestraModels
import OrchestraNode
import OrchestraWorkflows

/// `orchestra eval`: answers recorded messages again with a changed agent.
struct EvalCommand: ApplicationCommand {
    static let configuration = CommandConfiguration(
        commandName: "eval", abstract: "Test a changed prompt, model or build against recorded conversations.",
        discussion: """
            The model requests are real. Tool results come from the recording, and no tool runs. The exit status is 1 if
            a case fails, a side effect differs, or a score is too low.

              \(commandName) eval desk --last 200 --instructions new-prompt.txt
              \(commandName) eval desk --last 200 --export desk.jsonl
              \(commandName) eval desk --dataset desk.jsonl --model ollama:qwen3 --judge "Is it polite?"
            """)

    @Argument(help: "The name of the agent under test.")
    var agent: String

    @OptionGroup(title: "Cases") var selection: CaseOptions

    @Option(help: ArgumentHelp("Use the instructions in this file.", valueName: "file"))
    var instructions: String?

    @Option(help: ArgumentHelp("Use this model.", valueName: "model"))
    var model: String?

    @Option(help: ArgumentHelp("Let this agent answer instead.", valueName: "agent"))
    var candidate: String?

    @Option(help: ArgumentHelp("Apply this scorer of the application. May be repeated.", valueName: "name"))
    var scorer: [String] = []

    @Option(help: ArgumentHelp("Let a model judge each answer by these criteria.", valueName: "text"))
    var judge: String?

    @Option(help: ArgumentHelp("The model that judges. The default is the default model.", valueName: "model"))
    var judgeModel: String?

    @Option(help: ArgumentHelp("The maximum total cost. It needs agent.prices.", valueName: "amount"))
    var budget: Double?

    @Option(help: ArgumentHelp("The number of cases in progress. Default: 8.", valueName: "count"))
    var concurrency: Int?

    @Option(help: ArgumentHelp("Fail if a mean score is below this value, from 0 to 1.", valueName: "score"))
    var minScore: Double?

    @Flag(help: "Do not fail because side effects differ.")
    var allowEffects = false

    @Flag(help: "Also fail if a case diverges at a tool without side effects.")
    var failOnDivergence = false

    @Flag(help: "Print the whole report as JSON.")
    var json = false

    @Option(help: ArgumentHelp("Only write the selected conversations to a dataset.", valueName: "file"))
    var export: String?

    @OptionGroup var cluster: SiloOptions

    func validate() throws {
        if let budget, !(1e-6...1e9).contains(budget) {
            throw ValidationError("--budget must be from 0.000001 to 1000000000.")
        }
        if let minScore, !(0...1).contains(minScore) { throw ValidationError("--min-score must be from 0 to 1.") }
        if minScore != nil, judge == nil, scorer.isEmpty {
            throw ValidationError("--min-score needs --scorer or --judge.")
        }
        if judgeModel != nil, judge == nil { throw ValidationError("--judge-model needs --judge.") }
        if export != nil,
            [selection.dataset, instructions, model, candidate, judge, scorer.first].contains(where: { $0 != nil })
        {
            throw ValidationError(
                "--export only writes conversations, so use it without --dataset, changes and scorers.")
        }
    }

    func run(_ application: AssembledApplication) async throws {
        var evaluation = Evaluation(agent: agent)
        evaluation.cases = try selection.dataset.map { try EvaluationCase.parse(dataset: EvalCommand.read($0)) }
        evaluation.instructions = try instructions.map(EvalCommand.read)
        evaluation.model = model
        evaluation.candidate = candidate
        evaluation.scorers = scorer
        evaluation.rubric = judge
        evaluation.judgeModel = judgeModel
        evaluation.budget = budget.map(Money.units)
        evaluation.concurrency = concurrency
        try evaluation.checkNames(among: application.allAgents, handlers: Set(application.routes.keys))
        let client = try await cluster.client().restricted(to: selection.tenant)
        evaluation.conversations = try await selection.conversations(of: agent, client)
        if let export { return try await write(evaluation.conversations ?? [], to: export, client) }
        let report = try await follow(client.evaluate(evaluation))
        Console.print(json ? try JSONValue(parsing: MessageCoding.encode(report)).indentedText : report.consoleText)
        if report.cases.contains(where: { $0.model == ExtractiveSummaryModel.name }) {
            Console.printError(
                "warning: The built-in summarizer has answered. It ignores instructions, so configure a model.")
        }
        let problems = problems(of: report)
        for problem in problems { Console.printError("Failed: \(problem)") }
        if !problems.isEmpty { throw CommandFailure() }
    }

    private static func read(_ path: String) throws -> String {
        guard let text = FileManager.default.contents(atPath: path).flatMap({ String(validating: $0, as: UTF8.self) })
        else {
            throw OrchestraError(
                .invalidArgument, "Cannot read \(path) as UTF-8 text.", nextStep: "Pass the path of a text file.")
        }
        return text
    }

    private func write(_ conversations: [String], to path: String, _ client: OrchestraClient) async throws {
        var cases: [EvaluationCase] = []
        for id in conversations { cases += try await client.evaluationCases(of: id).filter { $0.agent == agent } }
        guard !cases.isEmpty else {
            throw OrchestraError(
                .notFound, "The selection has no case that the agent \"\(agent)\" has answered.",
                nextStep: "Check the tenant and the filter.")
        }
        try Console.writePrivateFile(cases.map { try MessageCoding.text($0) + "\n" }.joined(), to: path)
        Console.print(
            "Wrote \(cases.count) \(cases.count == 1 ? "case" : "cases") to \(path). The file contains what users have written."
        )
    }

    private func follow(_ evaluation: WorkflowHandle<Evaluation>) async throws -> EvaluationReport {
        Console.printError("Started the workflow \(evaluation.id). It continues if you interrupt this command.")
        var bar: ProgressBar = ProgressBar()
        var causes: Set<Substring> = []
        defer { bar.clear() }
        return try await retryingOutages {
            for try await status in evaluation.changes {
                // The message names the step, so only its cause is compared.
                if !status.isFinished, let cause = status.error?.split(separator: "retried: ").last,
                    causes.insert(cause).inserted
                {
                    bar.clear()
                    Console.printError("Retrying: \(cause)")
                }
                guard let progress = try await evaluation.query("progress", as: Evaluation.Progress.self) else {
                    continue
                }
                bar.show(progress.completed, of: progress.total, "cases")
            }
            return try await evaluation.result()
        }
    }

    private func problems(of report: EvaluationReport) -> [String] {
        var problems: [String] = []
        if report.count(.failed) > 0 { problems.append("Some cases could not be completed.") }
        if !allowEffects, !report.effectTotals.isEmpty { problems.append("The side effects differ.") }
        if failOnDivergence, report.count(.diverged) > 0 { problems.append("Some cases have diverged.") }
        for (name, score) in report.meanScores.sorted(by: { $0.key < $1.key }) where score < minScore ?? 0 {
            problems.append("The mean score of \(name) is below \(minScore ?? 0).")
        }
        return problems
    }
}

/// The options that select the cases of an evaluation.
struct CaseOptions: ParsableArguments {
    @Option(help: ArgumentHelp("Use the agent's latest conversations. Default: 50.", valueName: "count"))
    var last: Int?

    @Option(help: ArgumentHelp("Only conversations that this user started.", valueName: "user"))
    var owner: String?

    @Option(
        help: ArgumentHelp("Only conversations started since this RFC 3339 time.", valueName: "time"),
        transform: FilterOptions.time)
    var since: Timestamp?

    @Option(help: ArgumentHelp("Use this conversation. May be repeated.", valueName: "id"))
    var conversation: [String] = []

    @Option(help: ArgumentHelp("Use the cases in this JSON Lines file.", valueName: "file"))
    var dataset: String?

    @Option(help: ArgumentHelp("The tenant of the conversations. The default is no tenant.", valueName: "name"))
    var tenant: String?

    func validate() throws {
        if let last, !(1...Evaluation.maximumCases).contains(last) {
            throw ValidationError("--last must be from 1 to \(Evaluation.maximumCases).")
        }
        let isFiltered = last != nil || owner != nil || since != nil
        guard [isFiltered, !conversation.isEmpty, dataset != nil].count(where: \.self) <= 1 else {
            throw ValidationError(
                "Use only one of --conversation, --dataset, and the filters --last, --owner and --since.")
        }
    }

    /// Returns the ids of the selected conversations, or `nil` for a dataset.
    func conversations(of agent: String, _ client: OrchestraClient) async throws -> [String]? {
        guard dataset == nil else { return nil }
        guard conversation.isEmpty else { return conversation }
        return try await retryingOutages {
            try await client.conversationIDs(
                of: agent, matching: WorkflowFilter(owner: owner, since: since),
                limit: last ?? Evaluation.defaultConversationCount)
        }
    }
}

/// `orchestra workflow export`: writes a run as a fixture.
struct ExportWorkflow: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "export", abstract: "Save a workflow or a conversation as a fixture that TestCluster replays.",
        discussion: "  \(commandName) workflow export WORKFLOW_ID Tests/Fixtures/incident.json")

    @OptionGroup var workflow: WorkflowOptions

    @Argument(help: "The file to write or replace.")
    var file: String

    @OptionGroup var cluster: SiloOptions

    func run() async throws {
        let run = try await cluster.client().recordedRun(of: workflow.id)
        try Console.writePrivateFile(JSONValue(parsing: MessageCoding.encode(run)).indentedText + "\n", to: file)
        Console.print("Wrote \(file). It contains what users have written, so review it before you commit it.")
        if run.output == nil, run.error == nil {
            Console.printError("warning: The run has no result, so its replay may not finish.")
        }
    }
}

extension Console {
    /// Writes a file that only its owner can read.
    fileprivate static func writePrivateFile(_ text: String, to path: String) throws(OrchestraError) {
        // If this fails, creating the file fails too, and that is reported.
        try? FileManager.default.createDirectory(
            at: URL(filePath: path).deletingLastPathComponent(), withIntermediateDirectories: true)
        guard
            FileManager.default.createFile(
                atPath: path, contents: Data(text.utf8), attributes: [.posixPermissions: 0o600])
        else { throw OrchestraError(.invalidArgument, "Cannot write \(path).", nextStep: "Check the path.") }
    }
}
