public import OrchestraAgents
public import OrchestraCore
public import OrchestraGrains
import OrchestraModels
public import OrchestraWorkflows

extension OrchestraClient {
    /// Starts an evaluation.
    ///
    /// It does not check that the agent and the scorers exist. The tasks of an unknown name wait for a worker.
    ///
    /// - Parameters:
    ///   - evaluation: The cases and the changes to test.
    ///   - id: The workflow's id. Starting the same evaluation with the same id again has no effect. The default is a
    ///     random id.
    ///   - tenant: The tenant whose conversations are evaluated. The default is the client's tenant, or none.
    /// - Returns: The workflow, whose result is the report.
    /// - Throws: `OrchestraError` with `invalidArgument` for a value outside its range, or with `forbidden` for another
    ///   tenant or for a user without `workflows:manage`. The code is `notFound` if `conversations` is empty and
    ///   there are no `cases`.
    public func evaluate(
        _ evaluation: Evaluation, id: String? = nil, tenant: String? = nil
    ) async throws(OrchestraError) -> WorkflowHandle<Evaluation> {
        let cluster = try restricted(to: tenant)
        try evaluation.validate()
        return try await cluster.start(evaluation, id: id ?? "evaluation-" + Hexadecimal.random(byteCount: 6))
    }

    /// Returns the turns of a conversation as cases, which you can save as a dataset.
    ///
    /// - Parameter id: The conversation's id.
    /// - Throws: `OrchestraError` with `notFound` if it does not exist, or with `forbidden` for a user without
    ///   `workflows:manage`.
    public func evaluationCases(of id: String) async throws(OrchestraError) -> [EvaluationCase] {
        _ = try await grain(WorkflowGrain.self, key: id).query(GetStatus(requiring: .manage))
        let transcript = try await recordedTranscript(of: id)
        return transcript.answeredTurns.compactMap { transcript.evaluationCase($0.number, of: id) }
    }

    /// Returns the ids of an agent's latest conversations, including those in which it answered a team or an agent.
    ///
    /// - Parameter filter: Further conditions. Its workflow name is ignored.
    package func conversationIDs(of agent: String, matching filter: WorkflowFilter, limit: Int)
        async throws(OrchestraError) -> [String]
    {
        var found: [WorkflowSnapshot] = []
        for name in ConversationOverview.workflowNames {
            var filter: WorkflowFilter = filter
            var cursor: String? = nil
            var count: Int = 0
            filter.name = name
            filter.attributes[ConversationOverview.agentAttribute] = agent
            repeat {
                let page = try await workflows(matching: filter, limit: min(limit - count, 1_000), after: cursor)
                guard !page.isIncomplete else {
                    throw OrchestraError(.unavailable, "A partition is moving.", nextStep: "Try again in a moment.")
                }
                found += page.workflows
                cursor = page.next
                count = count + page.workflows.count
            } while cursor != nil && count < limit
        }
        return found.sorted { $0.acceptedAt > $1.acceptedAt }.prefix(limit).map(\.workflowID)
    }
}

extension Evaluation {
    fileprivate func validate() throws(OrchestraError) {
        guard conversations?.isEmpty != true || cases != nil else {
            throw OrchestraError(
                .notFound, "No conversation of the agent \"\(agent.prefix(100))\" is selected.",
                nextStep: "Check the agent's name, the tenant and the filter.")
        }
        let names = scorers ?? []
        let size = (conversations?.count ?? 0) + (cases?.count ?? 0)
        let rules: [(holds: Bool, text: String)] = [
            ([agent, candidate ?? agent].allSatisfy(Agent.isValid), "An agent's name is invalid."),
            (
                (1...Evaluation.maximumCases).contains(size),
                "Select 1 to \(Evaluation.maximumCases) conversations or cases."
            ),
            (Set(conversations ?? []).count == conversations?.count ?? 0, "A conversation is selected twice."),
            (
                (cases ?? []).allSatisfy {
                    max($0.toolCalls?.count ?? 0, $0.history?.count ?? 0) <= Evaluation.maximumCaseLength
                }, "A case can have at most \(Evaluation.maximumCaseLength) tool calls, and as many earlier messages."
            ),
            (
                (cases ?? []).allSatisfy { EvaluationCase.Call.areWithinLimit($0.toolCalls ?? []) },
                EvaluationCase.Call.limitDescription
            ),
            (
                [model, judgeModel].allSatisfy { $0?.unicodeScalars.count ?? 0 <= Evaluation.maximumModelLength },
                "A model's name can have at most \(Evaluation.maximumModelLength) characters."
            ),
            (
                [instructions, rubric].allSatisfy {
                    JSONValue.string($0 ?? "").jsonBytes.count <= Evaluation.maximumPromptSize
                },
                "The instructions and the rubric can each have at most \(Evaluation.maximumPromptSize) bytes as JSON."
            ),
            ((1...100).contains(concurrency ?? 1), "The concurrency must be from 1 to 100."),
            (budget.map { $0.micros > 0 && $0.micros < 1 << 60 } ?? true, "The budget must be a positive amount."),
            (
                names.count <= Evaluation.maximumScorers && Set(names).count == names.count
                    && names.allSatisfy { $0 != Judge.scoreName && Agent.isValid(Scorer.activityName(of: $0)) },
                "Use at most \(Evaluation.maximumScorers) different scorers, and none that is named judge."
            ),
        ]
        if let broken = rules.first(where: { !$0.holds }) { throw OrchestraError(.invalidArgument, broken.text) }
    }

    /// Checks that an application has the agents and scorers. Otherwise their tasks would wait for a worker.
    ///
    /// - Parameters:
    ///   - agents: The application's agents.
    ///   - handlers: The names of the application's task handlers.
    /// - Throws: ``OrchestraError`` with `notFound`.
    package func checkNames(among agents: [Agent], handlers: Set<String>) throws(OrchestraError) {
        let known = agents.filter(\.hasInstructions).map(\.name)
        guard known.contains(candidate ?? agent) else {
            throw OrchestraError(
                .notFound, "There is no agent \"\((candidate ?? agent).prefix(100))\" with instructions.",
                nextStep: "Use one of: \(known.joined(separator: ", ")). For a team, evaluate its members.")
        }
        for name in scorers ?? [] where !handlers.contains(Scorer.activityName(of: name)) {
            throw OrchestraError(
                .notFound, "There is no scorer \"\(name.prefix(100))\".",
                nextStep: "Add a Scorer with that name to the application's activities.")
        }
    }
}

extension EvaluationCase {
    private static let members: Set = [
        "id", "agent", "history", "input", "attachments", "expected", "toolCalls", "usage", "milliseconds",
    ]

    /// Reads a dataset in the JSON Lines format, which has one case on each line. Blank lines are ignored.
    ///
    /// - Parameter text: The contents of the file.
    /// - Returns: The cases. One without an id gets the id `line N`.
    /// - Throws: `OrchestraError` with `invalidArgument` and the number of the first malformed line.
    public static func parse(dataset text: String) throws(OrchestraError) -> [EvaluationCase] {
        var cases: [EvaluationCase] = []
        let lines = Array(text.utf8).split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
        for (number, line) in zip(1..., lines) where line.contains(where: { $0 > UInt8(ascii: " ") }) {
            do {
                let bytes = Bytes(Array(line))
                if let unknown = try JSONValue(parsing: bytes).objectValue?.keys.first(where: { !members.contains($0) })
                {
                    throw OrchestraError(
                        .invalidArgument,
                        "The member \"\(unknown.prefix(100))\" is unknown. Use \(members.sorted().joined(separator: ", "))."
                    )
                }
                var parsed = try MessageCoding.decode(EvaluationCase.self, from: bytes)
                parsed.id = parsed.id ?? "line \(number)"
                cases.append(parsed)
            } catch {
                throw OrchestraError(
                    .invalidArgument,
                    "Line \(number) of the dataset is malformed: \((error as? OrchestraError)?.message ?? "\(error)")",
                    nextStep: #"Write one object on each line, such as {"agent": "desk", "input": "Hello"}."#)
            }
        }
        return cases
    }
}
