import Dispatch
import OrchestraCore

/// A component of a silo.
///
/// All components of a silo, including its partitions, share one serial executor. In a node, that is the event loop on
/// which calls arrive. The components therefore need no locks, and an `await` between them does not switch threads.
/// Where two operations must be atomic, one component enters another with `assumeIsolated`.
///
/// In return, no component may occupy the executor for long. Handlers that are not known to be fast, and the encoding
/// and decoding of large data, run through `offload` or in their own tasks.
///
/// A silo's tasks also *prefer* that executor. Swift resumes a continuation on the task's preferred executor before it
/// hops to the actor, so without the preference every wait would end with a detour through another thread. As a result,
/// `@concurrent` does not leave the executor. Only `offload` does.
package protocol SiloActor: Actor {
    nonisolated var executor: any SerialExecutor { get }
}

extension SiloActor {
    package nonisolated var unownedExecutor: UnownedSerialExecutor { executor.asUnownedSerialExecutor() }
}

extension SerialExecutor {
    /// The preferred executor of a silo's tasks. It is `nil` in a simulation, which has its own executor for all tasks.
    var forTasks: (any TaskExecutor)? { self as? any TaskExecutor }

    /// Runs work on a tenant's threads or on the global concurrent executor, so that this executor stays free.
    @concurrent func offload<Value: Sendable, Failure>(
        for tenant: Tenant = .none, _ work: @Sendable () async throws(Failure) -> Value
    ) async throws(Failure) -> Value {
        let threads: any TaskExecutor = TenantExecutor.ifNeeded(for: tenant) ?? globalConcurrentExecutor
        defer { withExtendedLifetime(threads) {} }
        return try await withTaskExecutorPreference(forTasks == nil ? nil : threads) {
            () async throws(Failure) in try await work()
        }
    }
}

/// The executor of a silo without an event loop, as used in tests.
final class QueueExecutor: SerialExecutor, TaskExecutor {
    let queue = DispatchQueue(label: "orchestra.silo")

    func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        queue.async {
            job.runSynchronously(isolatedTo: self.asUnownedSerialExecutor(), taskExecutor: self.asUnownedTaskExecutor())
        }
    }

    func checkIsolated() { dispatchPrecondition(condition: .onQueue(queue)) }
}
