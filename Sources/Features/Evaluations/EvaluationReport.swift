public import OrchestraModels

/// The result of an ``Evaluation``.
public struct EvaluationReport: Codable, Sendable, Hashable {
    /// The changes of one action across all cases.
    public struct EffectTotal: Codable, Sendable, Hashable, CustomStringConvertible {
        /// The action, such as `refund`.
        public var action: String
        /// The number of effects that the candidate adds.
        public var added = 0
        /// The number of effects that the candidate proposes with other arguments.
        public var changed = 0
        /// The number of effects that the candidate leaves out.
        public var removed = 0
        /// The sum of the differences in amount, or `nil` if the action has no amounts.
        public var amount: Money?

        /// A summary such as `refund: 3 more, +120.00 in total`.
        public var description: String {
            let counts = [(added, "more"), (changed, "changed"), (removed, "fewer")].filter { $0.0 > 0 }
            let total = amount.map { ["\($0.signed) in total"] } ?? []
            return "\(action): " + (counts.map { "\($0) \($1)" } + total).joined(separator: ", ")
        }
    }

    /// The sums of one side of the comparison.
    public struct Totals: Codable, Sendable, Hashable {
        /// The number of tool calls.
        public var toolCalls: Int
        /// The tokens and the cost of the model requests.
        public var usage: TokenUsage?
        /// The median duration of a case's model requests in milliseconds.
        public var medianMilliseconds: Int64?

        fileprivate init(_ responses: [CaseResult.Response]) {
            toolCalls = responses.reduce(0) { $0 + $1.toolCalls.count }
            usage = responses.reduce(nil) { $0 + $1.usage }
            let durations = responses.compactMap(\.milliseconds).sorted()
            medianMilliseconds = durations.dropFirst(durations.count / 2).first
        }
    }

    /// The name of the agent under test.
    public let agent: String
    /// The results of the cases. Texts are shortened to a few kilobytes.
    public let cases: [CaseResult]
    /// The changes of side effects, sorted by action.
    public let effectTotals: [EffectTotal]
    /// The sums of the recorded responses, for the cases that the candidate has answered to the end.
    public let recorded: Totals
    /// The sums of the candidate's responses, for the same cases.
    public let candidate: Totals
    /// The mean score of each scorer.
    public let meanScores: [String: Double]

    init(agent: String, cases: [CaseResult]) {
        self.agent = agent
        self.cases = cases
        effectTotals = Dictionary(grouping: cases.flatMap(\.effects), by: \.action).sorted { $0.key < $1.key }.map {
            action, changes in
            func count(_ kind: EffectChange.Kind) -> Int { changes.count { $0.kind == kind } }
            return EffectTotal(
                action: action, added: count(.added), changed: count(.changed), removed: count(.removed),
                amount: changes.reduce(nil as Money?) { $0.adding($1.amount) })
        }
        // A case that ended early would make the candidate look cheaper and faster than it is.
        let answered = cases.filter { $0.candidate.answer != nil }
        recorded = Totals(answered.map(\.recorded))
        candidate = Totals(answered.map(\.candidate))
        meanScores = Dictionary(grouping: cases.flatMap(\.scores), by: \.key).mapValues {
            $0.reduce(0) { $0 + $1.value } / Double($0.count)
        }
    }

    /// Returns the number of cases with an outcome.
    public func count(_ outcome: CaseResult.Outcome) -> Int { cases.count { $0.outcome == outcome } }

    /// The number of cases with each outcome, such as `200 cases: 197 same, 3 diverged`.
    package var outcomeSummary: String {
        let counts = CaseResult.Outcome.allCases.filter { count($0) > 0 }.map { "\(count($0)) \($0)" }
        return "\(cases.count) \(cases.count == 1 ? "case" : "cases"): \(counts.joined(separator: ", "))"
    }

    /// One line for lists.
    var headline: String { ([outcomeSummary] + effectTotals.map(\.description)).joined(separator: "; ") }
}

extension Money {
    /// The amount with a plus or minus sign.
    package var signed: String { micros < 0 ? description : "+\(description)" }
}
