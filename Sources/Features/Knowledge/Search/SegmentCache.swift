import OrchestraCore
import Synchronization

/// The search indexes that a worker has built, with the least recently used evicted first.
final class SegmentCache: Sendable {
    private struct Entry {
        var revision: Int
        /// The task is unstructured, because all concurrent searches share it and any of them may be cancelled.
        var loading: Task<SearchSegment, any Error>
        /// The result of `loading`, once it has succeeded.
        var segment: SearchSegment?
        var lastUse: Int

        /// The estimated memory of the entry in bytes, which is 0 while it is loading.
        var size: Int { segment.map { $0.size + 1_000 } ?? 0 }
    }

    private struct State {
        var entries: [String: Entry] = [:]
        var size = 0
        var uses = 0
    }

    let capacity: Int
    private let state = Mutex(State())
    /// A segment does not count while it is being built, so each tenant builds only a few at a time.
    private let buildQueues = TenantQueues(concurrency: 4)

    /// Creates a cache that holds about `capacity` bytes.
    init(capacity: Int) { self.capacity = capacity }

    /// Returns a segment if it has already been loaded at this revision or a later one.
    func loadedSegment(_ key: String, revision: Int) -> SearchSegment? {
        state.withLock { state in
            guard let entry = state.entries[key], entry.revision >= revision else { return nil }
            state.uses += 1
            state.entries[key]?.lastUse = state.uses
            return entry.segment
        }
    }

    /// Returns the segment with a key if it has been loaded at this revision or a later one, and otherwise loads it.
    func segment(
        _ key: String, revision: Int, load: @escaping @Sendable () async throws -> SearchSegment
    ) async throws -> SearchSegment {
        let loading = state.withLock { state in
            state.uses += 1
            if let entry = state.entries[key], entry.revision >= revision {
                state.entries[key]?.lastUse = state.uses
                return entry.loading
            }
            // Concurrent searches share this task, so cancelling one search must not cancel the load.
            let tenant = Tenant(owning: key)
            let task = Task(executorPreference: TenantExecutor.ifNeeded(for: tenant)) { [buildQueues] in
                try await buildQueues.run(for: tenant, load)
            }
            let entry = Entry(revision: revision, loading: task, lastUse: state.uses)
            state.size -= state.entries.updateValue(entry, forKey: key)?.size ?? 0
            return entry.loading
        }
        let result = await loading.result
        state.withLock { state in
            guard var entry = state.entries[key], entry.loading == loading, entry.segment == nil else { return }
            guard case .success(let segment) = result else { return state.entries[key] = nil }
            entry.segment = segment
            state.entries[key] = entry
            state.size += entry.size
            guard state.size > capacity else { return }
            // Evict a tenth at once, so that sorting is rare.
            for (key, entry) in state.entries.sorted(by: { $0.value.lastUse < $1.value.lastUse })
            where state.size > capacity / 10 * 9 && entry.size > 0 {
                state.entries[key] = nil
                state.size -= entry.size
            }
        }
        return try result.get()
    }
}
