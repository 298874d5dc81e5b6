import OrchestraCore
import OrchestraModels
import Synchronization

/// The transcripts that a worker has read, so that it fetches and decodes only the new entries of a conversation.
///
/// A transcript is append-only for as long as its workflow exists, so cached entries never become stale.
final class TranscriptCache: Sendable {
    /// One run of a workflow. Unlike a string, a ``GrainID`` distinguishes all spellings of a key.
    struct Run: Hashable {
        var workflow: GrainID
        var id: String
    }

    private struct Item {
        var entries: [ConversationEntry]
        var bytes: Int
        var lastUse: Int
    }

    private struct State {
        var items: [Run: Item] = [:]
        var bytes = 0
        var uses = 0
    }

    private let capacity: Int
    private let state = Mutex(State())

    /// Creates a cache that holds about `capacity` bytes.
    init(capacity: Int = 128 << 20) { self.capacity = capacity }

    /// Returns the cached entries of a run, which may be none.
    func entries(of run: Run) -> [ConversationEntry] { state.withLock { $0.items[run]?.entries ?? [] } }

    /// Stores the entries of a run, and evicts the least recently used transcripts if the cache is full.
    func store(_ entries: [ConversationEntry], of run: Run) {
        state.withLock { state in
            state.uses += 1
            var item = state.items[run] ?? Item(entries: [], bytes: 0, lastUse: 0)
            // The constant covers the entry's other fields.
            let added = entries.dropFirst(item.entries.count).reduce(0) {
                $0 + ($1.body?.message.promptBytes ?? 0) + 500
            }
            if entries.count > item.entries.count { item.entries = entries }
            item.bytes = item.bytes + added
            item.lastUse = state.uses
            state.items[run] = item
            state.bytes += added
            guard state.bytes > capacity else { return }
            // Evict a quarter at once, so that sorting is rare.
            for (run, item) in state.items.sorted(by: { $0.value.lastUse < $1.value.lastUse })
            where state.bytes > capacity / 4 * 3 {
                state.items[run] = nil
                state.bytes -= item.bytes
            }
        }
    }
}
