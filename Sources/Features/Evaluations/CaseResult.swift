public import OrchestraAgents
import OrchestraCore
public import OrchestraModels

/// The comparison of the recorded response to one message with the response of the changed agent.
public struct CaseResult: Codable, Sendable, Hashable {
    /// One of the two responses.
    public struct Response: Codable, Sendable, Hashable {
        /// The final answer, or `nil` if there is none.
        public var answer: String?
        /// The tool calls in order. A call of the candidate that the recording could not answer has no result.
        public var toolCalls: [EvaluationCase.Call] = []
        /// The tokens and the cost of the model requests.
        public var usage: TokenUsage?
        /// The duration of the model requests in milliseconds.
        public var milliseconds: Int64?
    }

    /// The kind of difference between the two responses.
    public enum Outcome: String, Codable, Sendable, Hashable, CaseIterable {
        /// The tool calls are the same, and so is the answer if the case has an expected answer.
        case same
        /// The answer or the tool calls differ, and the recording has answered all calls.
        case changed
        /// The candidate made a tool call that the recording cannot answer, so the case ended there.
        case diverged
        /// The case could not be completed. See ``CaseResult/error``.
        case failed
    }

    /// The case's id.
    public var id: String
    /// The user's message.
    public var input: String
    /// The recorded or expected response.
    public var recorded = Response()
    /// The response of the changed agent.
    public var candidate = Response()
    /// The kind of difference between the two responses.
    public var outcome = Outcome.failed
    /// The side effects that differ.
    public var effects: [EffectChange] = []
    /// The scores from 0 to 1, by the name of their scorer.
    public var scores: [String: Double] = [:]
    /// The judge's reason for its score.
    public var judgment: String?
    /// The model that produced the candidate's last response.
    public var model: String?
    /// The reason why the candidate or a scorer has failed.
    public var error: String? {
        didSet { if error != nil { outcome = .failed } }
    }

    /// Creates the result of a case that has not run.
    init(_ source: DryRun.Source) {
        switch source {
        case .given(let given):
            id = given.id ?? ""
            input = given.input
        case .recorded(let conversation, let turn):
            id = "\(conversation)#\(turn)"
            input = ""
        }
    }

    init(_ dryRun: DryRun.Result) {
        let original = dryRun.original
        id = original.id ?? ""
        input = original.input
        model = dryRun.model
        recorded = Response(
            answer: original.expected, toolCalls: original.toolCalls ?? [], usage: original.usage,
            milliseconds: original.milliseconds)
        candidate = Response(
            answer: dryRun.answer, toolCalls: dryRun.calls, usage: dryRun.usage,
            milliseconds: dryRun.milliseconds)
        effects = EffectChange.between(
            recorded.toolCalls, candidate.toolCalls, isComplete: dryRun.answer != nil)
        error = dryRun.failure
        guard error == nil else { return }
        let isSame =
            recorded.answer ?? candidate.answer == candidate.answer
            && recorded.toolCalls.elementsEqual(candidate.toolCalls) { $0.matches($1) }
        outcome = dryRun.answer == nil ? .diverged : isSame ? .same : .changed
    }

    /// The result with texts that are short enough for a report of thousands of cases.
    var shortened: CaseResult {
        func short(_ text: String, _ size: Int) -> String {
            text.utf8.count <= size ? text : text.truncated(toBytes: size) + "…"
        }
        var result = self
        result.id = short(id, 1_000)
        result.input = short(input, 2_000)
        result.judgment = judgment.map { short($0, 1_000) }
        result.error = error.map { short($0, 2_000) }
        for (index, effect) in effects.enumerated() {
            result.effects[index].action = short(effect.action, 300)
            result.effects[index].subject = short(effect.subject, 1_000)
        }
        for side in [\CaseResult.recorded, \.candidate] {
            result[keyPath: side].answer = self[keyPath: side].answer.map { short($0, 4_000) }
            result[keyPath: side].toolCalls = self[keyPath: side].toolCalls.map { call in
                let arguments = call.arguments.jsonText
                let isSmall = arguments.utf8.count <= 1_000 && JSONMeasurement(text: arguments).valueCount <= 50
                return EvaluationCase.Call(
                    short(call.name, 300), arguments: isSmall ? call.arguments : .string(short(arguments, 1_000)),
                    result: call.result.map { short($0, 300) }, outcome: call.outcome ?? .succeeded)
            }
        }
        return result
    }
}

/// A side effect that the changed agent would add, change or leave out.
public struct EffectChange: Codable, Sendable, Hashable {
    /// The way in which the effect differs.
    public enum Kind: String, Codable, Sendable, Hashable {
        /// The candidate proposes an effect that has not happened.
        case added
        /// The candidate proposes an effect that has happened, but with other arguments.
        case changed
        /// The candidate answers without an effect that has happened.
        case removed
    }

    /// The way in which the effect differs.
    public var kind: Kind
    /// The effect's action, such as `refund`.
    public var action: String
    /// The effect's subject, such as an order number.
    public var subject: String
    /// The proposed amount minus the recorded amount, or `nil` if the effect has no amount.
    public var amount: Money?

    /// Compares the calls of the two responses.
    ///
    /// - Parameter isComplete: Whether the candidate has answered. Otherwise, it might still have requested the
    ///   remaining effects, so they do not count as removed.
    static func between(
        _ recorded: [EvaluationCase.Call], _ proposed: [EvaluationCase.Call], isComplete: Bool
    ) -> [EffectChange] {
        /// Returns one effect for each action and subject, because Orchestra applies only the first.
        func effects(_ calls: [EvaluationCase.Call], except known: Set<Effect.Identity>) -> [Effect] {
            var seen = known
            return calls.compactMap(\.effect).filter { seen.insert($0.identity).inserted }
        }
        let repeated = Set(proposed.filter(\.mayHaveTakenEffect).compactMap(\.effect?.identity))
        let earlier = effects(recorded.filter(\.mayHaveTakenEffect), except: repeated)
        var missing = Dictionary(earlier.map { ($0.identity, $0) }) { first, _ in first }
        var changes: [EffectChange] = []
        for new in effects(proposed.filter { $0.result == nil }, except: repeated) {
            let old = missing.removeValue(forKey: new.identity)
            changes.append(
                EffectChange(old == nil ? .added : .changed, new, amount: new.amount.adding(old?.amount?.negated)))
        }
        guard isComplete else { return changes }
        let removed = earlier.filter { missing[$0.identity] != nil }
        return changes + removed.map { EffectChange(.removed, $0, amount: $0.amount?.negated) }
    }
}

extension EffectChange {
    private init(_ kind: Kind, _ effect: Effect, amount: Money?) {
        self.init(kind: kind, action: effect.action, subject: effect.subject, amount: amount)
    }
}

extension Effect {
    /// The parts of an effect by which Orchestra deduplicates it.
    fileprivate struct Identity: Hashable {
        var action: String
        var subject: String
    }

    fileprivate var identity: Identity { Identity(action: action, subject: subject) }
}

extension Money? {
    /// Returns the sum, which is `nil` only if both amounts are.
    func adding(_ other: Money?) -> Money? { other.map { self?.adding($0) ?? $0 } ?? self }
}
