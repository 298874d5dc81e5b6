import OrchestraCore
import OrchestraRecords

/// Compares the steps that a workflow's function requests with the steps in its journal.
///
/// Steps that are requested between the same two history events are compared as a set, so their order does not matter.
struct ReplayValidator {
    /// The journaled steps that the function has not requested yet, by the number of events that preceded them.
    private var recorded: [Int: [StepRequest]]
    /// The journal has every step that was requested after fewer events than this.
    private let settledEvents: Int
    /// The number of history events that the function has received.
    private(set) var eventCount = 0

    init(recorded: [StepRequest], settledEvents: Int) {
        self.recorded = Dictionary(grouping: recorded, by: \.after)
        self.settledEvents = settledEvents
    }

    /// Whether the function is only repeating what the journal already has.
    var isReplaying: Bool { eventCount < settledEvents }

    /// Whether the execution has just begun, so that the function may request any step.
    var hasEmptyJournal: Bool { eventCount == 0 && settledEvents == 0 && recorded.isEmpty }

    mutating func didDeliverEvent() { eventCount += 1 }

    /// Releases the journaled steps.
    mutating func discard() { recorded = [:] }

    /// Returns whether the journal has a step with this name at the current point.
    func isRecorded(_ name: String) -> Bool { recorded[eventCount]?.contains { $0.name == name } ?? false }

    /// Checks the steps that the function has requested since the last event.
    ///
    /// - Parameter result: The function's result, if it has returned or thrown.
    /// - Returns: The steps that the journal does not have yet.
    /// - Throws: ``OrchestraError`` with `nondeterministicWorkflow` if the steps differ from the journal.
    mutating func validate(
        _ commands: [StepCommand], result: Result<Payload, OrchestraError>?
    ) throws(OrchestraError) -> [StepCommand] {
        let expected = recorded.removeValue(forKey: eventCount) ?? []
        // The function can fail during a replay, for example if a changed type cannot decode a journaled result.
        let reason = if case .failure(let error) = result { " The function failed: \(error.message)" } else { "" }
        if result != nil, let next = recorded.min(by: { $0.key < $1.key })?.value.first {
            throw ReplayValidator.mismatch(
                "replay ended, but the journal continues with step \"\(next.name)\".\(reason)")
        }
        guard !expected.isEmpty || isReplaying else { return commands }
        var new = Dictionary(uniqueKeysWithValues: commands.map { ($0.request.name, $0) })
        for old in expected {
            guard let command = new.removeValue(forKey: old.name) else {
                let other = new.keys.filter { name in !expected.contains { $0.name == name } }.min()
                let request = other.map { "requested step \"\($0)\"" } ?? "did not request a step"
                throw ReplayValidator.mismatch("replay \(request), but the journal has step \"\(old.name)\".\(reason)")
            }
            try ReplayValidator.compare(command, with: old)
        }
        if isReplaying, let name = new.keys.min() {
            throw ReplayValidator.mismatch("replay requested step \"\(name)\", which is not in the journal.")
        }
        return commands.filter { new[$0.request.name] != nil }
    }

    private static func compare(_ new: StepCommand, with old: StepRequest) throws(OrchestraError) {
        guard new.request.kind == old.kind, new.request.target == old.target else {
            throw mismatch(
                "step \"\(old.name)\" was journaled as \(old.kind.rawValue) \"\(old.target)\", but replay requested "
                    + "\(new.request.kind.rawValue) \"\(new.request.target)\".")
        }
        // An input that was too large is not in the journal.
        guard let input = old.input else { return }
        guard new.request.input == input || new.isSame?(input) == true else {
            throw mismatch("the input of step \"\(old.name)\" differs from the journal.")
        }
    }

    private static func mismatch(_ detail: String) -> OrchestraError {
        OrchestraError(
            .nondeterministicWorkflow, "Nondeterministic workflow: \(detail)",
            nextStep: "Deploy the version that started the workflow, or register the changed code as a new version. "
                + "If the code has not changed, iterate over `.sorted()` instead of a Set or Dictionary.")
    }
}
