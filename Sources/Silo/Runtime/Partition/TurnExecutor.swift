import DequeModule
import OrchestraCore
import OrchestraGrains
import Synchronization

/// Runs the jobs that one tenant has in a batch, on that tenant's threads.
///
/// Synchronous handlers run one after another in a single task. The others run concurrently in a bounded number of
/// tasks. No handler runs on the silo's executor, because a handler may block. That is why this class needs a lock.
///
/// A turn that takes too long is abandoned. Its job continues in another task from the state before that turn, and the
/// turn's eventual result is ignored. An abandoned task may never end and cannot be awaited, so the tasks are
/// unstructured. The executor owns them, cancels those that it abandons, and removes them when they end.
///
/// Only time in which this process is running counts toward a turn's time limit. Otherwise every turn would time out on
/// a stalled or starved machine, and valid inputs would fail.
final class TurnExecutor: Sendable {
    /// The most time that counts between two checks. Checks run every 20 ms, so a longer gap means that the turns were
    /// stalled too.
    private static let longestStep = Duration.milliseconds(50)

    /// The execution state of one job.
    private struct Slot {
        /// The time at which the current turn started.
        var turnStart: ContinuousClock.Instant?
        /// Identifies the task that runs the job, to distinguish it from abandoned tasks.
        var runner = 0
        var isDone = false
        var runsInQueue = true
        /// The concurrency at the time when the job got a task of its own.
        var concurrency: Int?
    }

    private struct State {
        var jobs: [GrainJob] = []
        /// One slot for each job.
        var slots: [Slot] = []
        /// Jobs that have not started.
        var queue: Deque<Int> = []
        /// Jobs that need a task of their own.
        var own: Deque<Int> = []
        var ownRunning = 0
        /// The number of jobs that may run in their own tasks. It drops for the rest of a batch that overloads the silo.
        var concurrency = 0
        var queueRunner = 0
        var remaining = 0
        var lastRunner = 0
        var waiter: (@Sendable ([GrainJob]) -> Void)?
        /// The time of the last check for overdue turns.
        var checkedAt: ContinuousClock.Instant?
        var tasks: [Int: Task<Void, Never>] = [:]
        var abandoned = 0
        /// The executor of the current batch.
        var executor: (any TaskExecutor)?

        func isCurrent(_ runner: Int, _ index: Int) -> Bool {
            slots.indices.contains(index) && slots[index].runner == runner && !slots[index].isDone
        }
    }

    private let state = Mutex(State())
    private let tenant: Tenant
    private let turnTime: Duration
    private let concurrency: Int
    private let clocks: Clocks
    private let executor: (any TaskExecutor)?

    /// Creates an executor that runs turns on `executor`. If that is `nil`, it chooses their threads itself.
    init(for tenant: Tenant, turnTime: Duration, concurrency: Int, clocks: Clocks, executor: (any TaskExecutor)? = nil)
    {
        self.tenant = tenant
        self.turnTime = turnTime
        self.concurrency = concurrency
        self.clocks = clocks
        self.executor = executor
    }

    /// The number of abandoned turns whose tasks are still running.
    var abandonedCount: Int { state.withLock { $0.abandoned } }

    /// Whether the executor has neither jobs nor abandoned turns.
    var isIdle: Bool { state.withLock { $0.waiter == nil && $0.abandoned == 0 } }

    /// Starts at least one job. The previous jobs must have finished or been cancelled.
    ///
    /// `completion` receives the finished jobs, on the thread that has finished the last one.
    func start(_ jobs: consuming [GrainJob], completion: @escaping @Sendable ([GrainJob]) -> Void) {
        // The array is moved instead of shared, because the first mutation would otherwise copy all jobs.
        var jobs = jobs
        let executor = executor ?? TenantExecutor.ifNeeded(for: tenant) ?? TurnExecutor.preferredExecutor(for: jobs)
        state.withLock { state in
            precondition(state.waiter == nil, "Two batches of one tenant and partition must not run concurrently.")
            state.jobs = jobs
            jobs = []
            state.executor = executor
            state.slots = Array(repeating: Slot(), count: state.jobs.count)
            state.queue = Deque(state.jobs.indices)
            state.own = []
            state.ownRunning = 0
            state.concurrency = concurrency
            state.remaining = state.jobs.count
            state.waiter = completion
            guard state.jobs.count == 1, state.jobs[0].inputs.count == 1 else { return startQueue(&state) }
            // A single turn needs only one task, whether or not it suspends.
            state.queue = []
            state.own = [0]
            state.slots[0].runsInQueue = false
            startOwn(&state)
        }
    }

    /// Abandons all jobs. Their completion is not called.
    func cancel() {
        state.withLock { state in
            for task in state.tasks.values where !task.isCancelled {
                task.cancel()
                state.abandoned += 1
            }
            state.waiter = nil
            state.jobs = []
            state.slots = []
            state.queue = []
            state.own = []
        }
    }

    /// The largest batch that runs on its grain type's own executor, which saves two thread switches per turn. A larger
    /// batch gains more from using all cores.
    private static let maximumOnPreferredExecutor = 64

    private static func preferredExecutor(for jobs: [GrainJob]) -> (any TaskExecutor)? {
        guard jobs.count <= maximumOnPreferredExecutor,
            let executor = jobs[0].kind.environment.options.preferredExecutor,
            jobs.indices.allSatisfy({ jobs[$0].grain.type == jobs[0].grain.type })
        else { return nil }
        return executor
    }

    /// Abandons the turns that have exceeded their time limit. It is called on every tick while turns are running.
    ///
    /// - Returns: The grains whose turns were abandoned.
    func abandonOverdueTurns(at instant: ContinuousClock.Instant) -> [GrainID] {
        var abandoned: [GrainID] = []
        let finished = state.withLock { state -> Finished? in
            guard state.waiter != nil else { return nil }
            defer { state.checkedAt = instant }
            for index in state.slots.indices {
                guard !state.slots[index].isDone, var start = state.slots[index].turnStart else { continue }
                let step = instant - max(start, state.checkedAt ?? start)
                start += max(step - TurnExecutor.longestStep, .zero)
                state.slots[index].turnStart = start
                guard start.advanced(by: turnTime) <= instant else { continue }
                abandoned.append(state.jobs[index].grain)
                abandon(index, &state)
            }
            return finishIfDone(&state)
        }
        finished?.resume()
        return abandoned
    }

    // MARK: Under the lock

    private struct Finished {
        var waiter: @Sendable ([GrainJob]) -> Void
        var jobs: [GrainJob]

        func resume() { waiter(jobs) }
    }

    private func abandon(_ index: Int, _ state: inout State) {
        let runner = state.slots[index].runner
        state.tasks[runner]?.cancel()
        state.abandoned += 1
        state.slots[index].runner = 0
        state.slots[index].turnStart = nil
        state.jobs[index].abandonTurn()
        // Such a turn has waited for a thread behind the others. At the same concurrency, its retries would fail too.
        // The turns that have started together time out together, and lower the concurrency only once.
        if state.jobs[index].kind.environment.options.boundsItsWork, state.slots[index].concurrency == state.concurrency
        {
            state.concurrency = max(state.concurrency / 4, 1)
        }
        if state.slots[index].runsInQueue {
            startQueue(&state)
        } else {
            state.ownRunning -= 1
        }
        state.slots[index].runsInQueue = false
        if state.jobs[index].isFinished {
            state.slots[index].isDone = true
            state.remaining -= 1
        } else {
            state.own.append(index)
        }
        startOwn(&state)
    }

    private func startQueue(_ state: inout State) {
        state.lastRunner += 1
        let runner = state.lastRunner
        state.queueRunner = runner
        state.tasks[runner] = Task(executorPreference: state.executor) { await self.workQueue(runner) }
    }

    private func startOwn(_ state: inout State) {
        while state.ownRunning < state.concurrency, let index = state.own.popFirst() {
            state.lastRunner += 1
            let runner = state.lastRunner
            state.ownRunning += 1
            state.slots[index].concurrency = state.concurrency
            state.slots[index].runner = runner
            let job = state.jobs[index]
            state.tasks[runner] = Task(executorPreference: state.executor) {
                await self.work(on: index, job, runner)
            }
        }
    }

    private func finishIfDone(_ state: inout State) -> Finished? {
        guard state.remaining == 0, let waiter = state.waiter else { return nil }
        state.waiter = nil
        defer {
            state.jobs = []
            state.slots = []
        }
        return Finished(waiter: waiter, jobs: state.jobs)
    }

    // MARK: Runners

    private func workQueue(_ runner: Int) async {
        while let (index, start) = nextInQueue(runner) {
            var job = start
            let isFinished = job.runImmediately { self.keep($0, at: index, runner) }
            settle(index, job: &job, runner: runner, isFinished: isFinished)
        }
        end(runner)
    }

    private func work(on index: Int, _ start: GrainJob, _ runner: Int) async {
        var job = start
        await job.run(beforeTurn: { self.keep($0, at: index, runner) }) { pause in
            // The sleep is cancelled if the turn is abandoned. The rest of this task's work is then ignored.
            try? await clocks.sleep(pause)
        }
        settle(index, job: &job, runner: runner, isFinished: true)
        end(runner)
    }

    private func nextInQueue(_ runner: Int) -> (Int, GrainJob)? {
        state.withLock { state in
            guard state.queueRunner == runner, let index = state.queue.popFirst() else { return nil }
            state.slots[index].runner = runner
            return (index, state.jobs[index])
        }
    }

    /// Saves a job's state before a turn, and starts the turn's timer. `job` is `nil` if the saved state is still
    /// current.
    ///
    /// - Returns: The time at which the turn will be abandoned.
    @discardableResult
    private func keep(_ job: GrainJob?, at index: Int, _ runner: Int) -> ContinuousClock.Instant {
        let start = clocks.monotonic()
        state.withLock { state in
            guard state.isCurrent(runner, index) else { return }
            if let job { state.jobs[index] = job }
            state.slots[index].turnStart = start
        }
        return start.advanced(by: turnTime)
    }

    private func settle(_ index: Int, job: inout GrainJob, runner: Int, isFinished: Bool) {
        let finished = state.withLock { state -> Finished? in
            guard state.isCurrent(runner, index) else { return nil }
            // Swapping avoids a copy, and the old value is released outside the lock.
            swap(&state.jobs[index], &job)
            state.slots[index].runner = 0
            if !state.slots[index].runsInQueue { state.ownRunning -= 1 }
            state.slots[index].runsInQueue = false
            if isFinished {
                state.slots[index].isDone = true
                state.remaining -= 1
            } else {
                state.slots[index].turnStart = nil
                state.own.append(index)
            }
            startOwn(&state)
            return finishIfDone(&state)
        }
        finished?.resume()
    }

    private func end(_ runner: Int) {
        state.withLock { state in
            let task = state.tasks.removeValue(forKey: runner)
            if task?.isCancelled == true { state.abandoned -= 1 }
        }
    }
}
