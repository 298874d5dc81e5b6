import Foundation

/// Finds the task that crashes workers, by running suspects in smaller and smaller groups. It performs no I/O.
///
/// A crash ends all tasks of a worker, so each of them is a suspect. Running thousands of suspects one at a time would
/// take too long, so the group size depends on the number of crashes that a task was part of:
///
/// | Crashes | Runs together with |
/// |---|---|
/// | 0 or 1 | All tasks, because most crashes are not caused by a task |
/// | 2 | n^(2/3) of the n suspects with two crashes |
/// | 3 | √n of the n suspects with three crashes |
/// | 4 | No other suspect |
///
/// A task fails at its fifth crash. A suspect keeps its place in its group only for a *probation*, which is longer than
/// it has run before the crashes. If it is still running after that, its crash count is reset.
struct Quarantine<Element: Sendable>: Sendable {
    /// The number of crashes at which a task becomes a suspect.
    static var threshold: Int32 { 2 }
    /// The number of crashes at which a task fails.
    static var maximumCrashes: Int32 { 5 }

    private struct Level {
        let exponent: Double
        var waiting: [Element] = []
        var running = 0
        /// The highest number of suspects since this level was last empty.
        var peak = 0

        var isEmpty: Bool { waiting.isEmpty && running == 0 }
        var hasRoom: Bool { running < Int(pow(Double(peak), exponent).rounded(.up)) }
    }

    private var levels = [Level(exponent: 2.0 / 3), Level(exponent: 0.5), Level(exponent: 0)]

    var count: Int { levels.reduce(0) { $0 + $1.waiting.count } }

    private func index(_ crashes: Int32) -> Int { min(Int(crashes - Quarantine.threshold), levels.count - 1) }

    /// Adds a suspect, which must have at least ``threshold`` crashes.
    mutating func append(_ element: Element, crashes: Int32) {
        let index = index(crashes)
        if levels[index].isEmpty { levels[index].peak = 0 }
        levels[index].waiting.append(element)
        levels[index].peak = max(levels[index].peak, levels[index].waiting.count + levels[index].running)
    }

    /// Removes a suspect that may start now and satisfies a predicate.
    mutating func start(where isIncluded: (Element) -> Bool) -> Element? {
        guard count > 0 else { return nil }
        let last = levels.count - 1
        let candidates =
            levels[last].isEmpty ? 0..<last : levels.allSatisfy { $0.running == 0 } ? last..<last + 1 : 0..<0
        for index in candidates where !levels[index].waiting.isEmpty && levels[index].hasRoom {
            guard let position = levels[index].waiting.firstIndex(where: isIncluded) else { continue }
            levels[index].running += 1
            return levels[index].waiting.remove(at: position)
        }
        return nil
    }

    /// Records that a suspect has stopped running or has passed its probation.
    mutating func finish(crashes: Int32) { levels[index(crashes)].running -= 1 }

    /// Removes and returns all waiting suspects.
    mutating func removeWaiting() -> [Element] {
        defer { for index in levels.indices { levels[index].waiting = [] } }
        return levels.flatMap(\.waiting)
    }
}
