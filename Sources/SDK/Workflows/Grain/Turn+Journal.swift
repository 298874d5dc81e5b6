import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Reads the journal of the workflow whose turn this is. ``record(_:)`` writes it.
extension Turn {
    /// Returns one entry, or `nil` if the journal is shorter.
    func journalEntry(_ index: Int32) throws -> JournalEntry? {
        try readElements(ofList: DurableList.journal.name, from: Int(index), limit: 1).elements.first
            .map { try JournalEntry(json: $0) }
    }

    /// Returns the journal from an index to its end.
    func journalEntries(from first: Int) async throws -> [JournalEntry] {
        var entries: [JournalEntry] = []
        var next: Int? = first
        while let first = next {
            let page = try await elements(of: .journal, from: first, limit: 1_000)
            entries += page.elements
            // The page is empty if the silo no longer has the partition.
            next = page.elements.isEmpty ? nil : page.next
        }
        return entries
    }

    /// Returns the journaled request of a pending step.
    func request(of step: PendingStep) throws -> StepRequest? { try journalEntry(step.entry)?.step }

    /// Returns whether the turn has used so much of its size or time limit that further work must wait for the next
    /// turn.
    ///
    /// The thresholds are low, because a single step can use much of the remainder.
    ///
    /// - Parameter size: The bytes that the turn is about to write.
    func isFull(adding size: Int = 0) -> Bool {
        let limits = environment.limits
        guard outputs.outgoingBytes + size <= limits.maximumTurnBytes / 4 else { return true }
        guard let calls, let deadline = calls.deadline else { return false }
        return calls.now() + limits.turnTime / 2 > deadline
    }

    /// Logs a decision, reset, fork or deletion of the workflow. A turn that is retried logs it again.
    func audit(_ action: String, by caller: Caller, details: [String: String] = [:]) {
        workflows.logger.audit(action, by: caller, workflow: key, details.mapValues { "\($0)" })
    }
}
