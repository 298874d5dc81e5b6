import Dispatch
import Foundation
package import Logging
import OrchestraCore
import Synchronization

/// Warns about agents and activities that block the threads that a tenant's tasks share.
///
/// Each task has an executor that records when one of its jobs holds a thread. A separate thread checks those records,
/// because a Swift task could not run while all shared threads are blocked.
package final class BlockingMonitor: Sendable {
    /// Runs the jobs of one task on its tenant's threads, and records them.
    private final class Executor: TaskExecutor {
        private let threads: TenantExecutor
        private let running: RunningJobs

        init(tenant: Tenant, running: RunningJobs) {
            threads = TenantExecutor(tenant)
            self.running = running
        }

        func enqueue(_ job: consuming ExecutorJob) {
            let job = UnownedJob(job)
            threads.execute { [self] in running.record { job.runSynchronously(on: asUnownedTaskExecutor()) } }
        }
    }

    /// The jobs of one agent that hold a thread.
    private final class RunningJobs: Sendable {
        /// The number of checks that each running job has outlasted, by job number.
        private let jobs = Mutex<(next: Int, checks: [Int: Int])>((0, [:]))

        func record(_ job: () -> Void) {
            let number = jobs.withLock { jobs in
                jobs.next += 1
                jobs.checks[jobs.next] = 0
                return jobs.next
            }
            job()
            jobs.withLock { $0.checks[number] = nil }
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

    private let runningJobs: [String: RunningJobs]
    private let stop = DispatchSemaphore(value: 0)

    /// Starts the monitor's thread, which ends when the monitor is released.
    package init(agents: some Sequence<String>, logger: Logger) {
        runningJobs = Dictionary(uniqueKeysWithValues: agents.map { ($0, RunningJobs()) })
        Thread.detachNewThread { [runningJobs, stop] in
            var quietUntil: [String: ContinuousClock.Instant] = [:]
            while stop.wait(timeout: .now() + BlockingMonitor.interval) == .timedOut {
                for (agent, jobs) in runningJobs {
                    let count = jobs.check(limit: BlockingMonitor.checksUntilBlocking)
                    guard count > 0, quietUntil[agent].map({ $0 <= .now }) ?? true else { continue }
                    quietUntil[agent] = .now + BlockingMonitor.warningInterval
                    logger.warning(
                        "A task is blocking its thread, which delays other tasks. Wrap the work in runBlocking.",
                        metadata: ["agent": "\(agent)", "threads": "\(count)"])
                }
            }
        }
    }

    deinit { stop.signal() }

    /// Returns the executor for one task of an agent, or `nil` if the agent is unknown.
    func executor(for agent: String, in tenant: Tenant) -> (any TaskExecutor)? {
        runningJobs[agent].map { Executor(tenant: tenant, running: $0) }
    }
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
