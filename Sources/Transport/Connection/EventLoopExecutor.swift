import DequeModule
import NIOCore
import Synchronization

/// Runs actors and their tasks on the event loop of a node's connections, so that a call is decided on the thread that has read it.
///
/// The loop's own executor looks at no socket as long as jobs follow each other: a busy silo would not hear its probes. This one
/// lets the sockets in between, and jobs of high priority, such as a silo's heartbeats, before the others.
final class EventLoopExecutor: SerialExecutor, TaskExecutor {
    /// How long jobs run one after the other.
    private static let stretch = TimeAmount.milliseconds(2)
    /// Long enough that the loop finds nothing due, and turns to its sockets.
    private static let pause = TimeAmount.microseconds(20)

    private struct Queue {
        var urgent: Deque<UnownedJob> = []
        var others: Deque<UnownedJob> = []
        var isScheduled = false
    }

    private let eventLoop: any EventLoop
    private let queue = Mutex(Queue())
    /// Counts the beginnings and ends of what may run a grain's handler on the loop: odd while it does.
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

    /// Runs something on the loop that is noticed if it never returns.
    func watched<Value>(_ body: () -> Value) -> Value {
        steps.add(1, ordering: .relaxed)
        defer { steps.add(1, ordering: .relaxed) }
        return body()
    }

    private func runJobs() {
        let end = NIODeadline.now() + EventLoopExecutor.stretch
        repeat {
            guard let job = nextJob() else { return }
            watched {
                job.runSynchronously(isolatedTo: asUnownedSerialExecutor(), taskExecutor: asUnownedTaskExecutor())
            }
        } while .now() < end
        // Behind what the jobs have left for the loop, or the pause would be over before it has begun.
        eventLoop.execute { self.eventLoop.scheduleTask(in: EventLoopExecutor.pause) { self.runJobs() } }
    }

    private func nextJob() -> UnownedJob? {
        queue.withLock { queue in
            let job = queue.urgent.popFirst() ?? queue.others.popFirst()
            queue.isScheduled = job != nil
            return job
        }
    }
}

/// Begins tasks that stay on the event loop.
actor EventLoopTasks {
    let executor: EventLoopExecutor

    init(_ eventLoop: any EventLoop) { executor = EventLoopExecutor(eventLoop) }

    nonisolated var unownedExecutor: UnownedSerialExecutor { executor.asUnownedSerialExecutor() }

    /// To be called on the loop.
    nonisolated func begin(_ body: @escaping @Sendable (isolated EventLoopTasks) async -> Void) -> Task<Void, Never> {
        assumeIsolated { tasks in Task(executorPreference: executor) { await body(tasks) } }
    }
}
