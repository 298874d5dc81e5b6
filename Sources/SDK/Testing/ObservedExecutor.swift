import Dispatch
import Synchronization

/// A silo's executor that reports when it has run out of jobs.
///
/// A silo changes its state only in jobs of its executor, so the observer misses no change.
final class ObservedExecutor: SerialExecutor, TaskExecutor {
    /// A closure that is stored directly in a mutex can gain another wrapper with each access, so it is in a struct.
    private struct Observer {
        let body: @Sendable () -> Void
    }

    private let queue = DispatchQueue(label: "orchestra.testing")
    private let queuedCount = Atomic(0)
    private let observer = Mutex<Observer?>(nil)

    /// Sets the closure that runs on this executor whenever no more jobs are queued.
    func observe(_ body: @escaping @Sendable () -> Void) { observer.withLock { $0 = Observer(body: body) } }

    /// Makes the observer run again, because something outside the silo has changed.
    func notify() { submit {} }

    func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        submit {
            job.runSynchronously(isolatedTo: self.asUnownedSerialExecutor(), taskExecutor: self.asUnownedTaskExecutor())
        }
    }

    func checkIsolated() { dispatchPrecondition(condition: .onQueue(queue)) }

    private func submit(_ work: @escaping @Sendable () -> Void) {
        queuedCount.add(1, ordering: .sequentiallyConsistent)
        queue.async {
            work()
            guard self.queuedCount.subtract(1, ordering: .sequentiallyConsistent).newValue == 0 else { return }
            let observer = self.observer.withLock { $0 }
            observer?.body()
        }
    }
}
