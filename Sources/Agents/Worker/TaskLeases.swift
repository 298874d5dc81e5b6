import OrchestraAgents
import OrchestraCore
package import OrchestraGrains
import OrchestraKafka
import OrchestraRecords
import OrchestraWorkflows
import Synchronization

/// Prevents two live workers from running the same attempt of a workflow's task when its partition moves.
///
/// Tasks of other grains have no leases. If a silo cannot be reached, a task that is not costly runs without a lease,
/// so it can run twice.
///
/// A worker takes a *lease* in ``TaskStarts`` before it runs a task. A lease names the worker's process, and is valid
/// for as long as gossip reports that process as alive, so it has no timeout. A worker that finds another lease waits
/// until the workflow has the result. If the other process dies first, the worker reports a crash to the workflow,
/// which counts it and schedules the next attempt.
///
/// ``TaskStarts`` loses its state when its silo stops. Two rules cover that case:
///
/// - A worker registers its running tasks again every few seconds, and before it gives up a partition.
/// - A worker also stores its lease in the workflow if the record may be a redelivery. Crashes are therefore counted
///   even if the silo runs in the same process.
package final class TaskLeases: Sendable {
    /// Returns whether a worker's process is alive, or `nil` if that is uncertain because gossip has not reported the
    /// process or may still revive it.
    package typealias Liveness = @Sendable (_ worker: String, _ startTime: Int64) async -> Bool?

    private typealias Start = TaskStarts.Register.Start

    /// The timeout for registering a start. A new task runs without a lease after it.
    private static let timeout = Duration.seconds(1)
    private static let livenessInterval = Duration.milliseconds(500)
    /// The time after which a process whose state is uncertain counts as dead.
    private static let gossipDelay = Duration.seconds(2)
    private static let renewalInterval = Duration.seconds(3)

    private let cluster: OrchestraClient
    private let worker: String
    private let startTime: Int64
    private let isAlive: Liveness
    /// The running tasks by offset, under the keys of their grains.
    private let running = Mutex<[String: [Int64: Start]]>([:])

    /// Creates the leases of one worker process.
    ///
    /// - Parameter startTime: The time at which the process started, in milliseconds since 1970, as it reports it in
    ///   gossip.
    package init(cluster: OrchestraClient, worker: String, startTime: Int64, isAlive: @escaping Liveness) {
        self.cluster = cluster
        self.worker = worker
        self.startTime = startTime
        self.isAlive = isAlive
    }

    private static func key(of record: ConsumedRecord) -> String {
        "\(record.topicPartition.topic)/\(record.topicPartition.partition)/\(record.offset / TaskStarts.blockSize)"
    }

    private func start(of ticket: TaskBoard.Ticket, _ task: AgentTask) -> Start {
        // The assignment distinguishes a retried call from a redelivery to the same process.
        let hash = fnv1a32(task.taskId.utf8, seed: UInt32(truncatingIfNeeded: task.attempts))
        return Start(
            offset: ticket.record.offset, hash: Int64(hash), lease: "\(startTime) \(ticket.assignment) \(worker)")
    }

    /// Returns the name of the worker that has a lease.
    static func worker(of lease: String) -> String { String(lease.split(separator: " ", maxSplits: 2).last ?? "") }

    /// Returns the time at which the process with a lease started, in milliseconds since 1970.
    static func startTime(of lease: String) -> Int64 { Int64(lease.prefix { $0 != " " }) ?? 0 }

    /// Tries to take the lease of a task.
    ///
    /// - Returns: The outcome, or `nil` if it is unknown because a silo cannot be reached.
    func claim(_ ticket: TaskBoard.Ticket, _ task: AgentTask) async -> ClaimTask.Reply? {
        let start = start(of: ticket, task)
        let first = await register([start], key: TaskLeases.key(of: ticket.record))?.first
        if let first, first != start.lease { return .held(lease: first) }
        guard first != nil || !ticket.mayBeRedelivery else { return nil }
        guard ticket.mayBeRedelivery || ticket.needsInput else { return .granted(input: nil) }
        let claim = ClaimTask(
            task: task.taskId, attempts: task.attempts, lease: start.lease, needsInput: ticket.needsInput)
        return try? await cluster.grain(WorkflowGrain.self, key: task.workflowId).send(claim)
    }

    /// Remembers a task that is about to run, so that ``renew()`` includes it.
    func begin(_ ticket: TaskBoard.Ticket, _ task: AgentTask) {
        let key = TaskLeases.key(of: ticket.record)
        let start = start(of: ticket, task)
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

    /// Registers all running tasks every few seconds, until the task is cancelled.
    func renewContinuously() async {
        while (try? await Task.sleep(for: TaskLeases.renewalInterval)) != nil { await renew() }
    }

    /// Resets the crash count of a running task. If the workflow cannot be reached, the count stays.
    func clearCrashes(of task: AgentTask) async {
        _ = try? await cluster.grain(WorkflowGrain.self, key: task.workflowId)
            .send(ClearCrashes(task: task.taskId, attempts: task.attempts))
    }

    private func register(_ starts: [Start], key: String) async -> [String]? {
        try? await cluster.grain(TaskStarts.self, key: key)
            .send(TaskStarts.Register(starts: starts), timeout: TaskLeases.timeout)
    }

    /// Waits until a task is no longer needed or the process with its lease has died.
    ///
    /// - Returns: The number of earlier crashes if the process died, or `nil` if the task is no longer needed.
    func waitForHolder(of lease: String, _ task: AgentTask) async throws -> Int32? {
        try await withThrowingTaskGroup(of: Int32?.self) { group in
            defer { group.cancelAll() }
            group.addTask {
                try await self.cluster.waitUntilNotNeeded(task)
                return nil
            }
            group.addTask {
                while true {
                    try await self.waitForDeath(of: lease)
                    // A worker that cannot reach the workflow may be the isolated one, so it reports nothing.
                    let query = GetCrashCount(task: task.taskId, attempts: task.attempts)
                    let reply = try? await self.cluster.grain(WorkflowGrain.self, key: task.workflowId).query(query)
                    if let reply { return reply.value }
                    try await Task.sleep(for: TaskLeases.livenessInterval)
                }
            }
            return try await group.next() ?? nil
        }
    }

    private func waitForDeath(of lease: String) async throws {
        var lastSeen = ContinuousClock.now
        // Membership publishes changes of silos only, so workers are polled.
        while true {
            switch await isAlive(TaskLeases.worker(of: lease), TaskLeases.startTime(of: lease)) {
            case true: lastSeen = .now
            case false: return
            case nil: if lastSeen + TaskLeases.gossipDelay <= .now { return }
            }
            try await Task.sleep(for: TaskLeases.livenessInterval)
        }
    }
}
