import OrchestraCore
import Synchronization

/// Limits the memory of each tenant's cached runs on one silo.
///
/// A function keeps a Swift task for each step that it awaits, so the *size* of a run is the number of its pending
/// steps. A step with a large input counts as several. The function can also keep every result and signal that it has
/// received, so these add to the size in the same way. When a tenant's runs exceed its limit, the cache evicts those
/// that have been idle for the longest time. Their workflows replay them when they are needed again.
///
/// An active run cannot be evicted, or it might never get far enough to make progress. If a tenant's *large* active
/// runs alone would exceed the limit, the cache instead refuses the run that wants to grow. It never refuses the only
/// such run, so one of them always continues.
final class RunCache: Sendable {
    /// The size up to which a run is never refused.
    static let smallRun = 8
    /// The size of inputs or results that counts as one more step, in bytes.
    static let bytesPerStep = 16 << 10
    static let fullError = OrchestraError(.memoryExhausted, "The tenant's active workflows need too much memory.")
    /// The maximum decoded size of the results that one run receives, in bytes, unless its tenant's limit is higher.
    private static let maximumResultBytes = 1 << 30

    /// The room of one run. It starts as active, and is returned when it is closed or released.
    final class Reservation: Sendable {
        private let cache: RunCache
        private let tenant: Tenant
        private let limit: Int
        /// Whether the cache has evicted the run. It changes only under the cache's lock.
        fileprivate let isEvicted = Atomic(false)
        /// The decoded size of the results that the run has received.
        private let resultBytes = Atomic(0)

        private var id: ObjectIdentifier { ObjectIdentifier(self) }
        private var sizeOfResults: Int { resultBytes.load(ordering: .relaxed) / RunCache.bytesPerStep }

        fileprivate init(in cache: RunCache, tenant: Tenant, limit: Int) {
            self.cache = cache
            self.tenant = tenant
            self.limit = limit
            cache.withRuns(of: tenant) { $0.setActiveSize(1, of: id) }
        }

        deinit { close() }

        /// Makes room for at least `size` pending steps of an active run.
        ///
        /// - Returns: `false` if the run must stop. The reservation is then closed.
        func grow(to size: Int) -> Bool {
            let evicted = cache.withRuns(of: tenant) { $0.grow(id, to: size + sizeOfResults, limit: limit) }
            for run in evicted ?? [] { run.evict() }
            return evicted != nil
        }

        /// Makes room for results that an active run is about to receive. They count until the run ends.
        ///
        /// - Parameter bytes: The decoded size of the results.
        /// - Throws: ``OrchestraError`` if the run must stop. The code is `memoryExhausted` if it may fit later, and
        ///   `tooLarge` if it never will.
        func addResults(bytes: Int) throws(OrchestraError) {
            let earlierSize = sizeOfResults
            let totalBytes = resultBytes.add(bytes, ordering: .relaxed).newValue
            guard totalBytes <= RunCache.maximumResultBytes || sizeOfResults <= limit else {
                throw OrchestraError(
                    .tooLarge,
                    "The workflow's results and signals would need \(totalBytes) bytes of memory.",
                    nextStep:
                        "Raise quota.tenant.cached.steps, or split the work with continueAsNew or child workflows.")
            }
            let growth = sizeOfResults - earlierSize
            guard growth > 0 else { return }
            guard let evicted = cache.withRuns(of: tenant, { $0.grow(id, by: growth, limit: limit) }) else {
                throw RunCache.fullError
            }
            for run in evicted { run.evict() }
        }

        /// Allows the cache to evict the run.
        ///
        /// - Parameter size: The size of the steps that the run is waiting for.
        func markIdle(_ run: WorkflowRun, size: Int) {
            let total = max(size, 1) + sizeOfResults
            let evicted = cache.withRuns(of: tenant) { $0.markIdle(id, run: run, size: total, limit: limit) }
            for run in evicted { run.evict() }
        }

        /// Protects the run from eviction.
        ///
        /// - Returns: `false` if the cache has already evicted it.
        func markActive() -> Bool {
            cache.withRuns(of: tenant) { $0.markActive(id) }
            return !isEvicted.load(ordering: .relaxed)
        }

        /// Returns the room of a run that has ended or stopped.
        func close() { cache.withRuns(of: tenant) { $0.remove(id) } }
    }

    private struct IdleRun {
        var run: WorkflowRun
        var size: Int
        /// A number that orders the runs by the time at which they became idle.
        var order: Int
    }

    /// The runs of one tenant.
    private struct Runs {
        private var idle: [ObjectIdentifier: IdleRun] = [:]
        private var activeSizes: [ObjectIdentifier: Int] = [:]
        private(set) var totalSize = 0
        /// The total size of the active runs that are not small.
        private var largeActiveSize = 0
        private var nextOrder = 0
        /// The latest run that has become idle although it fills the cache by itself.
        private var oversized: ObjectIdentifier?

        /// Adds or changes an active run, or removes it if the size is `nil`.
        mutating func setActiveSize(_ size: Int?, of id: ObjectIdentifier) {
            let old = exchange(&activeSizes[id], with: size) ?? 0
            let new = size ?? 0
            totalSize += new - old
            if old > RunCache.smallRun { largeActiveSize -= old }
            if new > RunCache.smallRun { largeActiveSize += new }
        }

        /// Returns the runs that the caller must evict, or `nil` if the run is refused.
        mutating func grow(_ id: ObjectIdentifier, to size: Int, limit: Int) -> [WorkflowRun]? {
            guard let old = activeSizes[id] else { return nil }
            setActiveSize(max(old, size), of: id)
            if size > max(old, RunCache.smallRun), largeActiveSize > max(limit, size) {
                setActiveSize(nil, of: id)
                return nil
            }
            return removeIdleRuns(beyond: limit)
        }

        /// Works like ``grow(_:to:limit:)``, but does not refuse a run that has already ended or stopped.
        mutating func grow(_ id: ObjectIdentifier, by growth: Int, limit: Int) -> [WorkflowRun]? {
            guard let old = activeSizes[id] else { return [] }
            return grow(id, to: old + growth, limit: limit)
        }

        /// An eviction frees an eighth more than necessary, so that sorting is rare.
        private static func sizeAfterEviction(limit: Int) -> Int { limit / 8 * 7 }

        private mutating func removeIdleRuns(beyond limit: Int) -> [WorkflowRun] {
            // Small runs do not evict the oversized one, or it would replay its long history for every step.
            let spared = largeActiveSize <= limit / 2 ? oversized : nil
            let sparedSize = spared.flatMap { idle[$0]?.size } ?? 0
            guard totalSize - sparedSize > limit else { return [] }
            var evicted: [WorkflowRun] = []
            for (id, entry) in idle.sorted(by: { $0.value.order < $1.value.order })
            where id != spared && totalSize - sparedSize > Runs.sizeAfterEviction(limit: limit) {
                remove(id)
                entry.run.reservation?.isEvicted.store(true, ordering: .relaxed)
                evicted.append(entry.run)
            }
            return evicted
        }

        /// Returns the other runs that the caller must evict.
        mutating func markIdle(_ id: ObjectIdentifier, run: WorkflowRun, size: Int, limit: Int) -> [WorkflowRun] {
            guard activeSizes[id] != nil else { return [] }
            setActiveSize(size, of: id)
            let evicted = removeIdleRuns(beyond: limit)
            setActiveSize(nil, of: id)
            idle[id] = IdleRun(run: run, size: size, order: nextOrder)
            nextOrder += 1
            if size > Runs.sizeAfterEviction(limit: limit) { oversized = id }
            totalSize += size
            return evicted
        }

        mutating func markActive(_ id: ObjectIdentifier) {
            guard let size = idle[id]?.size else { return }
            remove(id)
            setActiveSize(size, of: id)
        }

        mutating func remove(_ id: ObjectIdentifier) {
            if oversized == id { oversized = nil }
            setActiveSize(nil, of: id)
            totalSize -= idle.removeValue(forKey: id)?.size ?? 0
        }
    }

    private let tenants = Mutex<[Tenant: Runs]>([:])

    /// Makes room for a new run that is expected to await `size` steps, or returns `nil` if the run is refused.
    func reserve(_ size: Int, for tenant: Tenant, limit: Int) -> Reservation? {
        let reservation = Reservation(in: self, tenant: tenant, limit: limit)
        return reservation.grow(to: size) ? reservation : nil
    }

    /// Calls `body` under the lock. It must not release the last reference to a run, whose reservation would take the
    /// lock again.
    private func withRuns<Result: Sendable>(of tenant: Tenant, _ body: (inout Runs) -> Result) -> Result {
        tenants.withLock { tenants in
            var runs = tenants.removeValue(forKey: tenant) ?? Runs()
            let result = body(&runs)
            if runs.totalSize > 0 { tenants[tenant] = runs }
            return result
        }
    }
}
