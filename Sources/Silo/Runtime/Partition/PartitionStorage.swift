import Logging
import Metrics
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraStateStore

/// Keeps a partition's local store up to date, and moves grains between that store and memory.
///
/// Committed changes wait in memory and are written together, so a commit never waits for the disk. A standby has no
/// resident grains. An owner loads grains when a batch or a query needs them, and evicts them between batches.
///
/// # Checkpoints
///
/// Applying a part of the changelog twice gives the same state, so a checkpoint may be behind the store's contents. A
/// standby's checkpoint is the offset that it has read. An owner does not read the changelog. It fetches the end offset
/// instead, and adopts it after a later commit has succeeded. That commit proves that no other silo had taken over, so
/// every earlier record is the owner's own, or a claim that its writer must repeat (see ``PartitionClaims``).
///
/// # Failures
///
/// After a failed write, the changes stay in memory and the write is retried. A damaged store is deleted, and the
/// partition restarts and reads the whole changelog. If no store can be opened, all grains stay in memory.
final class PartitionStorage: PartitionComponent {
    /// The size of the waiting changes at which they are written without a delay, in bytes.
    private static let flushSize = 1 << 20
    /// The maximum number of grains that are loaded at once because their reminders are due.
    private static let dueGrainLimit = 256

    let host: PartitionHost
    private let directory: String?
    private let store: StoreQueue
    /// Admits one write at a time, and keeps the store from being closed during a write.
    private let gate: AsyncSemaphore
    private let wake = AsyncNotification()
    private let vacuum: StoreVacuum

    /// The changes that the store lacks, including those that are being written, and their total size.
    private var unwritten: [ChangelogChange] = []
    private(set) var unwrittenBytes = 0
    /// The position that the store reflects when it has all changes, or `nil` while no store is open.
    private var checkpoint: Checkpoint?
    /// An end offset that becomes the checkpoint after a commit that starts later.
    private var candidate: Checkpoint?
    private var needsCandidate = false
    private var flushAt: ContinuousClock.Instant?
    private var hasFailedToWrite = false
    /// The time at which deleted data was last removed from the store's write-ahead log.
    private var logTruncatedAt: ContinuousClock.Instant?
    /// The reason why the store must be discarded.
    private var damage: String?

    /// The number of reads in progress for each grain.
    private var loading: [GrainID: Int] = [:]
    /// The grains that were used since the last eviction.
    private var recent: Set<GrainID> = []
    /// Whether a write or a load has made more grains evictable since the last eviction.
    private var mayEvict = false
    /// The sizes of the grains that count in the silo's ``CacheOverflow``.
    private var overflowing: [GrainID: Int] = [:]

    init(host: PartitionHost) {
        let settings = host.context.stores
        self.host = host
        directory = settings?.directory(of: host.number)
        store = StoreQueue(isInline: settings?.isSimulated ?? false)
        gate = AsyncSemaphore(limit: 1, on: host.context.time.executor)
        vacuum = StoreVacuum(host: host)
    }

    /// The state that cannot be evicted, in bytes.
    var pinnedBytes: Int {
        partition.state.stored == nil ? partition.state.stateBytes : unwrittenBytes + partition.state.replies.bytes
    }

    private var decoder: ChangelogDecoder { ChangelogDecoder(context: context, logger: logger) }

    // MARK: Opening and closing

    /// Opens the store and restores the partition's own records from it.
    ///
    /// - Returns: The reader's state, which says where the changelog must be read from.
    func open() async throws -> ChangelogReading {
        let start = context.clocks.monotonic()
        let beginning = ChangelogReading(tombstoneRetention: context.tombstoneRetention, start: start)
        guard let directory, let settings = context.stores else { return beginning }
        let range = try await context.log.watermarks(of: place(in: Topics.state))
        let identity = settings.identity()
        let wall = context.clocks.wall()
        let logger = logger
        // Half of the window remains for catching up.
        let ages = Duration.seconds(-60)...beginning.window / 2
        let opened: (checkpoint: Checkpoint?, totals: StoredTotals, records: [PartitionRecord])
        do throws(StoreError) {
            opened = try await store.change { store throws(StoreError) in
                func open() throws(StoreError) -> StateStore {
                    store = nil
                    return try StateStore(
                        directory: directory, identity: identity ?? "", isDurable: !settings.isSimulated)
                }
                do throws(StoreError) {
                    let existing = try open()
                    if let problem = existing.checkpoint?.problem(
                        hasIdentity: identity != nil, end: range.high, wall, ages)
                    {
                        throw StoreError(.corrupt, problem)
                    }
                    let contents = (existing.checkpoint, try existing.totals(), try existing.partitionRecords())
                    store = existing
                    return contents
                } catch {
                    guard error.kind == .corrupt else { throw error }
                    logger.warning(PartitionStorage.rebuilding, metadata: ["reason": "\(error)"])
                    StateStore.delete(directory: directory)
                    store = try open()
                    return (nil, StoredTotals(), [])
                }
            }
        } catch {
            logger.error(
                "Cannot open the local store. The partition keeps all its state in memory",
                metadata: [
                    "directory": "\(directory)", "error": "\(error)",
                    "next": "Check that data.dir is writable and has free space.",
                ])
            return beginning
        }
        let position = opened.checkpoint ?? Checkpoint(offset: 0, completeAt: wall)
        for item in try await executor.offload({ [decoder] in try await decoder.items(of: opened.records) }) {
            // The progress must then come from the changelog, which proves that the changelog still has that commit.
            if case .progress = item, position.requiredSequence > 0 { continue }
            partition.state.restore(item)
        }
        partition.state.stored = StoredGrains()
        partition.state.stored?.add(opened.totals)
        checkpoint = position
        return ChangelogReading(
            tombstoneRetention: context.tombstoneRetention,
            start: start - max(wall.duration(since: position.completeAt), .zero),
            offset: position.offset == 0 ? 0 : max(position.offset, range.low))
    }

    private static let rebuilding: Logger.Message = "Discarding the local store. It is rebuilt from the changelog"

    /// Writes the waiting changes and closes the store. A damaged store is deleted.
    func close() async {
        guard let directory else { return }
        // Changes that cannot be written are still in the changelog, from which the next restore reads them.
        try? await flush()
        await gate.enterThroughCancellation {
            vacuum.abandon()
            let isDamaged = damage != nil
            unwritten = []
            unwrittenBytes = 0
            checkpoint = nil
            candidate = nil
            flushAt = nil
            damage = nil
            recent = []
            releaseOverflow { _ in true }
            try? await store.change { store in
                store = nil
                if isDamaged { StateStore.delete(directory: directory) }
            }
        }
    }

    /// Marks the store as unusable, and stops serving from it.
    ///
    /// - Returns: The error with which the partition restarts.
    @discardableResult
    func discard(because reason: String) -> KafkaError {
        let error = KafkaError(kind: .retriable, name: "_STATE", message: "The local store is unusable: \(reason)")
        guard checkpoint != nil, damage == nil else { return error }
        damage = reason
        logger.warning(PartitionStorage.rebuilding, metadata: ["reason": "\(reason)"])
        if partition.isServing, partition.inputError == nil { partition.inputError = error }
        host.work.notify()
        return error
    }

    /// Runs an operation on the store's thread, and discards the store if the operation finds it damaged.
    func use<Value: Sendable>(
        _ operation: @escaping @Sendable (StateStore) throws(StoreError) -> Value
    ) async throws(KafkaError) -> Value {
        if let damage { throw discard(because: damage) }
        do {
            return try await store.use(operation)
        } catch {
            guard error.kind != .corrupt else { throw discard(because: error.description) }
            throw KafkaError(
                kind: .retriable, name: "_FS", message: "The local store failed: \(error)",
                nextStep: "Check the free space and the permissions of data.dir.")
        }
    }

    // MARK: Writing

    /// Adds a page that has been read from the changelog and applied. It waits while the store is far behind.
    func didRead(_ page: ChangelogPage) async throws(KafkaError) {
        guard let old = checkpoint, let reading = partition.reading else { return }
        if let damage { throw discard(because: damage) }
        checkpoint = Checkpoint(
            offset: reading.next, completeAt: context.clocks.wall() - (context.clocks.monotonic() - reading.completeAt),
            requiredSequence: partition.state.sequence >= old.requiredSequence ? 0 : old.requiredSequence)
        add(page.changes)
        guard unwrittenBytes >= 4 * PartitionStorage.flushSize else { return }
        // A standby can wait for a vacuum, but a takeover cannot.
        if !partition.isAssigned { await vacuum.waitForEnd() }
        if !Task.isCancelled { try await flush() }
    }

    /// The value to pass to ``didCommit(_:after:)``. Read it before the commit starts.
    var pendingCheckpoint: Checkpoint? { candidate }

    /// Adds the changes of a commit that has been applied to the state.
    func didCommit(_ changes: [ChangelogChange], after confirmed: Checkpoint? = nil) {
        guard checkpoint != nil else { return }
        if let confirmed {
            checkpoint = confirmed
            candidate = candidate == confirmed ? nil : candidate
        }
        if case .progress = changes.last?.item { checkpoint?.requiredSequence = partition.state.sequence }
        for case let grain? in changes.lazy.map(\.grain) { didUse(grain) }
        needsCandidate = true
        add(changes)
        // Loads are waiting for evictions, which need the changes to be written.
        if !hasFailedToWrite, overflowingTenants.contains(where: hasOverflowingGrain) {
            flushAt = context.clocks.monotonic()
            wake.notify()
        }
    }

    private func add(_ changes: [ChangelogChange]) {
        unwritten += changes
        unwrittenBytes += changes.reduce(0) { $0 + ($1.value?.count ?? 0) + 128 }
        scheduleFlush()
    }

    private func scheduleFlush() {
        if flushAt == nil {
            flushAt = context.clocks.monotonic() + partition.limits.flushInterval
            requestTick()
        }
        if unwrittenBytes >= PartitionStorage.flushSize, !hasFailedToWrite { wake.notify() }
    }

    /// Starts a write if one is due, and returns the time of the next check.
    func tick(at instant: ContinuousClock.Instant) -> ContinuousClock.Instant? {
        guard let checkpoint else { return nil }
        // An idle partition must renew its checkpoint too, or its store would be too old after a restart.
        if flushAt == nil, context.clocks.wall().duration(since: checkpoint.completeAt) > context.tombstoneRetention / 4
        {
            flushAt = instant + context.tombstoneRetention / 20
            needsCandidate = true
        }
        if let flushAt, flushAt <= instant { wake.notify() }
        return flushAt
    }

    /// Writes changes in the background until the task is cancelled.
    func run() async {
        while directory != nil, !Task.isCancelled {
            await wake.wait()
            let isDue = flushAt.map { $0 <= context.clocks.monotonic() } ?? false
            if isDue { flushAt = nil }
            guard !Task.isCancelled, isDue || unwrittenBytes >= PartitionStorage.flushSize else { continue }
            await vacuum.waitForEnd()
            do {
                try await flush()
                hasFailedToWrite = false
                if isDue {
                    await fetchCandidate()
                    try await truncateLogIfDue()
                }
            } catch {
                if !hasFailedToWrite, damage == nil {
                    logger.error(
                        "Cannot write to the local store. Changes stay in memory", metadata: ["error": "\(error)"])
                }
                hasFailedToWrite = true
                scheduleFlush()
            }
        }
    }

    private func flush() async throws(KafkaError) {
        let failure: KafkaError? = await gate.enterThroughCancellation {
            guard let checkpoint else { return nil }
            vacuum.abandon()
            let changes = unwritten
            let bytes = unwrittenBytes
            let isStandby = partition.reading != nil
            do throws(KafkaError) {
                let growth = try await use { store throws(StoreError) in
                    guard !changes.isEmpty || store.checkpoint != checkpoint else { return StoredTotals() }
                    let (grains, own) = changes.coalesced()
                    return try store.write(grains, own: own, at: checkpoint)
                }
                unwritten = Array(unwritten.dropFirst(changes.count))
                unwrittenBytes -= bytes
                // An owner has counted these changes when it applied them.
                if isStandby { partition.state.stored?.add(growth) }
                allowEviction()
                return nil
            } catch {
                return error
            }
        }
        if let failure { throw failure }
    }

    /// Empties the write-ahead log periodically, because it has copies of deleted data. This also happens in an idle
    /// partition, which writes regularly to renew its checkpoint.
    private func truncateLogIfDue() async throws(KafkaError) {
        let now = context.clocks.monotonic()
        guard checkpoint != nil, logTruncatedAt.map({ now - $0 > context.tombstoneRetention / 8 }) ?? true else {
            return
        }
        logTruncatedAt = now
        try await use { store throws(StoreError) in try store.truncateLog() }
    }

    /// Whether the store is open.
    var isOpen: Bool { checkpoint != nil }

    /// Vacuums the store whenever that is due, until the task is cancelled.
    func runVacuums() async { await vacuum.run(on: self) }

    private func fetchCandidate() async {
        guard needsCandidate, partition.isServing else { return }
        needsCandidate = false
        let claim = partition.claim
        let time = context.clocks.wall()
        guard let end = try? await context.log.watermarks(of: place(in: Topics.state)).high, partition.isServing,
            partition.claim == claim, let checkpoint
        else { return }
        candidate = Checkpoint(offset: end, completeAt: time)
        guard time.duration(since: checkpoint.completeAt) > context.tombstoneRetention / 4 else { return }
        // Only a commit can confirm the candidate.
        partition.positionsAheadSince = partition.positionsAheadSince ?? context.clocks.monotonic()
        requestTick()
    }

    // MARK: Serving

    /// Prepares a partition whose changelog has been read to its end for loading grains.
    func finishRestore() async throws(KafkaError) {
        guard let checkpoint else { return }
        guard partition.state.sequence >= checkpoint.requiredSequence else {
            throw discard(because: "It has commits that the changelog has lost.")
        }
        try await flush()
        let capacity = 2 * partition.state.grainCount
        let filter = try await use { store throws(StoreError) in
            var filter = GrainFilter(capacity: capacity)
            try store.forEachGrain { filter.insert($0) }
            return filter
        }
        partition.state.stored?.filter = filter
        partition.state.stored?.timerCursor = TimerCursor(due: Timestamp(millisecondsSinceEpoch: .min))
    }

    /// The grains that a load has left in the store.
    struct SkippedGrains: Sendable {
        /// The grains whose tenants had reached their limit, or already have a grain in `large`.
        var overTenantLimit: Set<GrainID> = []
        /// The grains that must be loaded with ``PartitionStorage/loadInParts(_:queuingTenant:)``.
        var large: [GrainID] = []
    }

    /// Makes grains resident. They stay resident until the caller next suspends, or until its batch has ended.
    ///
    /// - Parameters:
    ///   - grains: The grains to load.
    ///   - skipsLarge: Whether to skip a tenant's grains that exceed ``GrainLimits/maximumTenantLoadBytes``, and all
    ///     grains of a tenant that must wait for the ``CacheOverflow``.
    ///   - isLimited: Returns whether to stop loading a tenant's grains when they together reach that size.
    /// - Throws: ``KafkaError`` if the store fails or the partition's owner has changed.
    func load(
        _ grains: some Collection<GrainID>, skipsLarge: Bool,
        limiting isLimited: @escaping @Sendable (Tenant) -> Bool = { _ in false }
    ) async throws(KafkaError) -> SkippedGrains {
        let grains = Array(grains)
        let claim = partition.claim
        changeLoadCount(of: grains, by: 1)
        defer { changeLoadCount(of: grains, by: -1) }
        let limit = partition.limits.maximumTenantLoadBytes
        let waitingTenants = skipsLarge ? overflowingTenants : []
        let (stored, skipped) = try await use { store throws(StoreError) in
            var sizes: [Tenant: Int] = [:]
            var stored: [StoredGrain] = []
            var skipped = SkippedGrains()
            for grain in grains {
                let tenant = Tenant(owning: grain.key)
                // Finding out that a grain is large takes a read of the full limit, so one is enough.
                let hasLarge = skipped.large.contains { tenant.owns($0.key) }
                guard !hasLarge, sizes[tenant, default: 0] < limit || !isLimited(tenant) else {
                    skipped.overTenantLimit.insert(grain)
                    continue
                }
                guard !waitingTenants.contains(tenant) else {
                    skipped.large.append(grain)
                    continue
                }
                let found = try store.read(grain, maximumBytes: skipsLarge && tenant != .none ? limit : .max)
                sizes[tenant, default: 0] += found.size
                if found.hasMorePages { skipped.large.append(grain) } else { stored.append(found) }
            }
            return (stored, skipped)
        }
        for (grain, items) in zip(stored.map(\.id), try await decode(stored, for: .none, under: claim)) {
            makeResident(grain, items)
        }
        allowEviction()
        return skipped
    }

    /// Makes a tenant's large grain resident, without occupying the store or the shared threads for long.
    ///
    /// - Parameters:
    ///   - grain: The grain to load.
    ///   - queuingTenant: The tenant whose other large loads on this silo run first, or `.none` to start at once.
    /// - Throws: ``KafkaError`` if the store fails, the partition's owner has changed, or the task is cancelled.
    func loadInParts(_ grain: GrainID, queuingTenant: Tenant) async throws(KafkaError) {
        let claim = partition.claim
        // If another load finishes first, the grain stays resident, so parts from different times are never combined.
        changeLoadCount(of: [grain], by: 1)
        defer { changeLoadCount(of: [grain], by: -1) }
        let loaded: Void? = try await context.largeLoadQueues.runUnlessCancelled(for: queuingTenant) {
            () throws(KafkaError) in
            guard !partition.state.isResident(grain) else { return }
            await context.cacheOverflow.waitForRoom(
                for: queuingTenant, limit: partition.limits.maximumTenantOverflowBytes, clocks: context.clocks)
            try await readParts(of: grain, under: claim)
        }
        guard loaded != nil else { throw .closed("The load was cancelled.") }
        allowEviction()
    }

    private func readParts(of grain: GrainID, under claim: Int64) async throws(KafkaError) {
        let limit = partition.limits.maximumTenantLoadBytes
        var items: [RestoredItem] = []
        var lastPage: PageKey?
        while !partition.state.isResident(grain) {
            let part = try await use { [lastPage] store throws(StoreError) in
                try store.read(grain, after: lastPage, maximumBytes: limit)
            }
            items += try await decode([part], for: Tenant(owning: grain.key), under: claim).joined()
            guard part.hasMorePages else { return makeResident(grain, items) }
            lastPage = part.pages.last?.key
        }
    }

    /// Decodes grains on a tenant's threads, and checks that the partition is still served under the same claim.
    private func decode(_ stored: [StoredGrain], for tenant: Tenant, under claim: Int64) async throws(KafkaError)
        -> [[RestoredItem]]
    {
        var decoded: [[RestoredItem]] = []
        var failure: (any Error)?
        do {
            decoded = try await executor.offload(for: tenant) { [decoder] in
                var decoded: [[RestoredItem]] = []
                for grain in stored { decoded.append(try await decoder.items(of: grain)) }
                return decoded
            }
        } catch {
            failure = error
        }
        guard partition.isServing, partition.claim == claim, !Task.isCancelled else {
            throw partition.inputError ?? .closed("The partition has stopped serving.")
        }
        if let failure { throw discard(because: "A list cannot be decoded: \(failure)") }
        return decoded
    }

    private func makeResident(_ grain: GrainID, _ items: [RestoredItem]) {
        let earlierBytes = partition.state.residentBytes
        partition.state.load(grain, items)
        didUse(grain)
        context.metrics.loadedGrains.increment()
        // One busy grain, however large, must not make all other loads of its tenant wait.
        let maximumExcess = max(partition.limits.maximumTenantOverflowBytes / 2, 1)
        let excess = min(partition.state.residentBytes - max(earlierBytes, budget), maximumExcess)
        let tenant = Tenant(owning: grain.key)
        guard excess > 0, tenant != .none else { return }
        overflowing[grain, default: 0] += excess
        context.cacheOverflow.add(bytes: excess, for: tenant)
    }

    /// The tenants whose loads must wait until some of their grains have been evicted.
    private var overflowingTenants: Set<Tenant> {
        context.cacheOverflow.tenants(over: partition.limits.maximumTenantOverflowBytes)
    }

    private func hasOverflowingGrain(of tenant: Tenant) -> Bool { overflowing.keys.contains { tenant.owns($0.key) } }

    private func releaseOverflow(where isReleased: (GrainID) -> Bool) {
        for (grain, bytes) in overflowing where isReleased(grain) {
            overflowing[grain] = nil
            context.cacheOverflow.remove(
                bytes: bytes, for: Tenant(owning: grain.key), limit: partition.limits.maximumTenantOverflowBytes)
        }
    }

    private func changeLoadCount(of grains: [GrainID], by change: Int) {
        for grain in grains {
            let count = loading[grain, default: 0] + change
            loading[grain] = count == 0 ? nil : count
        }
    }

    /// Records that a grain was used, so that it is evicted after the others.
    func didUse(_ grain: GrainID) {
        guard checkpoint != nil, partition.state.residentBytes > budget / 2 else { return }
        if recent.count > partition.state.grains.count + 1_000 { recent = [] }
        recent.insert(grain)
    }

    /// Evicts grains if the cache is full, and loads those whose reminders are due. Call it before each batch.
    func prepareBatch() async throws(KafkaError) {
        guard checkpoint != nil, partition.isServing, !partition.isDraining, partition.pending.isEmpty else { return }
        let time = partition.state.time(at: now)
        if exchange(&mayEvict, with: false), partition.state.residentBytes > budget {
            let pinned = changedGrains.union(loading.keys).union(partition.backlogs.pinnedGrains)
            let recent = exchange(&recent, with: [])
            let size = budget / 4 * 3
            let reminded = partition.backlogs.remindedGrains
            partition.state.evict(downTo: size, pinned: pinned, recent: recent, reminded: reminded, at: time)
            releaseOverflow { partition.state.grains[$0] == nil }
            // Each write is followed by an eviction, so this tries again even if nothing else changes.
            if !overflowing.isEmpty { scheduleFlush() }
        }
        if partition.state.residentBytes <= budget { releaseOverflow { _ in true } }
        guard partition.state.hasStoredTimers(dueBy: time), let cursor = partition.state.stored?.timerCursor else {
            return
        }
        let (due, next) = try await use { store throws(StoreError) in
            try store.grains(dueBy: time, from: cursor, limit: PartitionStorage.dueGrainLimit)
        }
        let missing = due.map(\.grain).filter { !partition.state.isResident($0) }
        let queued = Set(host.dueLargeGrains.values.joined())
        let wanted = missing.filter { !queued.contains($0) }
        let skipped = wanted.isEmpty ? SkippedGrains() : try await load(wanted, skipsLarge: true) { $0 != .none }
        for grain in skipped.large { host.dueLargeGrains[Tenant(owning: grain.key), default: []].append(grain) }
        if !skipped.large.isEmpty { host.largeGrainDemand.notify() }
        partition.state.stored?.timerCursor = due.first { skipped.overTenantLimit.contains($0.grain) }?.position ?? next
        requestTick()
    }

    /// Returns the partition's first matches for a search, or `nil` if the store cannot be read or the task is
    /// cancelled.
    func search(_ wanted: GrainSearch) async -> [GrainSearch.Place]? {
        let changed = changedGrains
        var found = wanted.places(among: changed, in: partition.state)
        var rest: GrainSearch? = wanted
        while let search = rest {
            let page = try? await use { store throws(StoreError) in try search.page(in: store, except: changed) }
            guard let page, partition.isServing, !Task.isCancelled else { return nil }
            found += page.places
            rest = page.rest
        }
        return found
    }

    /// The grains whose latest changes the store lacks.
    private var changedGrains: Set<GrainID> { Set(unwritten.lazy.compactMap(\.grain)) }

    /// This partition's share of the silo's cache, in bytes.
    private var budget: Int { partition.limits.cacheBytes / max(host.servedPartitionCount, 1) }

    private func allowEviction() {
        mayEvict = true
        if partition.state.residentBytes > budget { host.work.notify() }
    }
}

extension Checkpoint {
    /// Returns the reason why a store with this checkpoint cannot be used, if there is one.
    fileprivate func problem(hasIdentity: Bool, end: Int64, _ now: Timestamp, _ ages: ClosedRange<Duration>) -> String?
    {
        if !hasIdentity { return "Kafka or librdkafka reports no topic id, so the changelog may have been replaced." }
        if offset > end { return "It is ahead of the changelog." }
        return ages.contains(now.duration(since: completeAt))
            ? nil : "Deletions may have been compacted away since it was written."
    }
}
