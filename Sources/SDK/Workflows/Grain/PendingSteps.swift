import OrchestraCore
import OrchestraRecords

/// The pending steps of a workflow, in the order of their numbers.
///
/// Each turn works on a copy of its grain. With a plain array, every result of a fan-out would copy and scan all other
/// steps, and the total cost would be quadratic. The steps are therefore stored in chunks, and a change copies only
/// one.
struct PendingSteps: Sendable, Sequence {
    private struct Chunk {
        var steps: [PendingStep] = []
        var names: Set<String> = []
        var nextDeadline: Timestamp?
        var nextAttempt: Timestamp?

        mutating func include(_ step: PendingStep) {
            nextDeadline = Swift.min(nextDeadline ?? step.dueAt, step.dueAt)
            if let retryAt = step.retryAt { nextAttempt = Swift.min(nextAttempt ?? retryAt, retryAt) }
        }

        mutating func refresh() {
            nextDeadline = nil
            nextAttempt = nil
            for step in steps { include(step) }
        }
    }

    private static let chunkSize = 128

    /// The chunks, none of which is empty.
    private var chunks: [Chunk] = []

    init(_ steps: [PendingStep] = []) { for step in steps { append(step) } }

    var count: Int { chunks.reduce(0) { $0 + $1.steps.count } }

    /// The earliest deadline of a step.
    var nextDeadline: Timestamp? { chunks.lazy.compactMap(\.nextDeadline).min() }

    /// The earliest time from which an unpublished task is due. It is in the past if the task waits for room in the
    /// ``TaskWindow``.
    var nextAttempt: Timestamp? { chunks.lazy.compactMap(\.nextAttempt).min() }

    /// Returns the steps whose deadlines have passed, in the order of their deadlines.
    func expired(at now: Timestamp) -> [PendingStep] {
        chunks.filter { $0.nextDeadline ?? now <= now }.flatMap(\.steps).filter { $0.dueAt <= now }
            .sorted { ($0.dueAt, $0.number) < ($1.dueAt, $1.number) }
    }

    /// Returns the steps whose tasks are due to be published.
    func dueAttempts(at now: Timestamp) -> some Sequence<PendingStep> {
        let isDue: @Sendable (Timestamp?) -> Bool = { $0.map { $0 <= now } ?? false }
        return chunks.lazy.filter { isDue($0.nextAttempt) }.flatMap(\.steps)
            .filter { isDue($0.retryAt) && $0.dueAt > now }
    }

    /// All steps as one array.
    var all: [PendingStep] { chunks.count == 1 ? chunks[0].steps : chunks.flatMap(\.steps) }

    func makeIterator() -> IndexingIterator<[PendingStep]> { all.makeIterator() }

    /// Adds a step whose number is higher than those of all other steps.
    mutating func append(_ step: PendingStep) {
        if chunks.last?.steps.count ?? .max >= PendingSteps.chunkSize { chunks.append(Chunk()) }
        let last = chunks.count - 1
        chunks[last].steps.append(step)
        chunks[last].names.insert(step.name)
        chunks[last].include(step)
    }

    subscript(number number: Int) -> PendingStep? { position(of: number).map { chunks[$0.chunk].steps[$0.index] } }

    subscript(named name: String) -> PendingStep? {
        position(named: name).map { chunks[$0.chunk].steps[$0.index] }
    }

    /// Changes a step, if it is pending. The closure must not change the step's name or number.
    mutating func update(_ number: Int, _ change: (inout PendingStep) -> Void) {
        guard let (chunk, index) = position(of: number) else { return }
        change(&chunks[chunk].steps[index])
        chunks[chunk].refresh()
    }

    /// Removes and returns a step, or returns `nil` if it is not pending.
    mutating func remove(named name: String) -> PendingStep? {
        guard let (chunk, index) = position(named: name) else { return nil }
        let step = chunks[chunk].steps.remove(at: index)
        chunks[chunk].names.remove(name)
        chunks[chunk].refresh()
        if chunks[chunk].steps.isEmpty { chunks.remove(at: chunk) }
        return step
    }

    private func position(named name: String) -> (chunk: Int, index: Int)? {
        guard let chunk = chunks.firstIndex(where: { $0.names.contains(name) }),
            let index = chunks[chunk].steps.firstIndex(where: { $0.name == name })
        else { return nil }
        return (chunk, index)
    }

    private func position(of number: Int) -> (chunk: Int, index: Int)? {
        guard let chunk = chunks.firstIndex(where: { $0.steps[$0.steps.count - 1].number >= number }),
            let index = chunks[chunk].steps.firstIndex(where: { $0.number == number })
        else { return nil }
        return (chunk, index)
    }
}

extension PendingStep {
    /// Whether the step's first task is waiting for room in the ``TaskWindow``, or behind other due tasks.
    var isHeldBack: Bool { attempts == 0 && retryAt != nil }
}
