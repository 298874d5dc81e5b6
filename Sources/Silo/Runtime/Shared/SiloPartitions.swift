import Logging
import Metrics
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraPlacement

/// Runs this silo's partitions and locates the others.
///
/// It computes each partition's assigned owner from the cluster view and the heartbeats (see ``Placement``), and runs a
/// ``PartitionRuntime`` for each partition that this silo must own or follow. The assignment decides only which silo
/// *tries* to own a partition. ``PartitionClaims`` ensures that only one silo commits. A partition that is assigned to
/// another silo is therefore served here until that silo requests it.
actor SiloPartitions: SiloActor {
    /// This silo's role for a partition.
    private enum Role {
        case owner, standby, none
    }

    private struct Entry {
        var runtime: PartitionRuntime
        /// The callers that wait for the runtime to end.
        var waiting: [OneShot<Void>] = []

        var state: PartitionLifecycle.State { runtime.assumeIsolated { $0.lifecycleState } }
        var isAssigned: Bool { runtime.assumeIsolated { $0.partition.isAssigned } }
    }

    /// The destination of a call for a partition.
    enum Destination {
        case here(PartitionRuntime)
        case silo(String)
        /// No silo can handle the call at the moment.
        case nowhere(OrchestraError)
    }

    let executor: any SerialExecutor
    private let silo: String
    private let generation: Int64
    private let partitionCount: Int32
    private let standbys: Int
    private let slack: Double
    private let liveness: @Sendable () -> SiloLiveness
    private let canCommit: @Sendable () -> Bool
    private let hasOutlasted: @Sendable (Int64?) async -> Bool
    private let make: @Sendable (Int32) -> PartitionRuntime
    private let clocks: Clocks
    private let logger: Logger
    private let metrics = SiloMetrics()
    private let starts: AsyncStream<PartitionRuntime>
    private let start: AsyncStream<PartitionRuntime>.Continuation

    private var view: SiloView?
    /// The silos of the last placement.
    private var candidates: [PlacementCandidate] = []
    private var placement = Placement.empty
    /// One entry for each partition. It is `nil` if the partition does not run on this silo.
    private var entries: [Entry?]
    /// Whether the silo is handing off all its partitions.
    private var isLeaving = false
    /// Whether the remaining partitions are being drained, even if no other silo takes them over.
    private var isClosing = false
    /// The damage to Kafka or the schema registry that keeps all partitions from running.
    private var suspension: OrchestraError?

    /// Creates the partition manager.
    ///
    /// - Parameters:
    ///   - liveness: Returns the liveness of all silos, according to their heartbeats.
    ///   - canCommit: Returns whether the silo's producer is initialized.
    ///   - hasOutlasted: Returns whether another generation of this silo can no longer commit or answer in its old
    ///     epoch. That holds once Kafka accepts a new write from this process and the other generation's lease has
    ///     expired.
    ///   - make: Creates the runtime of a partition.
    init(
        _ configuration: SiloConfiguration, logger: Logger, liveness: @escaping @Sendable () -> SiloLiveness,
        canCommit: @escaping @Sendable () -> Bool, hasOutlasted: @escaping @Sendable (Int64?) async -> Bool,
        make: @escaping @Sendable (Int32) -> PartitionRuntime
    ) {
        executor = configuration.executor
        entries = Array(repeating: nil, count: Int(configuration.partitionCount))
        silo = configuration.nodeID
        generation = configuration.generation
        partitionCount = configuration.partitionCount
        standbys = configuration.standbys
        slack = configuration.placementSlack
        self.liveness = liveness
        self.canCommit = canCommit
        self.hasOutlasted = hasOutlasted
        self.make = make
        clocks = configuration.clocks
        self.logger = logger
        let channel = AsyncStream<PartitionRuntime>.makeStream()
        starts = channel.stream
        start = channel.continuation
    }

    /// The runtimes, sorted by partition number.
    var runtimes: [PartitionRuntime] { entries.compactMap { $0?.runtime } }

    /// Whether no partition is running. A stopped partition does not count, because it only reports its error.
    private var isEmpty: Bool { entries.allSatisfy { $0 == nil || $0?.state == .stopped } }

    /// Accesses a partition's entry. Reading tolerates any number, because numbers can come from other silos.
    private subscript(partition: Int32) -> Entry? {
        get { entries.indices.contains(Int(partition)) ? entries[Int(partition)] : nil }
        set { entries[Int(partition)] = newValue }
    }

    private func isCandidate(_ silo: String) -> Bool { candidates.contains { $0.id == silo } }

    // MARK: Starting and stopping

    /// Runs partitions as they are assigned, until ``leave(timeout:)`` has returned and all have been released.
    func run() async {
        await withDiscardingTaskGroup { group in
            for await runtime in starts {
                group.addTask {
                    await runtime.run()
                    await self.ended(runtime)
                }
            }
        }
    }

    /// Hands off all partitions to the silos that request them, and accepts no new ones.
    ///
    /// - Returns: `false` if partitions remain after `limit`, or if no other silo can take them over.
    func drain(timeout limit: Duration) async -> Bool {
        isLeaving = true
        reconcile()
        let end = clocks.monotonic() + limit
        while clocks.monotonic() < end, !Task.isCancelled {
            if isEmpty || placement.silos.isEmpty { return isEmpty }
            // Other tasks perform the handoff. This loop only waits for it.
            try? await clocks.sleep(.milliseconds(5))
        }
        return false
    }

    /// Cancels a drain if no other silo accepts partitions, which can happen when all silos are drained concurrently.
    ///
    /// - Returns: Whether the drain was cancelled.
    func cancelDrainIfAlone() -> Bool {
        guard placement.silos.isEmpty, !isClosing else { return false }
        isLeaving = false
        reconcile()
        return true
    }

    /// Hands off all partitions, and releases those that remain after the timeout or that no silo can take over.
    func leave(timeout limit: Duration) async {
        _ = await drain(timeout: limit)
        close()
    }

    /// Releases all partitions without waiting for a handoff.
    func close() {
        isLeaving = true
        isClosing = true
        for runtime in runtimes { runtime.assumeIsolated { $0.drain() } }
        finishIfEmpty()
    }

    /// Ends the ownership of all partitions, because the producer's epoch has ended.
    func endEpoch(_ error: KafkaError) {
        for runtime in runtimes { runtime.assumeIsolated { $0.endEpoch(error) } }
    }

    /// Stops serving and following all partitions until ``resume()``, and discards their state in memory.
    func suspend(_ reason: OrchestraError) {
        suspension = OrchestraError(.unavailable, reason.message, nextStep: reason.nextStep)
        endEpoch(KafkaError(kind: .retriable, name: "_STATE", message: reason.message, isAlreadyLogged: true))
        for runtime in runtimes { runtime.assumeIsolated { $0.drain() } }
    }

    /// Ends a suspension. Partitions that have stopped start again too, because the damage may have stopped them.
    func resume() {
        guard suspension.take() != nil else { return }
        for partition in 0..<partitionCount where self[partition]?.state == .stopped { self[partition] = nil }
        reconcile()
    }

    private func finishIfEmpty() {
        if isClosing && isEmpty { start.finish() }
    }

    private func ended(_ runtime: PartitionRuntime) {
        if let entry = self[runtime.number], entry.runtime === runtime {
            // A stopped partition keeps its entry, so that its error is reported and it is not restarted.
            self[runtime.number] = entry.state == .stopped && !isClosing ? Entry(runtime: runtime) : nil
            for wait in entry.waiting { wait.resolve(()) }
        }
        reconcile()
        finishIfEmpty()
    }

    // MARK: Views

    /// Applies a new view of the cluster. A view that is older than the current one is ignored.
    func follow(_ view: SiloView) {
        if view.version >= self.view?.version ?? 0 { self.view = view }
        reconcile()
    }

    /// Processes everything that is due in all partitions.
    ///
    /// - Returns: The latest time for the next tick, or `nil` if none is needed.
    func tick(at instant: ContinuousClock.Instant) -> ContinuousClock.Instant? {
        let runtimes = runtimes
        var usage = SiloUsage()
        for runtime in runtimes { usage = runtime.assumeIsolated { [usage] in $0.adding(to: usage) } }
        metrics.stateBytes.record(usage.stateBytes)
        metrics.cacheBytes.record(usage.residentBytes)
        return runtimes.reduce(nil) { next, runtime in
            .earliest(next, runtime.assumeIsolated { [usage] in $0.tick(at: instant, usage) })
        }
    }

    /// The other silos in the view.
    var otherSilos: [String] { view?.silos.map(\.id).filter { $0 != silo } ?? [] }

    /// Starts and stops partitions to match the view and the heartbeats. Call it whenever either may have changed.
    func reconcile() {
        guard let view, !isClosing else { return }
        let before = placement
        place(view, liveness())
        for partition in 0..<partitionCount { reconcile(partition) }
        guard placement != before else { return }
        logger.info(
            "Placement changed",
            metadata: [
                "silos": "\(placement.silos.joined(separator: " "))",
                "partitions": "\(placement.partitions(ownedBy: silo).map(String.init).joined(separator: " "))",
            ])
    }

    private func place(_ view: SiloView, _ liveness: SiloLiveness) {
        let candidates = view.silos.filter { candidate in
            candidate.weight > 0 && !(isLeaving && candidate.id == silo)
                && liveness.isPresent(candidate.id, wasPresent: isCandidate(candidate.id))
        }.map { PlacementCandidate(id: $0.id, weight: $0.weight) }
        guard candidates != self.candidates else { return }
        self.candidates = candidates
        placement = Placement(partitionCount: partitionCount, candidates: candidates, slack: slack)
    }

    private func reconcile(_ partition: Int32) {
        let role = role(in: partition)
        guard let entry = self[partition] else {
            guard role != .none else { return }
            let runtime = make(partition)
            self[partition] = Entry(runtime: runtime)
            if role == .owner { runtime.assumeIsolated { $0.assign() } }
            start.yield(runtime)
            return
        }
        entry.runtime.assumeIsolated { runtime in
            switch (role, runtime.lifecycleState) {
            case (.owner, _): if !runtime.partition.isAssigned { runtime.assign() }
            case (_, .serving), (_, .draining), (_, .stopped), (_, .released): break
            case (.standby, .unowned), (.standby, .following), (.standby, .clearing), (.standby, .backingOff):
                if runtime.partition.isAssigned { runtime.withdraw() }
            default: runtime.drain()
            }
        }
    }

    private func role(in partition: Int32) -> Role {
        guard suspension == nil else { return .none }
        if placement.owner(of: partition) == silo { return .owner }
        guard !isLeaving, standbys > 0 else { return .none }
        return placement.standbys(of: partition, count: standbys).contains(silo) ? .standby : .none
    }

    // MARK: Handoff

    /// Returns the status of another silo.
    func peerStatus(of other: String) -> SiloOwnerFencing.PeerStatus {
        let liveness = liveness()
        guard let member = view?.silo(other) else { return .gone }
        let wasPresent = isCandidate(other) || member.weight == 0
        return liveness.isPresent(other, wasPresent: wasPresent) ? .present : .withoutKafka
    }

    /// Handles another silo's request to take over a partition.
    ///
    /// - Returns: Whether this silo will commit nothing more to the partition. It is `false` if the request was meant
    ///   for another silo.
    func release(_ request: ReleaseRequest) async -> Bool {
        guard request.owner == silo else { return false }
        if let held = self[request.partition], held.state.isHolding {
            guard placement.owner(of: request.partition) == request.requester else { return false }
            let wait = OneShot<Void>()
            self[request.partition]?.waiting.append(wait)
            await held.runtime.drain()
            await wait.value(ifCancelled: ())
            if held.state.isHolding { return false }
        }
        // Each commit under an ended claim either has a known outcome or has ended the producer's epoch. In the second
        // case, only a new epoch guarantees that the commit is no longer in flight.
        guard canCommit() else { return false }
        if request.generation == generation { return true }
        // The claim belongs to a predecessor or a successor, which may have fenced this process without its knowledge.
        return await hasOutlasted(request.generation)
    }

    // MARK: Calls

    /// Returns a partition's runtime, or `nil` if the partition does not run on this silo.
    func runtime(of partition: Int32) -> PartitionRuntime? { self[partition]?.runtime }

    func destination(of partition: Int32) -> Destination {
        if let suspension { return .nowhere(suspension) }
        let owner = placement.owner(of: partition)
        if let entry = self[partition] {
            switch entry.state {
            case .joining, .claiming, .restoring, .serving, .stopped: return .here(entry.runtime)
            case .unowned, .following, .clearing, .backingOff:
                guard entry.isAssigned else { break }
                // The current owner serves until it has released the partition.
                if let holder = entry.runtime.assumeIsolated({ $0.previousOwner }), view?.silo(holder) != nil {
                    return .silo(holder)
                }
                return .here(entry.runtime)
            case .draining, .released: break
            }
        }
        if let owner, owner != silo { return .silo(owner) }
        return .nowhere(.moved(partition))
    }

    // MARK: Status

    /// Whether the silo is part of the placement and serves every partition that is assigned to it.
    var isReady: Bool {
        suspension == nil && (isCandidate(silo) || isLeaving)
            && placement.partitions(ownedBy: silo).allSatisfy {
                self[$0]?.state == .serving
            }
    }

    /// A description of the damage or the stopped partition that keeps the silo from being ready.
    var unavailableReason: String? {
        suspension?.wholeMessage ?? reports.first { $0.isAssigned && $0.failure != nil }?.failure
    }

    var reports: [PartitionReport] { runtimes.map { $0.assumeIsolated { $0.report } } }
}
