import OrchestraCore
import OrchestraGrains

/// A step that a workflow's function has requested, together with the code that performs it in a turn.
struct StepCommand: Sendable {
    /// Performs the step. It returns the step's result, or `nil` if the result arrives later.
    typealias Action = @Sendable (inout Turn, _ number: Int) throws -> String?

    var request: StepRequest
    /// Decides whether a journaled input is equivalent to this step's input. Without it, the texts must be equal.
    var isSame: (@Sendable (String) -> Bool)?
    var act: Action?
    /// Whether the function has already cancelled the step. It is then journaled but not performed.
    var isCancelled = false

    init(_ request: StepRequest, isSame: (@Sendable (String) -> Bool)? = nil, act: Action? = nil) {
        self.request = request
        self.isSame = isSame
        self.act = act
    }

    /// Creates a step whose input is the canonical JSON of a value.
    init<Value: Codable & Sendable>(_ request: StepRequest, sameAs value: Value, act: Action? = nil) {
        self.init(request, isSame: StepCommand.comparison(with: value, encodedAs: request.input), act: act)
    }

    /// Returns a comparison with the journal's input that tolerates changes of the type, such as a removed property.
    static func comparison<Value: Codable & Sendable>(
        with _: Value, encodedAs input: String?
    ) -> @Sendable (String) -> Bool {
        { recorded in
            let value = try? MessageCoding.decode(Value.self, from: Bytes(recorded.utf8))
            return value.flatMap { try? Payload.json($0).text } == input
        }
    }
}
