import HeapModule
package import OrchestraCore
package import OrchestraGrains
package import OrchestraRecords
import OrchestraStateStore

/// The last committed state of a grain.
package enum CommittedGrain: Sendable {
    case readable(GrainStateRecord)
    /// The grain's record could not be read. It is left unchanged in the changelog, and every use of the grain fails.
    case unreadable(reason: String)
}

/// One grain's part of a commit.
package struct GrainCommit: Sendable {
    package var grain: GrainID
    /// The grain's new record, or `nil` to delete the grain with a tombstone.
    package var record: GrainStateRecord?
    /// The decoded state to cache.
    package var live: (any Grain)?
    /// The pages appended to the grain's lists.
    package var appended: [(list: ListID, first: Int64, elements: [Bytes])] = []
}

/// The committed state of a partition. It equals the result of restoring the changelog, and is never ahead of Kafka.
package struct PartitionState: Sendable {
    /// The resident grains. Without a local store, all grains are resident.
    package private(set) var grains: [GrainID: CommittedGrain] = [:]
    /// The grains that are only in the local store, or `nil` if the partition has no store.
    package var stored: StoredGrains?
    /// The grains that are resident although they have no record, because they were deleted or were not found.
    private var absent: Set<GrainID> = []
    /// The memory of an absent grain with the longest key, in bytes.
    private static let absentGrainSize = 640
    package private(set) var replies = ReplyLog()
    package private(set) var lists = ListStore()
    /// The last committed progress record, or `nil` if no batch has committed yet.
    package private(set) var progress: PartitionProgress?
    /// The offset resets that were applied when the partition was restored. Every commit records them.
    package var inputResets: [String: Int64] = [:]
    package private(set) var claims = PartitionClaims()
    /// The queue of scheduled work. The grain records and the ``ReplyLog`` determine which timers exist. When a timer
    /// is cancelled, rescheduled or fired, its old entry stays in the queue. That entry is skipped when it is due.
    private var timers = Heap<TimerEntry>()
    /// The length of the queue at which its old entries are removed. They could otherwise stay for months.
    private var timerCompactionCount = PartitionState.minimumTimerCompactionCount
    /// The time at which the earliest timer is due.
    package var nextDue: Timestamp? { [timers.min?.dueAt, stored?.timerCursor?.due].compactMap(\.self).min() }
    /// The number of entries in the queue of scheduled work.
    var timerCount: Int { timers.count }
    /// The size of the grain records, in bytes.
    private var grainBytes = 0
    private var grainUsage = TenantUsage()
    /// The total size of the grain records, replies and lists, in bytes.
    package var stateBytes: Int { grainBytes + replies.bytes + lists.bytes + (stored?.bytes ?? 0) }
    /// The size of the resident grains and their lists, in bytes.
    package var residentBytes: Int { grainBytes + lists.bytes + PartitionState.absentGrainSize * absent.count }
    /// The number of grains, including those that are only in the local store.
    package var grainCount: Int { grains.count + (stored?.count ?? 0) }
    private(set) var live: LiveGrains
    /// The reference point from which the partition's time advances while the wall clock is behind it.
    private var lead: Now?
    /// The grain types that this silo hosts. Grains of other types keep their state, but their reminders do not fire
    /// here.
    private let knownTypes: Set<GrainType>
    private let limits: GrainLimits

    package init(knownTypes: Set<GrainType>, limits: GrainLimits) {
        self.knownTypes = knownTypes
        self.limits = limits
        live = LiveGrains(limit: limits.maximumLiveGrains, byteLimit: limits.maximumLiveBytes)
    }

    private static let minimumTimerCompactionCount = 1_024
    /// The time for which an expired page of replies waits for a new page to overwrite it.
    private static let replyDeletionDelay = Duration.seconds(20)

    /// The sequence number of the last commit, or 0 before the first.
    package var sequence: Int64 { progress?.sequence ?? 0 }
    /// Returns a grain's version, or 0 if it has no readable record.
    package func version(of grain: GrainID) -> UInt64 {
        guard case .readable(let record) = grains[grain] else { return 0 }
        return UInt64(clamping: record.version)
    }

    /// Returns the size of a tenant's grains, lists and recorded replies, in bytes.
    package func usage(of tenant: Tenant) -> Int {
        grainUsage[tenant] + lists.usage[tenant] + replies.usage[tenant] + (stored?.usage[tenant] ?? 0)
    }

    /// Returns whether a grain has readable state.
    package func hasState(_ grain: GrainID) -> Bool {
        guard case .readable(let record) = grains[grain] else { return false }
        return record.state != nil
    }

    /// Whether the partition has neither grains nor progress.
    package var isEmpty: Bool { grainCount == 0 && progress == nil }

    /// Returns an empty state with the same settings.
    package func emptied() -> PartitionState {
        PartitionState(knownTypes: knownTypes, limits: limits, live: live.emptied())
    }

    private init(knownTypes: Set<GrainType>, limits: GrainLimits, live: LiveGrains) {
        self.knownTypes = knownTypes
        self.limits = limits
        self.live = live
    }

    // MARK: Restore

    /// Records that a silo with a claim has released the partition or has been fenced.
    package mutating func didRevoke(_ silo: String) { claims.didRevoke(silo) }

    /// Applies the next record of the changelog. Call ``finishRestore()`` after the last record.
    package mutating func restore(_ item: RestoredItem) {
        switch item {
        case .claim(let silo, let value, let offset): claims.apply(value, of: silo, at: offset)
        case .progress(let value): progress = value
        case .grain(let grain, let value):
            put(value, grain)
        case .replies(_, let page?): replies.add(page)
        case .replies(let key, nil): replies.remove(key)
        case .elements(let list, let first, let elements?): lists.add(elements, to: list, first: first)
        case .elements(let list, let first, nil): lists.remove(list, first: first)
        }
    }

    /// Rebuilds the timer queue from the restored records.
    package mutating func finishRestore() {
        // A query that was still running when this silo last lost the partition may have cached a stale state.
        live = live.emptied()
        timers = Heap()
        for (grain, value) in grains {
            guard case .readable(let record) = value else { continue }
            add(record.timers, of: grain, beyond: [])
        }
        for (key, until) in replies.ends { addEnd(of: key, until) }
        for list in lists.lists where !isKept(list) { delete(list) }
    }

    // MARK: Serving

    /// Returns the earlier outcomes of the requests among a grain's inputs. New requests have no entry.
    package func memory(of inputs: [TurnInput], of grain: GrainID, at now: Timestamp, open: inout ReplyLog.OpenPages)
        -> [String: ReplyLog.Memory]
    {
        guard inputs.contains(where: \.hasCaller) else { return [:] }
        var memory: [String: ReplyLog.Memory] = [:]
        let forgotten = forgottenCallsEnd
        for case .call(let call) in inputs.lazy.map(\.source) {
            let id = call.request.requestID
            let method = call.request.method
            if let known = replies.recall(id, method, of: grain, at: now, forgotten: forgotten, open: &open) {
                memory[call.request.memoryKey] = known
            }
        }
        return memory
    }

    /// Returns the time for the next batch. It follows the wall clock, but is never earlier than a time that a turn has
    /// observed.
    ///
    /// A clock that was briefly ahead must not delay all timers until the other clocks catch up. The partition's time
    /// therefore keeps advancing at half speed, which lets the wall clock catch up eventually.
    package mutating func time(at now: Now) -> Timestamp {
        guard let last = progress?.lastTime else { return now.wall }
        let time = lead.map { max(last, $0.wall.advanced(by: (now.instant - $0.instant) / 2)) } ?? last
        guard now.wall < time else {
            lead = nil
            return now.wall
        }
        if lead == nil { lead = Now(instant: now.instant, wall: last) }
        return time
    }

    /// Returns a grain's decoded state if it is cached.
    package mutating func liveGrain(_ grain: GrainID) -> (any Grain)? { live.use(grain) }

    /// Caches a decoded state, unless the grain has changed since `version`.
    package mutating func keepLive(_ value: any Grain, _ grain: GrainID, version: Int64) {
        guard case .readable(let record) = grains[grain], record.version == version else { return }
        live.keep(value, grain, size: Int(record.uncompressedSize))
    }

    /// The number of cached decoded states.
    package var liveCount: Int { live.count }

    /// Evicts the decoded states that have not been used since the previous call. Their encoded states stay in memory.
    ///
    /// - Returns: The number of evicted states.
    package mutating func dropIdle() -> Int { live.age() }

    /// The latest deadline among the calls whose recorded replies may have expired. See ``ReplyLog``.
    package var forgottenCallsEnd: Timestamp {
        max(replies.forgottenCallsEnd, progress?.forgottenCallsEnd ?? replies.forgottenCallsEnd)
    }

    /// Removes and returns the timers that are due. Pass them to ``reinstate(_:)`` if their batch does not commit.
    package mutating func removeDueTimers(at now: Timestamp, limit: Int) -> [TimerEntry] {
        var due: [TimerEntry] = []
        while due.count < limit, let next = timers.min?.dueAt, next <= now, let entry = timers.popMin() {
            if case .replies(let page) = entry.subject {
                // Expiring a page needs no commit, because a silo that restores the page also finds that it has
                // expired.
                guard let end = replies.end(of: page), end <= now else { continue }
                replies.forget(page)
                // Replies can contain user data, so the page is deleted unless a new page takes its slot first.
                timers.insert(TimerEntry(dueAt: now + PartitionState.replyDeletionDelay, subject: .deletion(page)))
            } else if isCurrent(entry) {
                due.append(entry)
            }
        }
        return due
    }

    package mutating func reinstate(_ entries: [TimerEntry]) {
        for entry in entries { timers.insert(entry) }
    }

    /// Applies a committed batch.
    ///
    /// `fired` contains the timers that the batch removed. If a handler rescheduled such a timer for the same instant,
    /// the timer is due again.
    package mutating func apply(_ output: BatchOutput, fired: [TimerEntry] = []) {
        for commit in output.commits { apply(commit) }
        for case .elements(let list, let first) in output.deleted { lists.remove(list, first: first) }
        for page in output.pages {
            replies.add(page)
            addEnd(of: page.key, page.until)
        }
        progress = output.progress
        reinstate(fired.filter { if case .deletion(.replies) = $0.subject { false } else { isCurrent($0) } })
        if timers.count >= timerCompactionCount { compactTimers() }
    }

    /// Removes the entries of reminders that have been cancelled or rescheduled, or whose grains have been evicted.
    private mutating func compactTimers() {
        // A reminder that returns to an earlier time has two entries.
        var seen: Set<TimerEntry> = []
        timers = Heap(
            timers.unordered.filter { entry in
                guard case .timer = entry.subject else { return true }
                return isCurrent(entry) && seen.insert(entry).inserted
            })
        timerCompactionCount = max(2 * timers.count, PartitionState.minimumTimerCompactionCount)
    }

    private mutating func apply(_ commit: GrainCommit) {
        if let value = commit.live, let size = commit.record?.uncompressedSize {
            live.keep(value, commit.grain, size: Int(size))
        } else {
            live.remove(commit.grain)
        }
        let previous = put(commit.record.map { .readable($0) }, commit.grain)
        for (list, first, elements) in commit.appended { lists.add(elements, to: list, first: first) }
        var known: [GrainTimer] = []
        if case .readable(let old) = previous {
            deleteLists(of: commit.grain, old.lists)
            known = old.timers
        }
        if let timers = commit.record?.timers, !timers.isEmpty { add(timers, of: commit.grain, beyond: known) }
    }

    // MARK: Residency

    /// Returns whether turns and queries can use a grain without reading the local store.
    package func isResident(_ grain: GrainID) -> Bool {
        guard let stored else { return true }
        return grains.index(forKey: grain) != nil || !stored.filter.mayContain(grain) || absent.contains(grain)
    }

    /// Returns whether the local store has a reminder that is due and that precedes all reminders in memory.
    package func hasStoredTimers(dueBy now: Timestamp) -> Bool {
        guard let due = stored?.timerCursor?.due, due <= now else { return false }
        return timers.min.map { due < $0.dueAt } ?? true
    }

    /// Makes a grain resident, unless it already is. `items` are its records from the local store.
    package mutating func load(_ grain: GrainID, _ items: [RestoredItem]) {
        guard !isResident(grain) else { return }
        let count = grains.count
        let bytes = grainBytes + lists.bytes
        var loaded: Set<ListID> = []
        for item in items {
            restore(item)
            if case .elements(let list, _, _) = item { loaded.insert(list) }
        }
        stored?.add(count: count - grains.count, bytes: bytes - grainBytes - lists.bytes, of: grain)
        switch grains[grain] {
        case .readable(let record): add(record.timers, of: grain, beyond: [])
        case .unreadable: break
        case nil: absent.insert(grain)
        }
        for list in loaded where !isKept(list) { delete(list) }
    }

    /// Evicts grains until the rest fit into a size. No batch may be running or waiting for a retry.
    ///
    /// - Parameters:
    ///   - bytes: The size to reach.
    ///   - pinned: The grains that must stay, because the store lacks their changes or they are being loaded.
    ///   - recent: The grains that are evicted last.
    ///   - reminded: The grains whose due reminders wait in a backlog, which loads them again when it fires those.
    ///   - now: The partition's time. A grain with work that is due stays.
    package mutating func evict(
        downTo bytes: Int, pinned: Set<GrainID>, recent: Set<GrainID>, reminded: Set<GrainID>, at now: Timestamp
    ) {
        var pinned = pinned
        for entry in timers.unordered {
            switch entry.subject {
            case .timer(let grain, _): if entry.dueAt <= now, isCurrent(entry) { pinned.insert(grain) }
            case .deletion(.elements(let list, _)): pinned.insert(list.grain)
            case .deletion, .replies: break
            }
        }
        absent.formIntersection(pinned)
        var candidates = grains.keys.filter { !pinned.contains($0) }
        _ = candidates.partition(by: recent.contains)
        for grain in candidates {
            guard residentBytes > bytes else { break }
            evict(grain, isReminded: reminded.contains(grain))
        }
        // An entry of an evicted grain would become a duplicate when the grain is loaded again.
        compactTimers()
    }

    private mutating func evict(_ grain: GrainID, isReminded: Bool) {
        // The lists of an unreadable grain are unknown, so they cannot be evicted with it.
        guard case .readable(let record) = grains[grain] else { return }
        let bytes = grainBytes + lists.bytes
        put(nil, grain)
        absent.remove(grain)
        live.remove(grain)
        for list in record.lists { lists.remove(ListID(grain: grain, name: list.name, life: list.life)) }
        stored?.add(count: 1, bytes: bytes - grainBytes - lists.bytes, of: grain)
        stored?.filter.insert(grain)
        guard !isReminded, knownTypes.contains(grain.type), let due = record.timers.lazy.map(\.dueAt).min() else {
            return
        }
        let cursor = [stored?.timerCursor, TimerCursor(due: due)].compactMap(\.self).min()
        stored?.timerCursor = cursor
    }

    // MARK: Helpers

    private func isCurrent(_ entry: TimerEntry) -> Bool {
        switch entry.subject {
        case .deletion(.elements(let list, let first)): return lists.contains(list, first: first) && !isKept(list)
        case .deletion(let page): return replies.end(of: page) == nil
        case .replies: return false
        case .timer(let grain, let name):
            guard case .readable(let record) = grains[grain] else { return false }
            return record.timers.contains { $0.name == name && $0.dueAt == entry.dueAt }
        }
    }

    private mutating func add(_ new: [GrainTimer], of grain: GrainID, beyond known: [GrainTimer]) {
        guard knownTypes.contains(grain.type) else { return }
        for timer in new where !known.contains(timer) {
            timers.insert(TimerEntry(dueAt: timer.dueAt, subject: .timer(grain, name: timer.name)))
        }
    }

    /// Returns whether a grain still uses a list. A list from before the grain was deleted is no longer used.
    private func isKept(_ list: ListID) -> Bool {
        switch grains[list.grain] {
        case .readable(let record): record.lists.contains { $0.name == list.name && $0.life == list.life }
        // Keep the list, because only a build that can read the grain can determine whether the list is in use.
        case .unreadable: true
        case nil: false
        }
    }

    private mutating func deleteLists(of grain: GrainID, _ lists: [GrainList]) {
        for list in lists {
            let id = ListID(grain: grain, name: list.name, life: list.life)
            if !isKept(id) { delete(id) }
        }
    }

    /// Schedules the deletion of a list's records, which happens in batches.
    private mutating func delete(_ list: ListID) {
        let now = progress?.lastTime ?? Timestamp(millisecondsSinceEpoch: 0)
        for key in lists.keys(of: list) { timers.insert(TimerEntry(dueAt: now, subject: .deletion(key))) }
    }

    private mutating func addEnd(of page: ChangelogKey, _ until: Timestamp) {
        let interval = max(limits.replyExpiryInterval.wholeMilliseconds, 1)
        let end = min(until.millisecondsSinceEpoch, .max - interval)
        let dueAt = Timestamp(millisecondsSinceEpoch: (end / interval + 1) * interval)
        timers.insert(TimerEntry(dueAt: dueAt, subject: .replies(page)))
    }

    /// Stores a grain, or removes it if `value` is `nil`, and returns the previous value.
    @discardableResult
    private mutating func put(_ value: CommittedGrain?, _ grain: GrainID) -> CommittedGrain? {
        let previous =
            if let value { grains.updateValue(value, forKey: grain) } else { grains.removeValue(forKey: grain) }
        if stored != nil, value == nil { absent.insert(grain) }
        let growth = PartitionState.size(of: value, grain) - PartitionState.size(of: previous, grain)
        grainBytes += growth
        grainUsage.add(growth, forKey: grain.key)
        return previous
    }

    static func size(of value: CommittedGrain?, _ grain: GrainID) -> Int {
        guard case .readable(let record) = value else { return 0 }
        return record.footprint + grain.key.utf8.count
    }
}

/// A decoded changelog record. A `nil` value represents a tombstone.
package enum RestoredItem: Sendable {
    case claim(silo: String, PartitionClaim?, offset: Int64)
    case progress(PartitionProgress)
    case grain(GrainID, CommittedGrain?)
    case replies(ChangelogKey, ReplyPage?)
    case elements(ListID, first: Int64, [Bytes]?)
}
