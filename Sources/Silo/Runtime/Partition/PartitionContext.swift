import Foundation
import Logging
package import OrchestraCore
import OrchestraGrains

/// The dependencies and settings that all partitions of a silo share.
struct PartitionContext: Sendable {
    var catalog: GrainCatalog
    var origin: BatchOrigin
    var log: any SiloLog
    /// Creates the sink through which a partition commits. The sink has no effect until it is initialized.
    var makeSink: @Sendable () -> any TransactionSink
    var generation: Int64
    /// The silo's transactional id, which is recorded in its claims.
    var transactionalID: String
    /// Revokes partitions from their previous owners.
    var fencing: any OwnerFencing
    /// Handles the calls that turns make to other grains.
    var calls: any GrainCallHandler
    /// The lease that every reply from memory requires.
    var lease: ServingLease
    var metrics: SiloMetrics
    var clocks: Clocks
    /// Schedules ticks for new deadlines and reminders.
    var time: TimeKeeper
    /// The time for which the changelogs keep tombstones.
    var tombstoneRetention: Duration
    /// Whether a partition skips input records that were deleted before it read them.
    var acceptsInputGaps = false
    /// Checks a partition's topics before it is served, and returns the manifest with the losses that were accepted.
    var verify: @Sendable (Int32) async throws -> ClusterManifest = { _ in ClusterManifest() }
    /// Limits the number of partitions that restore concurrently.
    var restoreGate: AsyncSemaphore
    /// Admits only one input at a time that is suspected of crashing the process.
    var suspectGate: AsyncSemaphore
    /// Admits one vacuum of a local store at a time, because each needs free space on the disk.
    var vacuumGate: AsyncSemaphore
    /// Limits the number of each tenant's queries that are evaluated at a time.
    let queryQueues = TenantQueues(concurrency: 2 * ProcessInfo.processInfo.activeProcessorCount)
    /// Limits the large grains that each tenant loads at a time, in all partitions of the silo.
    let largeLoadQueues = TenantQueues(concurrency: 1)
    /// Limits the amount by which each tenant's loads exceed the silo's cache.
    let cacheOverflow = CacheOverflow()
    /// Limits the output that each tenant commits at a time, in all partitions of the silo.
    let commitWindow = CommitWindow()
    /// The blob store that in-memory grains reach through their client.
    var blobStore: (any BlobStore)?
    /// The silo's local stores, or `nil` if all state stays in memory.
    var stores: LocalStores?
    /// Limits the rate of restores. If it is `nil`, there is no limit.
    var restoreThrottle: RestoreThrottle?
    /// The executor for turns. If it is `nil`, Swift chooses the executor.
    var taskExecutor: (any TaskExecutor)?
    var logger: Logger
    /// Returns a tenant's storage on all partitions of the silo. It must be called on the silo's executor. Without it,
    /// each partition counts only its own storage.
    var tenantUsage: (@Sendable (Tenant) -> StoredSize)?
}

/// A silo's sources of time and its way of sleeping. Tests and simulations replace them.
package struct Clocks: Sendable {
    package var wall: @Sendable () -> Timestamp
    package var monotonic: @Sendable () -> ContinuousClock.Instant
    /// Sleeps for a duration. It throws `CancellationError` immediately when the task is cancelled.
    package var sleep: @Sendable (Duration) async throws -> Void

    package init(
        wall: @escaping @Sendable () -> Timestamp, monotonic: @escaping @Sendable () -> ContinuousClock.Instant,
        sleep: @escaping @Sendable (Duration) async throws -> Void = { try await Task.sleep(for: $0) }
    ) {
        self.wall = wall
        self.monotonic = monotonic
        self.sleep = sleep
    }

    /// The system's clocks.
    package static let system = Clocks(wall: { Timestamp.now }, monotonic: { ContinuousClock.now })
}

/// As a `Clock`, the value represents its monotonic time.
extension Clocks: Clock {
    package var now: ContinuousClock.Instant { monotonic() }
    package var minimumResolution: Duration { .nanoseconds(1) }

    package func sleep(until deadline: ContinuousClock.Instant, tolerance: Duration?) async throws {
        try await sleep(deadline - monotonic())
    }
}
