package import OrchestraCore
package import OrchestraGrains

/// A cache of decoded grains, so that a busy grain is not decoded for every turn. It is bounded by count and by size.
///
/// The cache approximates least-recently-used eviction with rounds. A round ends when the grains used in it fill half
/// of the cache. When the cache exceeds a limit, it evicts the grains that were not used in the current or the previous
/// round.
///
/// As a result, nothing is evicted while all grains fit, and most lookups do not mutate the cache. This matters because
/// a mutation copies the cache while a batch is running.
package struct LiveGrains: Sendable {
    private struct Entry: Sendable {
        var value: any Grain
        var size: Int
        /// The round in which the grain was last used.
        var round: Int
    }

    private var entries: [GrainID: Entry] = [:]
    package private(set) var bytes = 0
    private var round = 0
    /// The number and total size of the grains used in the current round.
    private var used = (count: 0, bytes: 0)
    /// The first round after the last ``age()``.
    private var agedAt = 0
    private let halfCount: Int
    private let halfBytes: Int

    /// Creates an empty cache.
    ///
    /// - Parameters:
    ///   - limit: The maximum number of grains.
    ///   - byteLimit: The maximum total size of their encoded states, in bytes.
    package init(limit: Int, byteLimit: Int) {
        halfCount = max(limit / 2, 1)
        halfBytes = max(byteLimit / 2, 1)
    }

    /// Returns an empty cache with the same limits.
    package func emptied() -> LiveGrains { LiveGrains(limit: 2 * halfCount, byteLimit: 2 * halfBytes) }

    package var count: Int { entries.count }

    /// A grain's cached state, without marking it as used. A turn counts as a use when its batch is published.
    subscript(grain: GrainID) -> (any Grain)? { entries[grain]?.value }

    /// Returns a grain's cached state and marks it as used.
    package mutating func use(_ grain: GrainID) -> (any Grain)? {
        guard let entry = entries[grain] else { return nil }
        if entry.round != round { keep(entry.value, grain, size: entry.size) }
        return entry.value
    }

    /// Caches a grain. `size` is the size of its encoded state before compression, in bytes.
    package mutating func keep(_ value: any Grain, _ grain: GrainID, size: Int) {
        // A grain that would fill a whole round is not cached.
        guard size <= halfBytes else { return remove(grain) }
        if let earlier = entries.updateValue(Entry(value: value, size: size, round: round), forKey: grain) {
            discount(earlier)
        }
        if used.count >= halfCount || used.bytes + size > halfBytes {
            beginRound()
            entries[grain]?.round = round
        }
        used = (used.count + 1, used.bytes + size)
        bytes += size
        if count > 2 * halfCount || bytes > 2 * halfBytes { drop(before: round - 1) }
    }

    /// Evicts the grains that have not been used since the previous call.
    ///
    /// - Returns: The number of evicted grains.
    @discardableResult
    package mutating func age() -> Int {
        let before = count
        drop(before: agedAt)
        beginRound()
        agedAt = round
        return before - count
    }

    package mutating func remove(_ grain: GrainID) {
        if let entry = entries.removeValue(forKey: grain) { discount(entry) }
    }

    private mutating func discount(_ entry: Entry) {
        bytes -= entry.size
        if entry.round == round { used = (used.count - 1, used.bytes - entry.size) }
    }

    private mutating func beginRound() {
        round = round + 1
        used = (0, 0)
    }

    private mutating func drop(before round: Int) {
        entries = entries.filter { $0.value.round >= round }
        bytes = entries.values.reduce(0) { $0 + $1.size }
    }
}
