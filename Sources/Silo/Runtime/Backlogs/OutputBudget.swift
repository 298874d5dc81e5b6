import Synchronization

/// Counts the bytes that the turns of one tenant write in one batch, while those turns run.
///
/// A turn can write far more than its input, and the batch keeps all output in memory until it commits. The tenant's
/// jobs therefore start no further turn once the budget is exceeded. Their inputs then run again in smaller batches.
final class OutputBudget: Sendable {
    private let limit: Int?
    private let total = Atomic(0)

    /// Creates a budget. `limit` is in bytes, and is `nil` if the tenant's inputs cannot be divided any further.
    init(limit: Int?) {
        self.limit = limit
    }

    /// The size of the state, list elements, records and replies so far, before compression. It can be too high, because
    /// a state that is encoded several times counts each time.
    var spentBytes: Int { total.load(ordering: .relaxed) }

    /// Whether the output is too large to be committed. Once this is `true`, it stays so.
    var isExceeded: Bool { limit.map { spentBytes > $0 } ?? false }

    func spend(_ bytes: Int) { total.add(bytes, ordering: .relaxed) }
}
