import OrchestraCore
package import OrchestraGrains
package import OrchestraRecords
import OrchestraWorkflows

extension OrchestraClient {
    /// Waits until a task's workflow no longer needs this attempt, or until the task has expired.
    package func waitUntilNotNeeded(_ task: AgentTask) async throws {
        let workflow = try grain(WorkflowGrain.self, key: task.workflowId)
        let query = AwaitsTask(task: task.taskId, attempts: task.attempts, waits: true)
        while !task.hasExpired {
            do throws(OrchestraError) {
                if try await !workflow.query(query, timeout: .seconds(30)).value { return }
            } catch  where error.code == .deadlineExceeded {
                try Task.checkCancellation()
                continue
            } catch {}
            // The workflow's silo is unavailable or overloaded.
            try await Task.sleep(for: .milliseconds(500))
        }
    }
}

extension AgentTask {
    /// Whether the deadline passed so long ago that clock skew cannot explain it.
    ///
    /// Workflows enforce their own deadlines, so such tasks are skipped without a query. A new consumer group can read
    /// several days of them.
    package var hasExpired: Bool { deadline.advanced(by: .seconds(60)) <= .now }
}
