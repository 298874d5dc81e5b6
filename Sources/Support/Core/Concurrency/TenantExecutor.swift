import Dispatch
import Foundation
import Synchronization

/// Runs the jobs of a tenant's tasks on threads that no other tenant's jobs wait for.
///
/// Swift's shared pool has one thread for each processor and cannot interrupt a job. A few requests with large input
/// would therefore delay everyone. The operating system does interrupt threads, so with threads of its own, a tenant
/// that computes all the time only takes its share of the processors.
///
/// All executors of one tenant share its threads, which exist only while it has jobs. Work without a tenant uses the
/// shared pool.
package final class TenantExecutor: TaskExecutor {
    package typealias Job = @Sendable () -> Void

    /// The jobs of one tenant that wait for a thread, in arrival order.
    private struct JobQueue {
        var threadCount = 0
        var jobs = FIFOQueue<Job>()
    }

    private static let threadsPerTenant = max(2, ProcessInfo.processInfo.activeProcessorCount)
    private static let queues = Mutex<[Tenant: JobQueue]>([:])

    private let tenant: Tenant

    package init(_ tenant: Tenant) {
        self.tenant = tenant
    }

    /// Returns the executor for an unstructured task, which inherits none. It is `nil` for work without a tenant.
    package static func ifNeeded(for tenant: Tenant) -> TenantExecutor? {
        tenant == .none ? nil : TenantExecutor(tenant)
    }

    package func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        execute { job.runSynchronously(on: self.asUnownedTaskExecutor()) }
    }

    /// Runs a closure on one of the tenant's threads.
    package func execute(_ job: @escaping Job) {
        guard tenant != .none else { return DispatchQueue.global().async(execute: job) }
        let needsThread = TenantExecutor.queues.withLock { queues in
            queues[tenant, default: JobQueue()].jobs.append(job)
            guard queues[tenant]?.threadCount != TenantExecutor.threadsPerTenant else { return false }
            queues[tenant]?.threadCount += 1
            return true
        }
        guard needsThread else { return }
        // Unlike the global queue, a serial queue gets a thread even if all processors are busy.
        DispatchQueue(label: "orchestra-tenant").async {
            while let job = self.takeJobOrGiveUpThread() { job() }
        }
    }

    private func takeJobOrGiveUpThread() -> Job? {
        TenantExecutor.queues.withLock { queues in
            if let job = queues[tenant]?.jobs.popFirst() { return job }
            queues[tenant]?.threadCount -= 1
            if queues[tenant]?.threadCount == 0 { queues[tenant] = nil }
            return nil
        }
    }
}

extension Tenant {
    /// Runs work that a user of this tenant has asked for, including its child tasks, on a ``TenantExecutor``.
    package func withOwnThreads<Value, Failure>(
        _ work: nonisolated(nonsending) () async throws(Failure) -> Value
    ) async throws(Failure) -> Value {
        guard self != .none else { return try await work() }
        let executor = TenantExecutor(self)
        defer { withExtendedLifetime(executor) {} }
        return try await withTaskExecutorPreference(executor) { () async throws(Failure) in try await work() }
    }
}

/// Runs work on Swift's shared pool, even if the current task uses the threads of a tenant.
///
/// Call an actor that several tenants share in this way. An actor runs on the threads of the task that has woken it, so
/// all its callers would otherwise wait whenever that task's tenant is busy.
package func withSharedThreads<Value, Failure>(
    _ work: nonisolated(nonsending) () async throws(Failure) -> Value
) async throws(Failure) -> Value {
    try await withTaskExecutorPreference(globalConcurrentExecutor) { () async throws(Failure) in try await work() }
}
