import OrchestraAgents
import OrchestraCore
import OrchestraEvaluations
import OrchestraModels
import OrchestraWorkflows

extension API {
    /// A request to start an evaluation. `Evaluation` explains the fields.
    struct EvaluationRequest: APIRequest {
        var agent: String
        var conversations: [String]?
        /// The number of recent conversations to evaluate if there are neither `conversations` nor `cases`.
        var last: Int?
        var cases: [EvaluationCase]?
        var instructions: String?
        var model: String?
        var candidate: String?
        var input: String?
        var scorers: [String]?
        var rubric: String?
        var judgeModel: String?
        /// The budget in currency units.
        var budget: Double?
        var concurrency: Int?

        static var constraints: [FieldConstraint] {
            [
                FieldConstraint(CodingKeys.last, .range(1...Double(Evaluation.maximumCases))),
                FieldConstraint(CodingKeys.model, .maximumLength(Evaluation.maximumModelLength)),
                FieldConstraint(CodingKeys.judgeModel, .maximumLength(Evaluation.maximumModelLength)),
                FieldConstraint(CodingKeys.budget, .range(1e-6...1e9)),
                FieldConstraint(CodingKeys.concurrency, .range(1...100)),
            ]
        }
    }

    /// The fields of an evaluation's workflow, followed by its progress and its report.
    struct EvaluationStatus: APIValue {
        struct Results: APIValue {
            @Nullable var progress: Evaluation.Progress?
            @Nullable var report: EvaluationReport?
        }

        var workflow: Workflow
        var results: Results
    }
}

extension API.EvaluationStatus {
    init(from decoder: any Decoder) throws {
        self.init(workflow: try API.Workflow(from: decoder), results: try Results(from: decoder))
    }

    func encode(to encoder: any Encoder) throws {
        try workflow.encode(to: encoder)
        try results.encode(to: encoder)
    }
}

extension Evaluation {
    init(_ request: API.EvaluationRequest) {
        self.init(agent: request.agent, conversations: request.conversations, cases: request.cases)
        instructions = request.instructions
        input = request.input
        model = request.model
        candidate = request.candidate
        rubric = request.rubric
        judgeModel = request.judgeModel
        scorers = request.scorers
        concurrency = request.concurrency
        if let units = request.budget { budget = .units(units) }
    }
}
