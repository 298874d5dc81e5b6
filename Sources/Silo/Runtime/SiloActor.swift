import Dispatch

/// A part of a silo. All parts of one silo, and so all its partitions, share one serial executor: in a node that is the event
/// loop of its connections, where calls arrive.
///
/// So they have no locks, and an `await` from one part to another changes no thread. Where nothing may come between two steps, one
/// part enters another with `assumeIsolated`. In return none may hold the executor for long: handlers that are not known to be
/// quick, and the encoding and decoding of much data, run `aside` or in tasks of their own.
///
/// A silo's tasks also *prefer* that executor. Swift resumes a continuation where its task prefers to run, and only then goes to the actor:
/// without the preference each wait would end with a detour over another thread. So `@concurrent` does not leave the executor; only
/// `aside` does.
package protocol SiloActor: Actor {
    nonisolated var executor: any SerialExecutor { get }
}

extension SiloActor {
    package nonisolated var unownedExecutor: UnownedSerialExecutor { executor.asUnownedSerialExecutor() }
}

extension SerialExecutor {
    /// What a silo's tasks prefer; `nil` in a simulation, which has an executor of its own for all tasks.
    var forTasks: (any TaskExecutor)? { self as? any TaskExecutor }

    /// Does work on any core, while this executor goes on.
    @concurrent func aside<Value: Sendable, Failure>(
        _ work: @Sendable () async throws(Failure) -> Value
    ) async throws(Failure) -> Value {
        try await withTaskExecutorPreference(forTasks == nil ? nil : globalConcurrentExecutor) {
            () async throws(Failure) in try await work()
        }
    }
}

/// The executor of a silo that has no event loop: one of tests.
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
