import OrchestraCore
package import OrchestraKafka
package import OrchestraRecords

/// The worker's scheduling state: queued records, running records and committable offsets. It performs no I/O.
///
/// Each agent has its own ``FairQueue`` and its own concurrency limit, so a slow agent does not block the others. The
/// worker reads far ahead, because it can only be fair among the tasks that it has read. When the queues use half of
/// their memory, further tasks are queued without their inputs, which the worker fetches from their workflows later.
///
/// A partition is paused if its offset window is full. All partitions are paused if every queue is full or the queued
/// records use too much memory. The caller must call ``pausing()`` after every change.
///
/// If the tasks of one tenant's workflows use three quarters of the memory, or hold back an offset for too long, the
/// worker *postpones* them: it tells their workflows to publish them again later. Such tasks then cause a pause only if
/// they arrive faster than the worker can postpone them. The silos pace large fan-outs for that reason.
///
/// A rebalance often revokes a partition and then assigns it to the same worker. A task that is still running is not
/// started again. Its redelivered record finishes when the existing run does.
package struct TaskBoard: Sendable {
    /// The limits at which the worker stops reading or starting tasks.
    package struct Limits: Sendable, Hashable {
        /// The maximum number of records from a partition's low-water mark onward. The default is 1,000,000.
        package var window: Int
        /// The number of queued records per agent. Reading pauses when every agent has this many. The default is
        /// 200,000.
        package var waitingRecords: Int
        /// The maximum size of all queued records and their decoded tasks, in bytes. The default is 128 MiB.
        package var waitingBytes: Int
        /// The number of starting tasks that the agents of one tenant share. The default is 16. See ``TenantLoads``.
        package var tenantStarts: Int

        package init(
            window: Int = 1_000_000, waitingRecords: Int = 200_000, waitingBytes: Int = 128 << 20,
            tenantStarts: Int = 16
        ) {
            self.tenantStarts = max(tenantStarts, 1)
            self.window = max(window, 1)
            self.waitingRecords = max(waitingRecords, 1)
            self.waitingBytes = max(waitingBytes, 1)
        }
    }

    /// A record to process.
    package struct Ticket: Sendable {
        package fileprivate(set) var record: ConsumedRecord
        /// The decoded task, or `nil` if the record is not a valid task.
        package fileprivate(set) var task: AgentTask?
        /// Whether the record may have been delivered before. This is true if it already existed when this worker
        /// started to read the partition. Later records are new to all workers.
        package let mayBeRedelivery: Bool
        /// The number of the partition assignment in which the record was read.
        let assignment: Int
        /// The size of the task's input in bytes, even if the input was dropped.
        fileprivate let inputSize: Int
        /// The name of the task's agent, or `nil` if this worker does not have it or postpones the task.
        fileprivate(set) var agent: String?
        /// Whether the worker postpones the task instead of running it.
        fileprivate(set) var isPostponed = false
        /// Whether the task's input was dropped to save memory.
        fileprivate(set) var needsInput = false
        /// The generation of the agent's ``AdaptiveLimit`` when the record was dequeued.
        fileprivate var generation = 0

        var tenant: Tenant { Tenant(owning: task?.workflowId ?? "") }
        /// Only a workflow publishes a task again. Work without a tenant is trusted, and suspects are few.
        fileprivate var canBePostponed: Bool { !isPostponed && task?.workflow != nil && tenant != .none && !isSuspect }
        fileprivate var crashes: Int32 { task?.crashes ?? 0 }
        var isSuspect: Bool { crashes >= Quarantine<Ticket>.threshold }
        /// For a suspect's last attempt, the time for which no other task must have started before it starts.
        /// Otherwise, another poison task that has just started could cause the crash that fails this one.
        var isolationDelay: Duration? {
            let delay = Duration.milliseconds(max(task?.crashMilliseconds ?? 0, 0))
            let isLast = crashes >= Quarantine<Ticket>.maximumCrashes - 1
            return isLast && delay + probation <= TaskBoard.longestHold ? delay : nil
        }
        /// The time after which a suspect has proved harmless. The margin grows with each attempt, so that a wrong
        /// estimate cannot clear a poison task again and again.
        var probation: Duration {
            .milliseconds(task?.crashMilliseconds ?? 0)
                + .seconds(task.map { Int($0.attempts) - Int($0.postponements) } ?? 0)
        }

        fileprivate mutating func dropInput() {
            record.value = nil
            task?.input = ""
        }

        /// Moves the ticket to the queue of no agent, where it does not wait for the slots of running tasks.
        fileprivate mutating func postpone() {
            dropInput()
            needsInput = false
            agent = nil
            isPostponed = true
        }
    }

    /// The processing phase of a dequeued record.
    enum Phase {
        /// The record occupies one of its agent's slots.
        case active
        /// The record occupies one of its agent's slots and a place in the quarantine.
        case probation
        /// The result is waiting for the broker's acknowledgement.
        case writing
        /// The record is waiting for another worker that has started its task.
        case observing
    }

    /// The queue and the slots of one agent.
    struct AgentState {
        fileprivate var queue = FairQueue<Ticket>()
        fileprivate(set) var limit: AdaptiveLimit
        private(set) var active = 0
        fileprivate var writing = 0
        /// The number of slots that each tenant occupies. Tasks without a tenant are not counted.
        private var activeByTenant: [Tenant: Int] = [:]

        init(limit: AdaptiveLimit) { self.limit = limit }

        /// The number of slots that keep one tenant's long tasks from stopping all other tenants.
        private var reservedSlots: Int { max(limit.current / 8, 1) }
        /// The number of slots that one tenant can occupy.
        private var tenantLimit: Int { limit.current < 4 ? limit.current : limit.current - reservedSlots }

        /// Removes the next ticket whose tenant is admitted and has not reached its limit.
        fileprivate mutating func popFirst(where isAdmitted: (Tenant) -> Bool) -> Ticket? {
            queue.popFirst { [activeByTenant, tenantLimit] in
                activeByTenant[$0, default: 0] < tenantLimit && isAdmitted($0)
            }
        }

        /// Records that a ticket has taken a slot, with a `change` of 1, or has freed it, with -1.
        fileprivate mutating func changeActive(by change: Int, for ticket: Ticket) {
            active += change
            let tenant = ticket.tenant
            guard tenant != .none else { return }
            let count = activeByTenant[tenant, default: 0] + change
            activeByTenant[tenant] = count == 0 ? nil : count
        }

        fileprivate var hasFreeSlot: Bool {
            let unwrittenLimit = limit.current * TaskBoard.maximumUnwritten
            guard active >= limit.current else { return active + writing < unwrittenLimit }
            guard active < limit.maximum else { return false }
            // A rate limit has lowered the limit. The running tasks of one tenant must not take the reserved slots.
            let others = active - (activeByTenant.values.max() ?? 0)
            return others < reservedSlots && others + writing < unwrittenLimit
        }
    }

    /// The maximum number of unacknowledged results per slot.
    ///
    /// If a slot waited for each acknowledgement, fast agents would be limited to one task per round trip, and their
    /// results would be sent in many small batches.
    static let maximumUnwritten = 8
    /// The number of slots for postponed tasks and for records that belong to no agent of this worker.
    private static let otherSlots = 256
    /// The longest time for which all other tasks are held back.
    private static let longestHold = Duration.seconds(40)
    /// The size up to which an input is always kept in memory, in bytes.
    private static let smallInput = 512
    /// The number of records below which an agent's queue counts as short.
    private static let shortQueue = 64

    private struct Partition {
        var window = OffsetWindow()
        var isPaused = false
        /// The partition's end offset when this worker started to read it.
        var firstEnd: Int64?
        /// The number of records that were added since the last search for tasks that hold back the offset.
        var addedCount = 0
    }

    private let limits: Limits
    private var partitions: [TopicPartition: Partition] = [:]
    /// The state of each agent. The `nil` entry holds invalid records, postponed tasks and tasks for agents that this
    /// worker does not have.
    private(set) var agentStates: [String?: AgentState]
    private var quarantine = Quarantine<Ticket>()
    private var tenantLoads: TenantLoads
    private var assignment = 0
    /// Whether a suspect is making its last attempt, during which no other task starts.
    private var isHoldingTasks = false
    /// The number of queued records of each agent that has any, including its suspects.
    private var backlog: [String?: Int] = [:]
    private var waitingBytes = 0
    /// The part of `waitingBytes` that each tenant uses for tasks that can still be postponed.
    private var bytesByTenant: [Tenant: Int] = [:]
    private var hasTooManyRecords = false
    private var hasTooManyBytes = false
    /// The phases of the dequeued records by offset, including those of revoked partitions.
    private var running: [TopicPartition: [Int64: Phase]] = [:]

    /// Creates a board with one queue for each agent.
    ///
    /// - Parameter agents: The maximum number of concurrent tasks of each agent, by name.
    package init(limits: Limits, agents: [String: Int] = [:]) {
        self.limits = limits
        // A tenant can fill the slots of any one agent with small tasks, but not those of several agents.
        tenantLoads = TenantLoads(
            sharedStarts: limits.tenantStarts,
            maximumWeight: max(agents.values.max() ?? 0, AgentWorkerConfiguration.defaultConcurrency))
        agentStates = [nil: AgentState(limit: AdaptiveLimit(maximum: TaskBoard.otherSlots))]
        for (agent, concurrency) in agents {
            agentStates[agent] = AgentState(limit: AdaptiveLimit(maximum: concurrency))
        }
    }

    package var waitingCount: Int { backlog.values.reduce(0, +) }

    /// The agents that have queued records.
    var agentsWithBacklog: [String?] { Array(backlog.keys) }

    /// Starts tracking newly assigned partitions.
    package mutating func assign(_ assigned: [TopicPartition]) {
        assignment += 1
        for partition in assigned { partitions[partition] = Partition() }
    }

    /// Drops the queued records of these partitions. Running records continue and still count for ``committable(in:)``.
    package mutating func drain(_ revoked: [TopicPartition]) {
        let revoked = Set(revoked)
        for ticket in removeQueued() where !revoked.contains(ticket.record.topicPartition) { enqueue(ticket) }
    }

    /// Empties all queues, and returns their tickets in the order in which they would have started.
    private mutating func removeQueued() -> [Ticket] {
        var tickets = quarantine.removeWaiting()
        for agent in agentStates.keys {
            while let ticket = agentStates[agent]?.queue.popFirst() { tickets.append(ticket) }
        }
        backlog = [:]
        waitingBytes = 0
        bytesByTenant = [:]
        return tickets
    }

    /// Stops tracking these partitions. Their running records continue, and count again if the partitions are
    /// reassigned.
    package mutating func remove(_ lost: [TopicPartition]) {
        drain(lost)
        for partition in lost { partitions[partition] = nil }
    }

    /// Stops tracking all partitions, for use after the consumer has failed.
    package mutating func removeAll() {
        remove(Array(partitions.keys))
    }

    /// Queues a record, unless it is a duplicate or its partition is not assigned.
    ///
    /// - Parameters:
    ///   - record: The consumed record.
    ///   - task: The decoded task, or `nil` if the record is not a valid task.
    ///   - end: The partition's end offset, if it is known.
    package mutating func add(_ record: ConsumedRecord, task: AgentTask? = nil, end: @autoclosure () -> Int64? = nil) {
        let place = record.topicPartition
        guard partitions[place]?.window.begin(record.offset) == true else { return }
        let firstEnd = partitions[place]?.firstEnd ?? end() ?? .max
        partitions[place]?.firstEnd = firstEnd
        // The task has been running since before a rebalance. That run will also finish this record.
        if running[place]?[record.offset] != nil { return }
        var ticket = Ticket(
            record: record, task: task, mayBeRedelivery: record.offset < firstEnd, assignment: assignment,
            inputSize: task?.input.utf8.count ?? 0,
            agent: task.flatMap { agentStates[$0.agent] == nil ? nil : $0.agent })
        if ticket.canBePostponed, exceedsTenantsShare(ticket) {
            ticket.postpone()
        } else if waitingBytes >= limits.waitingBytes / 2, let task, task.workflow != nil,
            task.input.utf8.count > TaskBoard.smallInput
        {
            ticket.dropInput()
            ticket.needsInput = true
        }
        enqueue(ticket)
        postponeOvertakenTasks(after: record)
    }

    /// Returns whether a ticket's tenant has no room left for it.
    ///
    /// A little more room is kept for high priorities and for agents with short queues, so that a tenant's bulk work
    /// does not delay its conversations.
    private func exceedsTenantsShare(_ ticket: Ticket) -> Bool {
        let isUrgent = ticket.task?.priority ?? 0 > 0 || backlog[ticket.agent, default: 0] < TaskBoard.shortQueue
        return bytesByTenant[ticket.tenant, default: 0] >= limits.waitingBytes / 16 * (isUrgent ? 13 : 12)
    }

    /// Postpones the queued tasks of tenants that a quarter of the window has overtaken, so that the window cannot
    /// fill.
    ///
    /// The search visits every queued task, so it runs only a few times per window.
    private mutating func postponeOvertakenTasks(after newest: ConsumedRecord) {
        let place = newest.topicPartition
        let distance = max(limits.window / 4, 1)
        partitions[place]?.addedCount += 1
        guard partitions[place]?.addedCount ?? 0 >= distance, partitions[place]?.window.count ?? 0 > distance else {
            return
        }
        partitions[place]?.addedCount = 0
        for var ticket in removeQueued() {
            let isOvertaken = ticket.record.topicPartition == place && newest.offset - ticket.record.offset >= distance
            if isOvertaken, ticket.canBePostponed { ticket.postpone() }
            enqueue(ticket)
        }
    }

    /// Counts the memory of a ticket that joins a queue, with a `change` of 1, or leaves it, with -1.
    private mutating func changeWaitingBytes(by change: Int, for ticket: Ticket) {
        let bytes = change * TaskBoard.size(ticket)
        waitingBytes += bytes
        guard ticket.canBePostponed else { return }
        let total = bytesByTenant[ticket.tenant, default: 0] + bytes
        bytesByTenant[ticket.tenant] = total == 0 ? nil : total
    }

    private mutating func enqueue(_ ticket: Ticket) {
        changeWaitingBytes(by: 1, for: ticket)
        backlog[ticket.agent, default: 0] += 1
        guard !ticket.isSuspect else { return quarantine.append(ticket, crashes: ticket.crashes) }
        let task = ticket.task
        agentStates[ticket.agent]?.queue.append(
            ticket, tenant: ticket.tenant, priority: task?.priority ?? 0,
            key: task?.fairnessKey ?? "")
    }

    /// Records that the consumer has reached the end of a partition. `nextOffset` is past any transaction markers.
    package mutating func reachedEnd(of place: TopicPartition, nextOffset: Int64) {
        guard var partition = partitions[place] else { return }
        partition.window.reachedEnd(nextOffset)
        partition.firstEnd = min(partition.firstEnd ?? nextOffset, nextOffset)
        partitions[place] = partition
    }

    /// Removes the next record from an agent's queue and gives it a slot, if one is free.
    ///
    /// - Parameter agent: The agent's name, or `nil` for postponed tasks and the records that belong to no agent of
    ///   this worker.
    package mutating func dequeue(for agent: String? = nil) -> Ticket? {
        guard !isHoldingTasks, agentStates[agent]?.hasFreeSlot == true,
            var ticket = quarantine.start(where: { $0.agent == agent }) ?? popFirst(for: agent)
        else { return nil }
        if let agent {
            tenantLoads.add(ticket.record, tenant: ticket.tenant, agent: agent, inputSize: ticket.inputSize)
        }
        changeWaitingBytes(by: -1, for: ticket)
        backlog[agent] = backlog[agent].flatMap { $0 > 1 ? $0 - 1 : nil }
        agentStates[agent]?.changeActive(by: 1, for: ticket)
        ticket.generation = agentStates[agent]?.limit.generation ?? 0
        running[ticket.record.topicPartition, default: [:]][ticket.record.offset] =
            ticket.isSuspect ? .probation : .active
        isHoldingTasks = ticket.isolationDelay != nil
        return ticket
    }

    private mutating func popFirst(for agent: String?) -> Ticket? {
        agentStates[agent]?.popFirst { [tenantLoads] tenant in
            agent.map { tenantLoads.admits(tenant, agent: $0) } ?? true
        }
    }

    /// Records that a dequeued record is no longer starting, so that the next one of its tenant can start.
    mutating func endStart(of ticket: Ticket) {
        tenantLoads.endStart(of: ticket.record)
    }

    /// Moves a dequeued record to a later phase, or forgets it if the phase is `nil`.
    mutating func move(_ ticket: Ticket, to phase: Phase?) {
        let place = ticket.record.topicPartition
        let offset = ticket.record.offset
        switch running[place]?[offset] {
        case nil: return
        case .probation:
            endProbation(of: ticket)
            agentStates[ticket.agent]?.changeActive(by: -1, for: ticket)
        case .active: agentStates[ticket.agent]?.changeActive(by: -1, for: ticket)
        case .writing: agentStates[ticket.agent]?.writing -= 1
        case .observing: break
        }
        tenantLoads.remove(ticket.record)
        if phase == .writing { agentStates[ticket.agent]?.writing += 1 }
        running[place]?[offset] = phase
        if running[place]?.isEmpty == true { running[place] = nil }
    }

    /// Frees a suspect's place in the quarantine. The record keeps its slot.
    mutating func endProbation(of ticket: Ticket) {
        let place = ticket.record.topicPartition
        let offset = ticket.record.offset
        guard running[place]?[offset] == .probation else { return }
        running[place]?[offset] = .active
        quarantine.finish(crashes: ticket.crashes)
        isHoldingTasks = false
    }

    /// Lowers the concurrency of a record's agent, because a provider has answered with a rate limit error.
    mutating func recordRateLimit(of ticket: Ticket, at now: ContinuousClock.Instant) {
        let active = agentStates[ticket.agent]?.active ?? 0
        agentStates[ticket.agent]?.limit.recordRejection(generation: ticket.generation, running: active, at: now)
    }

    /// Raises the concurrency of a record's agent if a rate limit has lowered it.
    mutating func recordSuccess(of ticket: Ticket, at now: ContinuousClock.Instant) {
        agentStates[ticket.agent]?.limit.recordSuccess(at: now)
    }

    /// Marks a record as no longer running.
    ///
    /// Pass `true` for `isDone` if the result was acknowledged. Otherwise the record was abandoned and must be
    /// redelivered.
    package mutating func finish(_ ticket: Ticket, isDone: Bool) {
        move(ticket, to: nil)
        if isDone { partitions[ticket.record.topicPartition]?.window.finish(ticket.record.offset) }
    }

    /// Returns whether this worker is running or finishing a task of these partitions, or of any partition for `nil`.
    package func isRunning(_ places: [TopicPartition]? = nil) -> Bool {
        (places ?? Array(running.keys)).contains { running[$0]?.values.contains { $0 != .observing } == true }
    }

    /// Returns the offsets that are ready to be committed.
    ///
    /// - Parameter places: The partitions to include, or `nil` for all partitions.
    package func committable(in places: [TopicPartition]? = nil) -> [TopicPartition: Int64] {
        guard let places else { return partitions.compactMapValues(\.window.committable) }
        return Dictionary(uniqueKeysWithValues: Set(places).map { ($0, partitions[$0]?.window.committable) })
            .compactMapValues { $0 }
    }

    /// Records that these offsets have been committed.
    package mutating func committed(_ offsets: [TopicPartition: Int64]) {
        for (place, offset) in offsets { partitions[place]?.window.committed(offset) }
    }

    /// Returns the partitions to pause and to resume. To avoid flapping, full queues must drain by some margin
    /// before reading resumes.
    package mutating func pausing() -> (pause: [TopicPartition], resume: [TopicPartition]) {
        hasTooManyRecords = hasEnough(hasTooManyRecords ? limits.waitingRecords / 2 + 1 : limits.waitingRecords)
        hasTooManyBytes = hasTooManyBytes ? waitingBytes > bytesToResumeAt : waitingBytes >= limits.waitingBytes
        var pause: [TopicPartition] = []
        var resume: [TopicPartition] = []
        for (place, partition) in partitions {
            let mustPause = hasTooManyRecords || hasTooManyBytes || partition.window.count >= limits.window
            guard mustPause != partition.isPaused else { continue }
            partitions[place]?.isPaused = mustPause
            if mustPause { pause.append(place) } else { resume.append(place) }
        }
        return (pause.sorted(), resume.sorted())
    }

    /// The size of the queues at which reading resumes. It does not depend on the largest tenant's tasks to finish.
    private var bytesToResumeAt: Int {
        max(limits.waitingBytes / 2, (bytesByTenant.values.max() ?? 0) + limits.waitingBytes / 8)
    }

    /// Returns whether every agent's queue, or else the `nil` queue, has at least `count` records.
    private func hasEnough(_ count: Int) -> Bool {
        if backlog[nil, default: 0] >= count { return true }
        return agentStates.count > 1 && backlog.count { $0.key != nil && $0.value >= count } == agentStates.count - 1
    }

    private static func size(_ ticket: Ticket) -> Int {
        // The constant covers the ticket itself and the other fields of its task.
        let fixed = (ticket.record.key?.count ?? 0) + 600
        guard let task = ticket.task else { return fixed + (ticket.record.value?.count ?? 0) }
        if let value = ticket.record.value { return fixed + 2 * value.count }
        // The input was dropped, but users also influence the length of these fields.
        let fields = [task.taskId, task.workflowId, task.agent, task.fairnessKey, task.caller ?? ""]
        return fields.reduce(fixed) { $0 + $1.utf8.count }
    }
}
