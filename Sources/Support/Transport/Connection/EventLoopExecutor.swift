import DequeModule
import NIOCore
import OrchestraCore
import Synchronization

/// An executor that runs actors and tasks on the event loop of a node's connections, so that a call is handled on the
/// thread that read it.
///
/// The event loop's own executor does not poll sockets while it has jobs to run, so a busy silo would miss probes. This
/// executor periodically yields to socket I/O. It also runs high-priority jobs, such as a silo's heartbeats, before
/// other jobs.
///
/// A task that handles a tenant's call prefers that tenant's queue, and the queues take turns. When a commit wakes
/// thousands of one tenant's queries, the call of another tenant therefore overtakes them. A job that returns from
/// another thread joins the shared queue, so ``TenantQueues`` must limit such work.
final class EventLoopExecutor: SerialExecutor, TaskExecutor {
    /// The maximum time to run jobs before yielding.
    private static let timeSlice = TimeAmount.milliseconds(2)
    /// The delay before jobs resume. It is long enough that the event loop finds no task due and polls its sockets.
    private static let delay = TimeAmount.microseconds(20)

    /// The preferred executor of a task that handles a tenant's call. It adds the task's jobs to the tenant's queue.
    fileprivate final class TenantTaskExecutor: TaskExecutor {
        let tenant: Capacity.Holder
        private let executor: EventLoopExecutor

        init(of executor: EventLoopExecutor, for tenant: Capacity.Holder) {
            self.executor = executor
            self.tenant = tenant
        }

        func enqueue(_ job: consuming ExecutorJob) { executor.enqueue(job, for: self) }
    }

    private struct Job {
        var job: UnownedJob
        var owner: TenantTaskExecutor?
    }

    private struct Queue {
        var urgent: Deque<Job> = []
        /// The jobs that belong to no tenant, such as those that commit the batches of all tenants.
        var shared: Deque<Job> = []
        var byTenant: [Capacity.Holder: Deque<Job>] = [:]
        /// The tenants that have jobs, in the order of their next turns.
        var tenants: Deque<Capacity.Holder> = []
        var isTenantsTurn = false
        var isScheduled = false

        mutating func append(_ job: Job) {
            guard let tenant = job.owner?.tenant else { return shared.append(job) }
            if byTenant[tenant] == nil { tenants.append(tenant) }
            byTenant[tenant, default: []].append(job)
        }

        /// Removes the next job. Shared jobs get every other turn, however many tenants are waiting.
        mutating func popFirst() -> Job? {
            if let job = urgent.popFirst() { return job }
            isTenantsTurn.toggle()
            return isTenantsTurn ? popJobOfNextTenant() ?? shared.popFirst() : shared.popFirst() ?? popJobOfNextTenant()
        }

        private mutating func popJobOfNextTenant() -> Job? {
            guard let tenant = tenants.popFirst() else { return nil }
            let job = byTenant[tenant]?.popFirst()
            if byTenant[tenant]?.isEmpty == false { tenants.append(tenant) } else { byTenant[tenant] = nil }
            return job
        }
    }

    private let eventLoop: any EventLoop
    private let queue = Mutex(Queue())
    /// A counter that increases before and after code that may run a grain handler. It is odd while that code runs.
    let steps = Atomic<UInt64>(0)

    init(_ eventLoop: any EventLoop) { self.eventLoop = eventLoop }

    func enqueue(_ job: consuming ExecutorJob) { enqueue(job, for: nil) }

    private func enqueue(_ job: consuming ExecutorJob, for owner: TenantTaskExecutor?) {
        let isUrgent = owner == nil && job.priority.rawValue >= TaskPriority.high.rawValue
        let job = Job(job: UnownedJob(job), owner: owner)
        let isScheduled = queue.withLock { queue in
            if isUrgent { queue.urgent.append(job) } else { queue.append(job) }
            return exchange(&queue.isScheduled, with: true)
        }
        if !isScheduled { eventLoop.execute { self.runJobs() } }
    }

    func isIsolatingCurrentContext() -> Bool? { eventLoop.inEventLoop }

    func checkIsolated() { eventLoop.preconditionInEventLoop() }

    /// Runs a closure on the event loop, so that the watchdog notices if it never returns.
    func watched<Value>(_ body: () -> Value) -> Value {
        steps.add(1, ordering: .relaxed)
        defer { steps.add(1, ordering: .relaxed) }
        return body()
    }

    private func runJobs() {
        let end = NIODeadline.now() + EventLoopExecutor.timeSlice
        repeat {
            guard let next = nextJob() else { return }
            let taskExecutor = next.owner?.asUnownedTaskExecutor() ?? asUnownedTaskExecutor()
            watched { next.job.runSynchronously(isolatedTo: asUnownedSerialExecutor(), taskExecutor: taskExecutor) }
        } while .now() < end
        // Start the delay after the work that the jobs queued on the event loop. Otherwise that work would use up the
        // delay.
        eventLoop.execute { self.eventLoop.scheduleTask(in: EventLoopExecutor.delay) { self.runJobs() } }
    }

    private func nextJob() -> Job? {
        queue.withLock { queue in
            let job = queue.popFirst()
            queue.isScheduled = job != nil
            return job
        }
    }
}

/// Starts tasks that always run on the event loop.
actor EventLoopTasks {
    let executor: EventLoopExecutor

    init(_ eventLoop: any EventLoop) { executor = EventLoopExecutor(eventLoop) }

    nonisolated var unownedExecutor: UnownedSerialExecutor { executor.asUnownedSerialExecutor() }

    /// Starts a task. Call this on the event loop.
    ///
    /// - Parameter tenant: The tenant in whose queue the task's jobs wait, or `nil` for the shared queue.
    nonisolated func begin(
        for tenant: Capacity.Holder?, _ body: @escaping @Sendable (isolated EventLoopTasks) async -> Void
    ) -> Task<Void, Never> {
        guard let tenant else {
            return assumeIsolated { tasks in Task(executorPreference: executor) { await body(tasks) } }
        }
        // An isolated task would begin in the shared queue, so this one enters the actor in its first job.
        return Task(executorPreference: EventLoopExecutor.TenantTaskExecutor(of: executor, for: tenant)) {
            await body(self)
        }
    }
}
