import DequeModule
import NIOCore
import Synchronization

/// An executor that runs actors and tasks on the event loop of a node's connections, so that a call is handled on the
/// thread that read it.
///
/// The event loop's own executor does not poll sockets while it has jobs to run, so a busy silo would miss probes. This
/// executor periodically yields to socket I/O. It also runs high-priority jobs, such as a silo's heartbeats, before
/// other jobs.
final class EventLoopExecutor: SerialExecutor, TaskExecutor {
    /// The maximum time to run jobs before yielding.
    private static let timeSlice = TimeAmount.milliseconds(2)
    /// The delay before jobs resume. It is long enough that the event loop finds no task due and polls its sockets.
    private static let delay = TimeAmount.microseconds(20)

    private struct Queue {
        var urgent: Deque<UnownedJob> = []
        var others: Deque<UnownedJob> = []
        var isScheduled = false
    }

    private let eventLoop: any EventLoop
    private let queue = Mutex(Queue())
    /// A counter that increases before and after code that may run a grain handler. It is odd while that code runs.
    let steps = Atomic<UInt64>(0)

    init(_ eventLoop: any EventLoop) { self.eventLoop = eventLoop }

    func enqueue(_ job: consuming ExecutorJob) {
        let isUrgent = job.priority.rawValue >= TaskPriority.high.rawValue
        let job = UnownedJob(job)
        let isScheduled = queue.withLock { queue in
            if isUrgent { queue.urgent.append(job) } else { queue.others.append(job) }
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
            guard let job = nextJob() else { return }
            watched {
                job.runSynchronously(isolatedTo: asUnownedSerialExecutor(), taskExecutor: asUnownedTaskExecutor())
            }
        } while .now() < end
        // Start the delay after the work that the jobs queued on the event loop. Otherwise that work would use up the
        // delay.
        eventLoop.execute { self.eventLoop.scheduleTask(in: EventLoopExecutor.delay) { self.runJobs() } }
    }

    private func nextJob() -> UnownedJob? {
        queue.withLock { queue in
            let job = queue.urgent.popFirst() ?? queue.others.popFirst()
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
    nonisolated func begin(_ body: @escaping @Sendable (isolated EventLoopTasks) async -> Void) -> Task<Void, Never> {
        assumeIsolated { tasks in Task(executorPreference: executor) { await body(tasks) } }
    }
}
