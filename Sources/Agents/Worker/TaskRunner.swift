import Logging
import Metrics
import OrchestraAgents
import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraRecords
import OrchestraWorkflows
import ServiceLifecycle
import Synchronization

/// Decodes a record, runs its task, and returns the records to publish.
struct TaskRunner: Sendable {
    /// The records to publish before a record is finished.
    typealias Output = (result: AgentResult, letter: DeadLetter?)

    enum Decision {
        case run(AgentTask)
        /// The workflow must publish the task again later. The task has no input.
        case postpone(AgentTask)
        /// Another worker has started the task.
        case observe(AgentTask, lease: String)
        /// The record is invalid, or its workflow no longer needs a result.
        case skip
    }

    /// The time in the queue after which a task's workflow may well have been cancelled.
    private static let longQueueTime = Duration.seconds(1)
    private static let retryDelay = Duration.seconds(1)
    private static let firstPostponement = Duration.seconds(10)
    private static let longestPostponement = Duration.seconds(320)

    let configuration: AgentWorkerConfiguration
    let execution: TaskExecution
    let codec: RecordCodec
    let writer: ResultWriter
    let metrics: WorkerMetrics
    let logger: Logger

    /// Decides what to do with a record, and takes the lease of a task that this worker must run.
    ///
    /// - Throws: ``TaskAbandoned`` if the surrounding task was cancelled. The record must then be redelivered.
    func decide(_ ticket: TaskBoard.Ticket) async throws(TaskAbandoned) -> Decision {
        let found = if let task = ticket.task { task } else { try await retryDecoding(ticket.record) }
        guard var task = found else { return .skip }
        var isNeeded = true
        if ticket.mayBeRedelivery {
            isNeeded = await isAwaited(task)
        } else if task.workflow != nil, !ticket.isPostponed,
            task.createdAt.advanced(by: TaskRunner.longQueueTime) < .now
        {
            isNeeded = await configuration.isAwaited(task) ?? true
        }
        guard isNeeded else {
            logger.debug("Skipping a task that its workflow no longer needs", metadata: ["task": "\(task.taskId)"])
            return .skip
        }
        // A postponed task needs a lease too, or the partition's next owner could run it before the workflow knows.
        func start() -> Decision { ticket.isPostponed ? .postpone(task) : .run(task) }
        // Only workflows can say whether they have received a result, so the tasks of other grains have no leases.
        guard let leases = configuration.leases, task.workflow != nil else { return start() }
        // The delay precedes the lease, so that a crash during it does not count against this task.
        if let delay = ticket.isolationDelay { try await TaskAbandoned.sleep(for: delay) }
        var claim = await leases.claim(ticket, task)
        while claim == nil, ticket.needsInput || isCostly(task) {
            guard !task.hasExpired else { return .skip }
            try await TaskAbandoned.sleep(for: TaskRunner.retryDelay)
            claim = await leases.claim(ticket, task)
        }
        switch claim {
        case .notNeeded: return .skip
        case .held(let lease): return .observe(task, lease: lease)
        case .granted(let input): task.input = input ?? task.input
        case nil: break
        }
        leases.begin(ticket, task)
        return start()
    }

    /// Makes one attempt of a task.
    ///
    /// - Throws: ``TaskAbandoned`` if the surrounding task was cancelled.
    func run(_ task: AgentTask, from record: ConsumedRecord) async throws(TaskAbandoned) -> Output {
        metrics.recordStart(of: task)
        let (result, failure) = try await execution.run(task)
        let letter = failure.map {
            deadLetter(record, code: Topics.failedTaskCode, reason: $0, attempts: result.attempts)
        }
        return (result, letter)
    }

    /// Returns the result that makes a workflow publish a task again.
    ///
    /// The delay doubles with each postponement, but it leaves most of the time until the task's deadline.
    func postpone(_ task: AgentTask) -> Output {
        metrics.postponedTasks.increment()
        var result = execution.interruptedResult(task, "The tenant has too many tasks that are waiting for a worker.")
        result.errorCode = OrchestraError.Code.taskPostponed.rawValue
        let timeLeft = max(task.deadline.duration(since: .now), .zero)
        var backoff = Backoff(
            minimum: TaskRunner.firstPostponement, maximum: min(TaskRunner.longestPostponement, timeLeft / 4),
            failures: Int(task.postponements))
        // The jitter keeps thousands of tasks from coming back at once.
        result.retryAfterMilliseconds = backoff.nextWithJitter().wholeMilliseconds
        return (result, nil)
    }

    /// Waits for the worker that has started a task.
    ///
    /// - Returns: The report of that worker's crash, or `nil` if the workflow no longer needs this attempt.
    /// - Throws: ``TaskAbandoned`` if this worker is stopping.
    func observe(_ task: AgentTask, from record: ConsumedRecord, lease: String) async throws(TaskAbandoned) -> Output? {
        let crashes: Int32?
        do {
            crashes = try await cancelWhenGracefulShutdown {
                try await configuration.leases?.waitForHolder(of: lease, task)
            }
        } catch {
            throw TaskAbandoned()
        }
        guard let crashes else { return nil }
        let worker = TaskLeases.worker(of: lease)
        let maximum = Quarantine<AgentTask>.maximumCrashes
        var result = execution.interruptedResult(task, "The worker \(worker) crashed during the attempt.")
        result.worker = worker
        result.errorCode = OrchestraError.Code.workerCrashed.rawValue
        // The attempt cannot have started before its task or its process.
        result.startedAt = max(task.createdAt, Timestamp(millisecondsSinceEpoch: TaskLeases.startTime(of: lease)))
        guard crashes >= maximum - 1 else { return (result, nil) }
        let code = OrchestraError.Code.poisonMessage.rawValue
        let reason =
            "The task \(task.taskId) of \"\(task.agent)\" has crashed its worker \(maximum) times. Check the log of the "
            + "worker \(worker), fix the cause, and reset the workflow."
        logger.error(
            "A task keeps crashing workers and has failed",
            metadata: ["task": "\(task.taskId)", "agent": "\(task.agent)"])
        result.error = reason
        result.errorCode = code
        result.retryAfterMilliseconds = nil
        return (result, deadLetter(record, code: code, reason: reason, attempts: result.attempts))
    }

    /// Decodes a record, and waits if the schema registry is unavailable.
    ///
    /// - Returns: The task, or the reason why the record is not a valid task.
    func read(_ record: ConsumedRecord) async throws(TaskAbandoned) -> Result<AgentTask, AvroError> {
        do throws(AvroError) {
            let task = try await retry { () async throws(AvroError) -> AgentTask in
                try await decode(record)
            } delay: { error, backoff in
                guard error.isRetriable else { return nil }
                logger.warning("Schema registry is unavailable, delaying the task", metadata: ["error": "\(error)"])
                return backoff.nextWithJitter()
            }
            guard record.key?.elementsEqual(task.workflowId.utf8) == true else {
                throw AvroError(.malformed, "The record's key does not match its workflowId \"\(task.workflowId)\".")
            }
            return .success(task)
        } catch {
            guard !Task.isCancelled else { throw TaskAbandoned() }
            return .failure(error)
        }
    }

    private func decode(_ record: ConsumedRecord) async throws(AvroError) -> AgentTask {
        guard let value = record.value else { throw AvroError(.endOfData, "The record has no value.") }
        guard record.key != nil else { throw AvroError(.malformed, "The record has no key.") }
        if let task = try codec.decodeIfKnown(AgentTask.self, from: value) { return task }
        return try await codec.decode(AgentTask.self, from: value)
    }

    /// Tries again to decode an invalid record, because the registry may have received its schema in the meantime.
    ///
    /// - Returns: The task, or `nil` if the record is still invalid and was published as a dead letter.
    private func retryDecoding(_ record: ConsumedRecord) async throws(TaskAbandoned) -> AgentTask? {
        let error: AvroError
        switch try await read(record) {
        case .success(let task): return task
        case .failure(let failure): error = failure
        }
        logger.warning(
            "Sending an invalid task record to the dead-letter topic",
            metadata: ["place": "\(record.topicPartition)@\(record.offset)", "error": "\(error)"])
        try await writer.write(
            deadLetter(record, code: error.code.rawValue, reason: error.message, attempts: 1), key: record.key)
        return nil
    }

    /// Returns whether a task that may be a redelivery should run.
    private func isAwaited(_ task: AgentTask) async -> Bool {
        while !task.hasExpired {
            if let isAwaited = await configuration.isAwaited(task) { return isAwaited }
            guard isCostly(task) else { return true }
            do { try await Task.sleep(for: TaskRunner.retryDelay) } catch { return true }
        }
        return false
    }

    /// Whether a task must wait while its workflow cannot be reached. For a cheap task, a duplicate run is better than
    /// a delay.
    private func isCostly(_ task: AgentTask) -> Bool { execution.handlers[task.agent]?.isCostly == true }

    private func deadLetter(_ record: ConsumedRecord, code: String, reason: String, attempts: Int32) -> DeadLetter {
        DeadLetter(record, code: code, reason: reason, attempts: attempts, node: configuration.nodeID)
    }
}

extension DeadLetter {
    init(_ record: ConsumedRecord, code: String, reason: String, attempts: Int32, node: String) {
        self.init(
            topic: record.topicPartition.topic, partition: record.topicPartition.partition, offset: record.offset,
            code: code, reason: String(reason.prefix(2000)), attempts: attempts, node: node, at: .now,
            payload: record.value?.prefix(ResultWriter.maximumPayload),
            payloadSize: Int32(clamping: record.value?.count ?? 0))
    }
}

extension TaskAbandoned {
    static func sleep(for duration: Duration) async throws(TaskAbandoned) {
        do { try await Task.sleep(for: duration) } catch { throw TaskAbandoned() }
    }
}

extension Backoff {
    /// Sleeps until the next attempt of an operation that is retried indefinitely.
    mutating func wait() async throws(TaskAbandoned) {
        try await TaskAbandoned.sleep(for: nextWithJitter())
    }
}
