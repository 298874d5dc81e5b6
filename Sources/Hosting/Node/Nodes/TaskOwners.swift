import OrchestraCore
import OrchestraGrains
import OrchestraRecords
import OrchestraSilo
import OrchestraWorkflows
import Synchronization

/// Checks whether a workflow is still waiting for a task, before a worker runs a task that may already be complete.
final class TaskOwners: Sendable {
    /// The timeout of a check. It is longer than a silo needs to take over a workflow.
    private static let timeout = Duration.seconds(5)
    /// How long to skip a tenant's checks after one has failed. Otherwise, a long task queue would miss its deadlines
    /// while the silos are unreachable.
    private static let backoff = Duration.seconds(10)

    private let cluster: OrchestraClient
    /// The end of each tenant's backoff. A tenant can make its own checks time out, which must not affect the others.
    private let backoffEnds = Mutex<[Tenant: ContinuousClock.Instant]>([:])

    /// Creates an instance that sends its queries to the silos through `handler`.
    init(handler: any GrainCallHandler) {
        cluster = OrchestraClient(handler: handler)
    }

    /// Returns `false` if the workflow reports that it no longer waits for the task, and `nil` if it cannot be reached.
    func isAwaited(_ task: AgentTask) async -> Bool? {
        let tenant = Tenant(owning: task.workflowId)
        if let end = backoffEnds.withLock({ $0[tenant] }), end > .now { return nil }
        do throws(OrchestraError) {
            let query = AwaitsTask(task: task.taskId, attempts: task.attempts)
            return try await cluster.grain(WorkflowGrain.self, key: task.workflowId)
                .query(query, timeout: TaskOwners.timeout).value
        } catch {
            // Run the task after any other error. For example, `notFound` can mean that an application grain owns the
            // task.
            guard [.unavailable, .deadlineExceeded, .notOwner].contains(error.code) else { return true }
            backoffEnds.withLock { $0[tenant] = .now + TaskOwners.backoff }
            return nil
        }
    }
}
