/// Records the calls to ``Tally`` grains, and checks that their responses are linearizable.
///
/// A response must include every increment that was acknowledged before the call started, and no increment that started
/// after the response arrived. For a counter that only increases by one, this is equivalent to linearizability.
///
/// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
final class History: @unchecked Sendable {
    private struct Grain {
        /// The numbers of commands that were started and that were acknowledged.
        var begun = 0
        var answered = 0
        var orders = 0
        /// The number of orders that were sent directly to the grain's partition.
        var straight = 0
        /// The highest total that any call has returned.
        var seen = 0
        var replies: Set<Int> = []
    }

    /// The minimum that a call must observe.
    struct Beginning {
        fileprivate var floor: Int
        fileprivate var mayBeAbsent: Bool
    }

    private let world: VirtualWorld
    private var grains: [String: Grain] = [:]
    private(set) var violations: [String] = []
    private(set) var operations = 0

    init(_ world: VirtualWorld) { self.world = world }

    func violation(_ text: String) {
        let entry = "at \(Double(world.time) / 1_000_000) s: \(text)"
        world.log("VIOLATION \(entry)")
        if violations.count < 20 { violations.append(entry) }
    }

    /// Records the start of a call. `waitsForOrders` indicates that the call waits for the orders appended so far.
    func begin(_ key: String, adds: Bool = false, waitsForOrders: Bool = false) -> Beginning {
        var grain = grains[key] ?? Grain()
        defer { grains[key] = grain }
        let floor = max(grain.seen, grain.answered + (waitsForOrders ? grain.straight : 0))
        if adds { grain.begun += 1 }
        return Beginning(floor: floor, mayBeAbsent: grain.answered + grain.straight + grain.seen == 0)
    }

    func ordered(_ key: String, isStray: Bool) {
        grains[key, default: Grain()].orders += 1
        if !isStray { grains[key, default: Grain()].straight += 1 }
    }

    func read(_ key: String, total: Int, beginning: Beginning) {
        check(key, total: total, atLeast: beginning.floor, what: "A query")
    }

    func notFound(_ key: String, _ beginning: Beginning) {
        operations += 1
        if !beginning.mayBeAbsent { violation("\(key) was not found, but its total is at least \(beginning.floor)") }
    }

    func added(_ key: String, total: Int, beginning: Beginning) {
        check(key, total: total, atLeast: beginning.floor + 1, what: "A command")
        if grains[key]?.replies.insert(total).inserted != true {
            violation("\(key) returned \(total) for two commands")
        }
        grains[key]?.answered += 1
    }

    private func check(_ key: String, total: Int, atLeast floor: Int, what: String) {
        operations += 1
        var grain = grains[key] ?? Grain()
        world.mark(UInt64(truncatingIfNeeded: total) << 4 | 5)
        let ceiling = grain.begun + grain.orders
        if total < floor {
            violation("\(what) of \(key) returned the stale total \(total), expected at least \(floor)")
        }
        if total > ceiling { violation("\(what) of \(key) returned \(total), but only \(ceiling) inputs were sent") }
        grain.seen = max(grain.seen, total)
        grains[key] = grain
    }

    // MARK: Final checks

    func isTouched(_ key: String) -> Bool { grains[key].map { $0.begun + $0.orders > 0 } ?? false }

    func expected(of key: String) -> Int { grains[key].map { $0.begun + $0.orders } ?? 0 }

    func ended(_ key: String, _ total: Int?) {
        guard let grain = grains[key] else { return }
        if grain.answered != grain.begun {
            violation("\(grain.begun - grain.answered) commands of \(key) never finished")
        }
        let expected = expected(of: key)
        if total != expected {
            violation("\(key) is \(total.map(String.init) ?? "unreadable") at the end, but should be \(expected)")
        }
    }
}
