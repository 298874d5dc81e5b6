import OrchestraCore
import OrchestraGrains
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

    /// The first entries of a transcript.
    struct Prefix {
        private(set) var entries: [ConversationEntry] = []
        /// The approximate memory of the entries in bytes. It derives from their JSON, so it covers every field.
        private(set) var size = 0

        /// Appends the entries of a page that a silo has sent.
        mutating func append(page reply: Bytes) throws(OrchestraError) {
            entries += try MessageCoding.decodeReply(ListPage<ConversationEntry>.self, to: "a transcript", from: reply)
                .elements
            size += reply.withUnsafeBytes(JSONMeasurement.decodedSize(of:))
        }
    }

    private struct Item {
        var prefix: Prefix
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

    /// Returns the cached start of a run's transcript, which may be empty.
    func prefix(of run: Run) -> Prefix { state.withLock { $0.items[run]?.prefix ?? Prefix() } }

    /// Stores the start of a run's transcript, and evicts the least recently used transcripts if the cache is full.
    func store(_ prefix: Prefix, of run: Run) {
        state.withLock { state in
            state.uses += 1
            let known = state.items[run]?.prefix
            let longer = known.flatMap { $0.entries.count > prefix.entries.count ? $0 : nil } ?? prefix
            state.items[run] = Item(prefix: longer, lastUse: state.uses)
            state.bytes += longer.size - (known?.size ?? 0)
            guard state.bytes > capacity else { return }
            // Evict a quarter at once, so that sorting is rare.
            for (run, item) in state.items.sorted(by: { $0.value.lastUse < $1.value.lastUse })
            where state.bytes > capacity / 4 * 3 {
                state.items[run] = nil
                state.bytes -= item.prefix.size
            }
        }
    }
}
