import OrchestraCore
import OrchestraEventLog
package import OrchestraGrains
import OrchestraRecords
import OrchestraWorkflows
import Synchronization

/// Ensures that only one live worker runs each attempt of a task, even if its partition moves.
///
/// A worker takes a *lease* in ``TaskStarts`` before it runs a task. A lease names the worker's process, and is valid
/// for as long as gossip reports that process as alive, so it has no timeout. A worker that finds another lease waits
/// until the workflow has the result. If the other process dies first, the worker reports a crash to the workflow,
/// which counts it and schedules the next attempt.
///
/// ``TaskStarts`` loses its state when its silo stops. Two rules cover that case:
///
/// - A worker registers its running tasks again before it gives up a partition.
/// - A worker also stores its lease in the workflow if the record may be a redelivery. Crashes are therefore counted
///   even if the silo runs in the same process.
package final class TaskLeases: Sendable {
    /// Returns whether a worker's process is alive, or `nil` if this node has not heard of that process.
    package typealias Liveness = @Sendable (_ worker: String, _ generation: Int64) async -> Bool?

    enum Claim {
        /// This worker may run the task. The input is included if the ticket lacks it.
        case granted(input: String?)
        /// The task was started earlier, under this lease.
        case held(lease: String)
        case notNeeded
    }

    private typealias Start = TaskStarts.Register.Start

    /// The timeout for registering a start. A new task runs without a lease after it.
    private static let timeout = Duration.seconds(1)
    private static let livenessInterval = Duration.milliseconds(500)
    /// The time after which a process that gossip has not reported counts as dead.
    private static let gossipDelay = Duration.seconds(3)

    private let cluster: OrchestraClient
    private let worker: String
    private let generation: Int64
    private let isAlive: Liveness
    /// The running tasks by offset, under the keys of their grains.
    private let running = Mutex<[String: [Int64: Start]]>([:])

    /// Creates the leases of one worker process.
    ///
    /// - Parameter generation: The generation with which the process takes part in gossip.
    package init(cluster: OrchestraClient, worker: String, generation: Int64, isAlive: @escaping Liveness) {
        (self.cluster, self.worker, self.generation, self.isAlive) = (cluster, worker, generation, isAlive)
    }

    private static func key(of record: ConsumedRecord) -> String {
        "\(record.topicPartition.topic)/\(record.topicPartition.partition)/\(record.offset / TaskStarts.blockSize)"
    }

    private func start(of ticket: TaskBoard.Ticket, _ task: AgentTask) -> Start {
        // FNV-1a. The assignment distinguishes a retried call from a redelivery to the same process.
        let hash = task.taskId.utf8.reduce(0x811c_9dc5 ^ UInt32(truncatingIfNeeded: task.attempts)) {
            ($0 ^ UInt32($1)) &* 0x0100_0193
        }
        return Start(
            offset: ticket.record.offset, hash: Int64(hash), lease: "\(generation) \(ticket.assignment) \(worker)")
    }

    /// Returns the name of the worker that has a lease.
    static func worker(of lease: String) -> String { String(lease.split(separator: " ", maxSplits: 2).last ?? "") }

    /// Tries to take the lease of a task.
    ///
    /// - Returns: The outcome, or `nil` if it is unknown because a silo cannot be reached.
    func claim(_ ticket: TaskBoard.Ticket, _ task: AgentTask) async -> Claim? {
        let start = start(of: ticket, task)
        let first = await register([start], key: TaskLeases.key(of: ticket.record))?.first
        if let first, first != start.lease { return .held(lease: first) }
        guard first != nil || !ticket.mayBeRedelivery else { return nil }
        guard ticket.mayBeRedelivery || ticket.needsInput else { return .granted(input: nil) }
        let claim = ClaimTask(
            task: task.taskId, attempts: task.attempts, lease: start.lease, needsInput: ticket.needsInput)
        return switch try? await cluster.grain(WorkflowGrain.self, key: task.workflowId).send(claim) {
        case .granted(let input): .granted(input: input)
        case .held(let lease): .held(lease: lease)
        case .notNeeded: .notNeeded
        case nil: nil
        }
    }

    /// Remembers a task that is about to run, so that ``renew()`` includes it.
    func begin(_ ticket: TaskBoard.Ticket, _ task: AgentTask) {
        let (key, start) = (TaskLeases.key(of: ticket.record), start(of: ticket, task))
        running.withLock { $0[key, default: [:]][start.offset] = start }
    }

    /// Forgets a task whose record is finished or abandoned.
    func end(_ ticket: TaskBoard.Ticket) {
        let key = TaskLeases.key(of: ticket.record)
        running.withLock { running in
            running[key]?[ticket.record.offset] = nil
            if running[key]?.isEmpty == true { running[key] = nil }
        }
    }

    /// Registers all running tasks again.
    func renew() async {
        await withDiscardingTaskGroup { group in
            for (key, starts) in running.withLock({ $0 }) {
                group.addTask { _ = await self.register(Array(starts.values), key: key) }
            }
        }
    }

    private func register(_ starts: [Start], key: String) async -> [String]? {
        try? await cluster.grain(TaskStarts.self, key: key)
            .send(TaskStarts.Register(starts: starts), timeout: TaskLeases.timeout)
    }

    /// Waits until a task is no longer needed or the process with its lease has died.
    ///
    /// - Returns: Whether the process died while the workflow still needed the task.
    func waitForHolder(of lease: String, _ task: AgentTask) async throws -> Bool {
        try await withThrowingTaskGroup(of: Bool.self) { group in
            defer { group.cancelAll() }
            group.addTask {
                try await self.cluster.waitUntilNotNeeded(task)
                return false
            }
            group.addTask {
                while true {
                    try await self.waitForDeath(of: lease)
                    // A worker that cannot reach the workflow may be the isolated one, so it reports nothing.
                    let query = AwaitsTask(task: task.taskId, attempts: task.attempts)
                    let reply = try? await self.cluster.grain(WorkflowGrain.self, key: task.workflowId).query(query)
                    if let reply { return reply.value }
                    try await Task.sleep(for: TaskLeases.livenessInterval)
                }
            }
            return try await group.next() ?? false
        }
    }

    private func waitForDeath(of lease: String) async throws {
        let (name, start) = (TaskLeases.worker(of: lease), ContinuousClock.now)
        let generation = Int64(lease.prefix { $0 != " " }) ?? 0
        // Membership publishes changes of silos only, so workers are polled.
        while await isAlive(name, generation) ?? (ContinuousClock.now < start + TaskLeases.gossipDelay) {
            try await Task.sleep(for: TaskLeases.livenessInterval)
        }
    }
}

extension OrchestraClient {
    /// Waits until a task's workflow no longer needs this attempt, or until a minute after the task's deadline.
    func waitUntilNotNeeded(_ task: AgentTask) async throws {
        let workflow = try grain(WorkflowGrain.self, key: task.workflowId)
        let query = AwaitsTask(task: task.taskId, attempts: task.attempts, waits: true)
        while task.deadline.advanced(by: .seconds(60)) > .now {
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
