import DequeModule
import Foundation
import OrchestraCore
import Synchronization

/// A thread pool that runs workflow functions separately from other grains.
///
/// Each tenant has its own pool, so its functions never wait behind those of another tenant. The threads of a pool end
/// when it has been idle for a while.
///
/// A function must not block. If it does, a watchdog replaces its thread, so that other functions are delayed only
/// briefly.
///
/// Workflow turns without a tenant can also run here. They have priority over functions, so that blocked functions
/// cannot make a turn time out. A tenant's turns must not, because its threads are limited, and its functions may all
/// be waiting for one of those turns. When a pool thread enqueues a small amount of work, it runs that work itself,
/// because waking another thread takes longer than most functions do. If the thread stays busy, the watchdog wakes
/// another one.
final class WorkflowThreads: TaskExecutor, @unchecked Sendable {
    // `condition` protects all mutable state.
    private static let pools = Mutex<[Tenant: WorkflowThreads]>([:])
    /// The number of seconds without work after which the threads end.
    private static let idleSeconds = 10.0
    /// The time that a function may hold its thread before its turn stops waiting and the thread is replaced.
    static let blockingThreshold = Duration.milliseconds(100)
    private static let count = 2
    /// The operating system divides the processors among threads, so the threads of a tenant must be limited.
    private static let replacedThreadsPerTenant = 8
    /// The largest backlog that is not worth waking another thread for.
    private static let backlog = 6
    /// The maximum number of functions that run concurrently.
    private static let maximumCount = max(4, ProcessInfo.processInfo.activeProcessorCount)

    private enum Work {
        case turn(UnownedJob)
        case run(WorkflowRun)
    }

    private final class Runner {
        var thread: pthread_t?
        var work: Work?
        var run: WorkflowRun? { if case .run(let run) = work { run } else { nil } }
        var since = ContinuousClock.now
        /// Whether the thread receives no more work, because it has blocked or the pool was idle.
        var isReplaced = false
        var stallDetector: StallDetector?

        /// Returns whether the thread's work is blocked or in an endless loop. Call it periodically.
        func isStalled() -> Bool {
            let threshold = WorkflowThreads.blockingThreshold
            switch work {
            case nil: return false
            // A turn gets more time, because it may be reading a journal.
            case .turn: return stallDetector?.isStalled(since: since, timeout: threshold * 20) == true
            case .run(let run):
                return stallDetector?.isStalled(since: max(since, run.mailbox.lastProgress), timeout: threshold) == true
            }
        }
    }

    private let condition = NSCondition()
    private var ready: Deque<(run: WorkflowRun, since: ContinuousClock.Instant)> = []
    /// The turns and the evicted runs, which come before the ready runs.
    private var urgent: Deque<Work> = []
    private var runners: [Runner] = []
    /// The number of queued and running work items, excluding those on replaced threads.
    private var busy = 0
    /// The number of replaced threads that are still running their work.
    private var replacedCount = 0
    private let maximumReplacedCount: Int
    private var isWatchdogAsleep = false
    /// Wakes the watchdog.
    private let alarm = DispatchSemaphore(value: 0)

    /// Creates a pool that stops replacing threads while `maximumReplacedCount` of them are still blocked.
    init(maximumReplacedCount: Int = .max) {
        self.maximumReplacedCount = maximumReplacedCount
    }

    /// Returns the pool of a tenant.
    static func pool(of tenant: Tenant) -> WorkflowThreads {
        pools.withLock { pools in
            if let pool = pools[tenant] { return pool }
            let pool = WorkflowThreads(maximumReplacedCount: tenant == .none ? .max : replacedThreadsPerTenant)
            pools[tenant] = pool
            return pool
        }
    }

    func add(_ run: WorkflowRun) { add(.run(run), isUrgent: false) }

    /// Adds a run that frees its memory when it gets a thread. The runs that need that memory must not overtake it.
    func add(evicted run: WorkflowRun) { add(.run(run), isUrgent: true) }

    func enqueue(_ job: consuming ExecutorJob) { add(.turn(UnownedJob(job)), isUrgent: true) }

    // Not inlined, because optimized code caches the result of `pthread_self()` across an `await`.
    @inline(never) private func add(_ work: Work, isUrgent: Bool) {
        let thread = pthread_self()
        let (wakesRunner, wakesWatchdog) = condition.withLock {
            if runners.isEmpty {
                for _ in 0..<WorkflowThreads.count { start() }
                begin("workflow-watch") { [self] in watch() }
            }
            if case .run(let run) = work, !isUrgent {
                ready.append((run, .now))
            } else {
                urgent.append(work)
            }
            busy += 1
            let runsOnCurrentThread = busy <= WorkflowThreads.backlog && runners.contains { $0.thread == thread }
            return (!runsOnCurrentThread, exchange(&isWatchdogAsleep, with: false))
        }
        // Signal outside the lock, so that the woken thread does not immediately block on it.
        if wakesRunner { condition.signal() }
        if wakesWatchdog { alarm.signal() }
    }

    private func start() {
        nonisolated(unsafe) let runner = Runner()
        runners.append(runner)
        begin("workflows") { [self] in serve(runner) }
    }

    private func begin(_ name: String, _ body: @escaping @Sendable () -> Void) {
        let thread = Thread(block: body)
        thread.name = name
        thread.start()
    }

    private func serve(_ runner: Runner) {
        condition.withLock {
            runner.thread = pthread_self()
            runner.stallDetector = StallDetector()
        }
        while let work = nextWork(runner) {
            switch work {
            case .turn(let job): job.runSynchronously(on: asUnownedTaskExecutor())
            case .run(let run): run.drain()
            }
            condition.withLock {
                runner.work = nil
                if runner.isReplaced { replacedCount -= 1 } else { busy -= 1 }
            }
        }
    }

    private func nextWork(_ runner: Runner) -> Work? {
        condition.withLock {
            while !runner.isReplaced, !hasWork { condition.wait() }
            guard !runner.isReplaced else { return nil }
            runner.work = urgent.popFirst() ?? .run(ready.removeFirst().run)
            runner.since = .now
            return runner.work
        }
    }

    private var hasWork: Bool { !urgent.isEmpty || !ready.isEmpty }

    /// Checks the threads periodically while any of them is busy.
    private func watch() {
        while true {
            let isIdle = condition.withLock {
                isWatchdogAsleep = busy == 0
                return isWatchdogAsleep
            }
            if isIdle, alarm.wait(timeout: .now() + WorkflowThreads.idleSeconds) == .timedOut, endThreadsIfIdle() {
                return
            }
            Thread.sleep(forTimeInterval: 0.02)
            let (running, queued) = collectLateRuns()
            for run in running where run.watchdog == .realTime { run.mailbox.markLate(hasThread: true) }
            for run in queued where run.watchdog == .realTime { run.mailbox.markLate(hasThread: false) }
        }
    }

    /// Ends all threads unless work has arrived since the watchdog fell asleep. The next work starts new ones.
    private func endThreadsIfIdle() -> Bool {
        condition.withLock {
            guard isWatchdogAsleep else { return false }
            for runner in exchange(&runners, with: []) { runner.isReplaced = true }
            condition.broadcast()
            return true
        }
    }

    private func collectLateRuns() -> (running: [WorkflowRun], queued: [WorkflowRun]) {
        condition.withLock {
            let limit = ContinuousClock.now - WorkflowThreads.blockingThreshold
            if hasWork { condition.broadcast() }
            let late = runners.filter { $0.work != nil && $0.since < limit }
            let stuck = runners.filter { $0.isStalled() }.prefix(maximumReplacedCount - replacedCount)
            replacedCount += stuck.count
            runners.removeAll { runner in stuck.contains { $0 === runner } }
            for runner in stuck {
                runner.isReplaced = true
                busy -= 1
                start()
            }
            // Add a thread if slow work, such as the replays after a takeover, occupies all threads while other work is
            // waiting. More threads than processors would not speed it up.
            let isSaturated = late.count - stuck.count == runners.count && hasWork
            if isSaturated, runners.count < WorkflowThreads.maximumCount { start() }
            // These runs stay in the queue, but their turns stop waiting, because a turn is limited to two seconds.
            let queued = ready.prefix { $0.since < limit - WorkflowThreads.blockingThreshold * 4 }.map(\.run)
            return (late.compactMap(\.run), queued)
        }
    }
}
