/// Records the responses of ``Board`` grains, and checks that each grain has one activation at a time.
///
/// Activations must not overlap, and each command must increment its activation's count by one.
///
/// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
final class BoardHistory: @unchecked Sendable {
    private struct Activation {
        /// The highest count that any call has returned.
        var seen = 0
        /// The counts that commands have returned.
        var replies: Set<Int> = []
    }

    private struct Grain {
        var activations: [String: Activation] = [:]
        /// The activations that a later activation has superseded.
        var ended: Set<String> = []
        var begun = 0
    }

    /// The state that clients had observed when a call started.
    struct Beginning {
        fileprivate var seen: [String: Int]
        fileprivate var ended: Set<String>
    }

    private let history: History
    private var grains: [String: Grain] = [:]
    private(set) var answers = 0
    /// The number of times that an activation was superseded.
    private(set) var changes = 0

    init(_ history: History) { self.history = history }

    func begin(_ key: String, adds: Bool) -> Beginning {
        var grain = grains[key] ?? Grain()
        if adds { grain.begun += 1 }
        grains[key] = grain
        return Beginning(seen: grain.activations.mapValues(\.seen), ended: grain.ended)
    }

    func answered(_ key: String, state: BoardState, beginning: Beginning, adds: Bool) {
        var grain = grains[key] ?? Grain()
        defer { grains[key] = grain }
        answers += 1
        let name = state.activation
        if beginning.ended.contains(name) {
            history.violation("Activation \(name) of \(key) responded after it was superseded")
        }
        // This response supersedes every other activation that had responded before the call started.
        for other in beginning.seen.keys where other != name && grain.ended.insert(other).inserted { changes += 1 }
        let floor = beginning.seen[name, default: 0] + (adds ? 1 : 0)
        if state.count < floor || state.count > grain.begun {
            history.violation("Activation \(name) of \(key) returned \(state.count), not \(floor)...\(grain.begun)")
        }
        var activation = grain.activations[name] ?? Activation()
        activation.seen = max(activation.seen, state.count)
        if adds, !activation.replies.insert(state.count).inserted {
            history.violation("Activation \(name) of \(key) returned \(state.count) for two commands")
        }
        grain.activations[name] = activation
    }
}
