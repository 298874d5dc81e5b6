import OrchestraCore
import OrchestraGrains
import Synchronization

/// Runs the jobs of each tenant on a ``TurnExecutor`` of its own, so that a batch can stop waiting for a slow tenant.
///
/// A tenant also counts as slow until the ``CommitWindow`` admits the output of its finished jobs.
final class TenantTurns: Sendable {
    /// The jobs of a batch at the time when it stops waiting.
    struct Results: Sendable {
        var finishedJobs: [GrainJob] = []
        /// The tenants whose jobs continue in the background.
        var slowTenants: [Tenant] = []
    }

    /// The batch that is waiting for its jobs.
    private struct Wait {
        /// The tenants, in the order of their first jobs.
        var tenants: [Tenant]
        /// The time from which the batch waits only for the jobs without a tenant. If it is `nil`, it waits for all.
        var deadline: ContinuousClock.Instant?
        var resume: @Sendable (Results) -> Void
    }

    private struct State {
        /// The executors of the last batch, and those that still have jobs or abandoned turns.
        var executors: [Tenant: TurnExecutor] = [:]
        /// The results that have not been collected.
        var finished: [Tenant: [GrainJob]] = [:]
        /// The tenants whose jobs a batch has left behind, until their results are collected.
        var background: [Tenant] = []
        var wait: Wait?
        /// Distinguishes the results of discarded jobs.
        var generation = 0

        /// Keeps the table from growing with the number of tenants.
        mutating func removeIdleExecutors() {
            guard executors.count > 1 else { return }
            executors = executors.filter { !$0.value.isIdle }
        }

        /// Ends the wait, and returns the action that resumes the batch outside the lock.
        mutating func endWait(_ wait: Wait, isAdmitted: (Tenant) -> Bool) -> () -> Void {
            var results = Results()
            for tenant in wait.tenants {
                if isAdmitted(tenant), let jobs = finished.removeValue(forKey: tenant) {
                    // Appending would copy the jobs, and most batches have only one tenant.
                    if results.finishedJobs.isEmpty {
                        results.finishedJobs = jobs
                    } else {
                        results.finishedJobs += jobs
                    }
                } else {
                    results.slowTenants.append(tenant)
                }
            }
            background += results.slowTenants
            self.wait = nil
            return { wait.resume(results) }
        }
    }

    private let state = Mutex(State())
    private let clocks: Clocks
    private let limits: GrainLimits
    private let partition: Int32
    private let window: CommitWindow
    private let taskExecutor: (any TaskExecutor)?

    init(context: PartitionContext) {
        clocks = context.clocks
        limits = context.origin.limits
        partition = context.origin.partition
        window = context.commitWindow
        taskExecutor = context.taskExecutor
    }

    /// The number of abandoned turns whose tasks are still running.
    var abandonedCount: Int { executors.reduce(0) { $0 + $1.abandonedCount } }

    /// Whether jobs are running in the background, or wait to be collected.
    var hasBackgroundJobs: Bool { state.withLock { !$0.background.isEmpty } }

    private var executors: [TurnExecutor] {
        state.withLock { $0.executors.sorted { $0.key.name < $1.key.name }.map(\.value) }
    }

    /// Runs the jobs of a batch. Calls must not overlap, and the jobs must not belong to a tenant that has jobs in the
    /// background.
    ///
    /// - Parameters:
    ///   - jobs: The jobs.
    ///   - timeout: The time after which the jobs of a tenant are left behind, or `nil` to wait for all jobs.
    ///   - conclude: Computes the result. If no tenant was slow, it runs on the thread that has finished the last job.
    func run<Outcome: Sendable>(
        _ jobs: consuming [GrainJob], timeout: Duration?, conclude: @escaping @Sendable (Results) -> Outcome
    ) async -> Outcome {
        guard !jobs.isEmpty else { return conclude(Results()) }
        var groups = TenantTurns.grouped(jobs)
        let deadline = timeout.map { clocks.monotonic() + $0 }
        return await withCheckedContinuation { continuation in
            state.withLock { state in
                state.wait = Wait(tenants: groups.map(\.tenant), deadline: deadline) {
                    continuation.resume(returning: conclude($0))
                }
                state.removeIdleExecutors()
                while !groups.isEmpty {
                    let (tenant, jobs) = groups.removeFirst()
                    let executor = state.executors[tenant] ?? makeExecutor(for: tenant)
                    state.executors[tenant] = executor
                    executor.start(jobs) { [generation = state.generation] jobs in
                        self.finish(jobs, of: tenant, generation: generation)
                    }
                }
            }
        }
    }

    private func makeExecutor(for tenant: Tenant) -> TurnExecutor {
        TurnExecutor(
            for: tenant, turnTime: limits.turnTime, concurrency: limits.maximumConcurrentTurns, clocks: clocks,
            executor: taskExecutor)
    }

    private static func grouped(_ jobs: consuming [GrainJob]) -> [(tenant: Tenant, jobs: [GrainJob])] {
        let first = Tenant(owning: jobs[0].grain.key)
        // Most batches have one tenant, and copying their jobs would be a noticeable cost.
        if jobs.indices.allSatisfy({ Tenant(owning: jobs[$0].grain.key) == first }) { return [(first, jobs)] }
        var groups: [(tenant: Tenant, jobs: [GrainJob])] = []
        var places: [Tenant: Int] = [:]
        for job in jobs {
            let tenant = Tenant(owning: job.grain.key)
            if let place = places[tenant] {
                groups[place].jobs.append(job)
            } else {
                places[tenant] = groups.count
                groups.append((tenant, [job]))
            }
        }
        return groups
    }

    private func finish(_ jobs: [GrainJob], of tenant: Tenant, generation: Int) {
        let resume = state.withLock { state -> (() -> Void)? in
            guard state.generation == generation else { return nil }
            state.finished[tenant] = jobs
            if let budget = jobs[0].outputBudget, !budget.isExceeded {
                window.join(tenant, partition: partition, bytes: budget.spentBytes)
            }
            guard let wait = state.wait, wait.tenants.allSatisfy({ state.finished[$0] != nil }) else { return nil }
            return state.endWait(wait, isAdmitted: isAdmitted)
        }
        resume?()
    }

    private func isAdmitted(_ tenant: Tenant) -> Bool {
        tenant == .none || window.admits(tenant, partition: partition)
    }

    // MARK: Ticks

    /// Abandons the turns that have exceeded their time limit, and returns their grains.
    func abandonOverdueTurns(at instant: ContinuousClock.Instant) -> [GrainID] {
        executors.flatMap { $0.abandonOverdueTurns(at: instant) }
    }

    /// Lets the waiting batch continue without its slow tenants, if its timeout has passed.
    func leaveSlowTenantsBehind(at instant: ContinuousClock.Instant) {
        let resume = state.withLock { state -> (() -> Void)? in
            guard let wait = state.wait, let deadline = wait.deadline, deadline <= instant,
                !wait.tenants.contains(.none) || state.finished[.none] != nil
            else { return nil }
            return state.endWait(wait, isAdmitted: isAdmitted)
        }
        resume?()
    }

    /// Removes and returns the finished jobs of a tenant that a batch has left behind, once they may be committed.
    func takeFinishedJobs(of tenant: Tenant) -> [GrainJob]? {
        state.withLock { state in
            guard state.background.contains(tenant), isAdmitted(tenant),
                let jobs = state.finished.removeValue(forKey: tenant)
            else { return nil }
            state.background.removeAll { $0 == tenant }
            return jobs
        }
    }

    /// Stops the jobs in the background and discards their results. No batch may be waiting.
    func discardBackgroundJobs() {
        state.withLock { state in
            for tenant in exchange(&state.background, with: []) { state.executors[tenant]?.cancel() }
            state.finished = [:]
            window.leave(partition: partition) { _ in false }
            state.generation += 1
        }
    }
}
