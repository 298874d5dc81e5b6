import Dispatch
import Foundation
package import Logging
import Synchronization

/// Warns about agents and activities that block the threads that all tasks of a worker share.
///
/// Each agent has an executor that records when one of its jobs holds a thread. A separate thread checks those records,
/// because a Swift task could not run while all shared threads are blocked.
package final class BlockingMonitor: Sendable {
    private final class Executor: TaskExecutor {
        let agent: String
        /// The number of checks that each running job has outlasted, by job number.
        let jobs = Mutex<(next: Int, checks: [Int: Int])>((0, [:]))

        init(agent: String) { self.agent = agent }

        func enqueue(_ job: consuming ExecutorJob) {
            let job = UnownedJob(job)
            DispatchQueue.global().async { [self] in
                let number = jobs.withLock { jobs in
                    jobs.next += 1
                    jobs.checks[jobs.next] = 0
                    return jobs.next
                }
                job.runSynchronously(on: asUnownedTaskExecutor())
                jobs.withLock { $0.checks[number] = nil }
            }
        }

        /// Counts one check, and returns the number of jobs that have outlasted `limit` checks.
        func check(limit: Int) -> Int {
            jobs.withLock { jobs in
                jobs.checks = jobs.checks.mapValues { $0 + 1 }
                return jobs.checks.values.count { $0 >= limit }
            }
        }
    }

    private static let interval = DispatchTimeInterval.milliseconds(250)
    /// A job is blocking after one second. Checks are counted instead of time, because the process may be paused.
    private static let checksUntilBlocking = 4
    private static let warningInterval = Duration.seconds(60)

    private let executors: [String: Executor]
    private let stop = DispatchSemaphore(value: 0)

    /// Creates the executors and starts the monitor's thread, which ends when the monitor is released.
    package init(agents: some Sequence<String>, logger: Logger) {
        executors = Dictionary(uniqueKeysWithValues: agents.map { ($0, Executor(agent: $0)) })
        Thread.detachNewThread { [executors, stop] in
            var quietUntil: [String: ContinuousClock.Instant] = [:]
            while stop.wait(timeout: .now() + BlockingMonitor.interval) == .timedOut {
                for executor in executors.values {
                    let count = executor.check(limit: BlockingMonitor.checksUntilBlocking)
                    guard count > 0, quietUntil[executor.agent].map({ $0 <= .now }) ?? true else { continue }
                    quietUntil[executor.agent] = .now + BlockingMonitor.warningInterval
                    logger.warning(
                        "A task is blocking its thread, which delays other tasks. Wrap the work in runBlocking.",
                        metadata: ["agent": "\(executor.agent)", "threads": "\(count)"])
                }
            }
        }
    }

    deinit { stop.signal() }

    func executor(for agent: String) -> (any TaskExecutor)? { executors[agent] }
}

/// Runs synchronous work on a thread of its own, so that it does not delay the worker's other tasks.
///
/// Use this function in an activity, an agent or a tool for long computations and for blocking libraries.
///
/// ```swift
/// let text = try await runBlocking { try recognizeText(in: scan) }
/// ```
///
/// Each call creates a thread, so give the activity a `concurrency` that suits the machine. A thread cannot be
/// cancelled. If the task is cancelled, this function still waits for the work to return.
///
/// - Parameter work: A synchronous closure, which may block its thread.
/// - Returns: The value that `work` returns.
/// - Throws: Any error from `work`, or `CancellationError` if the task was cancelled before the work started.
public func runBlocking<Value: Sendable>(_ work: @escaping @Sendable () throws -> Value) async throws -> Value {
    try Task.checkCancellation()
    return try await withCheckedThrowingContinuation { continuation in
        Thread.detachNewThread { continuation.resume(with: Result(catching: work)) }
    }
}
