import Logging
import OrchestraAgents
import OrchestraCore
import OrchestraKafka
import OrchestraModels
import OrchestraRecords
import ServiceLifecycle
import Synchronization

/// The state of a worker's membership in its pool's consumer group.
enum GroupMembership: Sendable {
    case outside
    case member
    /// The group is rebalancing. A worker that has no new assignment by the deadline is considered disconnected.
    case rebalancing(until: ContinuousClock.Instant)

    var isMember: Bool {
        switch self {
        case .outside: false
        case .member: true
        case .rebalancing(let end): .now < end
        }
    }
}

/// Consumes a pool's topic, runs the tasks that its ``TaskBoard`` selects, and commits the offsets.
final class PoolMember: Sendable {
    private let configuration: AgentWorkerConfiguration
    private let runner: TaskRunner
    private let dispatcher: TaskDispatcher
    private let logger: Logger
    private let onChange: @Sendable (GroupMembership) -> Void
    private let consumer = Mutex<GroupConsumer?>(nil)
    private let growth: PartitionGrowth
    /// The tasks that were still running at the end of the drain timeout.
    private let interrupted = Mutex<[AgentTask]>([])

    /// Creates a member that calls `onChange` whenever the state of its group membership changes.
    init(
        _ runner: TaskRunner, configuration: AgentWorkerConfiguration, logger: Logger,
        onChange: @escaping @Sendable (GroupMembership) -> Void
    ) {
        self.configuration = configuration
        self.runner = runner
        self.logger = logger
        self.onChange = onChange
        growth = PartitionGrowth(configuration, logger: logger)
        dispatcher = TaskDispatcher(
            limits: configuration.limits,
            agents: runner.execution.handlers.mapValues {
                AgentWorkerConfiguration.concurrency(of: $0, configured: configuration.concurrency)
            })
    }

    /// Runs tasks until graceful shutdown. It then leaves the group, so that other workers take over the queued tasks,
    /// and waits for the running tasks until the drain timeout.
    ///
    /// - Throws: ``OrchestraError`` if the worker cannot continue.
    func run() async throws {
        let outcome: Result<Void, any Error> = await withTaskGroup(of: Bool.self) { group in
            // Each child task returns whether its end also ends the drain.
            group.addTask {
                await withDiscardingTaskGroup { tasks in
                    for await ticket in self.dispatcher.tickets { tasks.addTask { await self.process(ticket) } }
                }
                return true
            }
            group.addTask {
                await withDiscardingTaskGroup { services in
                    services.addTask { await self.commitContinuously() }
                    services.addTask {
                        await self.growth.run {
                            await self.consumer.withLock { $0 }?.rejoin(topics: [self.configuration.pool.topic])
                        }
                    }
                    services.addTask { await self.recordMetrics() }
                    services.addTask { await self.configuration.leases?.renewContinuously() }
                }
                return false
            }
            let outcome: Result<Void, any Error>
            do {
                outcome = .success(try await cancelWhenGracefulShutdown { try await self.consume() })
            } catch {
                outcome = .failure(error)
            }
            dispatcher.close()
            let deadline = ContinuousClock.now + configuration.drainTimeout
            await leave()
            group.addTask {
                try? await Task.sleep(until: deadline)
                return true
            }
            _ = await group.contains(true)
            group.cancelAll()
            return outcome
        }
        await returnInterruptedTasks()
        try outcome.get()
    }

    /// Samples the gauges once per second, which keeps metrics out of the path of each task.
    private func recordMetrics() async {
        repeat { dispatcher.read(runner.metrics.record) } while (try? await Task.sleep(for: .seconds(1))) != nil
    }

    // MARK: Tasks

    private func process(_ ticket: TaskBoard.Ticket) async {
        defer { configuration.leases?.end(ticket) }
        do throws(TaskAbandoned) {
            let output: TaskRunner.Output?
            switch try await decide(ticket) {
            case .skip: output = nil
            case .postpone(let task): output = runner.postpone(task)
            case .run(let task): output = try await run(task, ticket)
            case .observe(let task, let lease):
                dispatcher.update { $0.move(ticket, to: .observing) }
                output = try await runner.observe(task, from: ticket.record, lease: lease)
            }
            if let (result, letter) = output {
                dispatcher.update { board in
                    if result.outcome == .succeeded { board.recordSuccess(of: ticket, at: .now) }
                    board.move(ticket, to: .writing)
                }
                try await runner.writer.write(result, letter: letter)
            }
            finish(ticket, isDone: true)
        } catch {
            finish(ticket, isDone: false)
        }
    }

    /// The time after which a task no longer counts as starting. An unavailable silo therefore slows the starts of a
    /// tenant down, but does not stop them.
    private static let maximumStartTime = Duration.seconds(1)

    /// Decides what to do with a record, and then lets the next task of its tenant start. See ``TenantLoads``.
    private func decide(_ ticket: TaskBoard.Ticket) async throws(TaskAbandoned) -> TaskRunner.Decision {
        guard ticket.tenant != .none else { return try await runner.decide(ticket) }
        // Returning from this method cancels the child task, which ends the start early.
        async let _ = endStartAtTimeoutOrCancellation(ticket)
        return try await runner.decide(ticket)
    }

    private func endStartAtTimeoutOrCancellation(_ ticket: TaskBoard.Ticket) async throws {
        defer { dispatcher.update { $0.endStart(of: ticket) } }
        try await Task.sleep(for: PoolMember.maximumStartTime)
    }

    private func run(_ task: AgentTask, _ ticket: TaskBoard.Ticket) async throws(TaskAbandoned) -> TaskRunner.Output {
        let observer = RateLimitObserver { [dispatcher] in
            dispatcher.update { $0.recordRateLimit(of: ticket, at: .now) }
        }
        let output = await RateLimitObserver.$current.withValue(observer) {
            await withTaskGroup(of: Void.self) { probation in
                if ticket.isSuspect { probation.addTask { await self.endProbation(of: task, ticket) } }
                defer { probation.cancelAll() }
                return try? await runner.run(task, from: ticket.record)
            }
        }
        if let output { return output }
        if task.workflow != nil { interrupted.withLock { $0.append(task) } }
        throw TaskAbandoned()
    }

    /// Clears a suspect that has run for longer than it did before the crashes, unless the task ends first.
    private func endProbation(of task: AgentTask, _ ticket: TaskBoard.Ticket) async {
        guard (try? await Task.sleep(for: ticket.probation)) != nil else { return }
        await configuration.leases?.clearCrashes(of: task)
        dispatcher.update { $0.endProbation(of: ticket) }
    }

    /// Tells workflows to retry the tasks that the drain timeout has interrupted, so that they do not count as crashes.
    private func returnInterruptedTasks() async {
        let tasks = interrupted.withLock { $0 }
        guard !tasks.isEmpty, !Task.isCancelled else { return }
        logger.warning(
            "Tasks did not finish within agent.drain.timeout and will run again", metadata: ["count": "\(tasks.count)"])
        let reason = "The worker \(configuration.nodeID) stopped before the attempt had finished."
        await withTimeout(PoolMember.leaveTimeout) { [runner] in
            await withDiscardingTaskGroup { writes in
                for result in tasks.map({ runner.execution.interruptedResult($0, reason) }) {
                    // A write is abandoned only at the timeout. Its task then counts as a crash and runs again.
                    writes.addTask { try? await runner.writer.write(result, letter: nil) }
                }
            }
        }
    }

    private func finish(_ ticket: TaskBoard.Ticket, isDone: Bool) {
        dispatcher.update { $0.finish(ticket, isDone: isDone) }
        adjustFlow()
    }

    /// Pauses and resumes partitions as the board requests.
    ///
    /// The lock ensures that the consumer applies the board's decisions in order. Otherwise a pause could be applied
    /// after the resume that follows it, and the partition would stall.
    private func adjustFlow() {
        consumer.withLock { consumer in
            guard let consumer else { return }
            let (pause, resume) = dispatcher.update { $0.pausing() }
            if !pause.isEmpty { consumer.pause(pause) }
            if !resume.isEmpty { consumer.resume(resume) }
        }
    }

    // MARK: Consuming

    /// The maximum number of records per poll. It is low because records can be large.
    private static let batchSize = 16

    private func consume() async throws {
        var backoff = Backoff()
        while !Task.isCancelled {
            let consumer: GroupConsumer
            do {
                consumer = try GroupConsumer(
                    configuration.kafka, groupID: configuration.pool.groupID, topics: [configuration.pool.topic],
                    instanceID: configuration.instanceID, sessionTimeout: configuration.sessionTimeout, logger: logger)
            } catch {
                throw OrchestraError(.badConfiguration, error.message, nextStep: error.nextStep, cause: error)
            }
            self.consumer.withLock { $0 = consumer }
            let error = await read(consumer)
            onChange(.outside)
            // `leave` commits the offsets and then closes the consumer.
            if Task.isCancelled { return }
            self.consumer.withLock { $0 = nil }
            dispatcher.update { $0.removeAll() }
            await consumer.close()
            if error.kind == .fenced {
                throw OrchestraError(
                    .conflict, "Another worker with the instance id \(configuration.instanceID) has joined the group.",
                    nextStep: "Give each worker a unique node id.", cause: error)
            }
            if error.isForbidden {
                throw OrchestraError(.badConfiguration, error.message, nextStep: error.nextStep, cause: error)
            }
            logger.error("Consumer failed, creating a new one", metadata: ["error": "\(error)"])
            do { try await backoff.wait() } catch { return }
        }
    }

    /// Reads records until the consumer fails permanently or the task is cancelled.
    private func read(_ consumer: GroupConsumer) async -> KafkaError {
        while true {
            do {
                for event in try await consumer.next(maximumRecords: PoolMember.batchSize) {
                    try await handle(event, consumer)
                }
                adjustFlow()
            } catch let error as KafkaError {
                switch error.kind {
                case .fatal, .fenced, .closed: return error
                default:
                    logger.log(level: error.level(.info), "Waiting for tasks", metadata: ["error": "\(error)"])
                    do { try await Task.sleep(for: .milliseconds(500)) } catch { return .cancelled }
                }
            } catch {
                return .cancelled
            }
        }
    }

    /// Handles one consumer event.
    ///
    /// - Throws: ``TaskAbandoned`` if the worker is stopping. The caller must not accept later records, because a
    ///   commit could then skip this one.
    private func handle(_ event: GroupEvent, _ consumer: GroupConsumer) async throws(TaskAbandoned) {
        switch event {
        case .record(let record):
            // If the schema registry is unavailable, this blocks new records. Accepted tasks continue to run.
            let content = try await runner.read(record)
            dispatcher.update {
                // A record that cannot be decoded is still added, so that it becomes a dead letter.
                $0.add(record, task: try? content.get(), end: consumer.knownEnd(of: record.topicPartition))
            }
        case .endOfPartition(let partition, let nextOffset):
            dispatcher.update { $0.reachedEnd(of: partition, nextOffset: nextOffset) }
        case .assigned(let partitions):
            logger.info("Partitions assigned", metadata: ["count": "\(partitions.count)"])
            dispatcher.update { $0.assign(partitions) }
            growth.didAssign(partitions)
            // A worker with an empty assignment is still a member.
            onChange(.member)
        case .revoked(let partitions):
            // A rebalance waits for unresponsive members until their sessions time out.
            onChange(.rebalancing(until: .now + configuration.sessionTimeout * 2))
            await revoke(partitions, consumer)
        case .lost(let partitions):
            logger.log(
                level: consumer.isKafkaUnavailable ? .debug : .warning, "Partitions lost",
                metadata: ["count": "\(partitions.count)"])
            dispatcher.update { $0.remove(partitions) }
            onChange(.outside)
        }
    }

    /// Drops the queued tasks of revoked partitions, waits briefly for running tasks, and commits the offsets.
    ///
    /// A task that does not finish in time continues to run. The partition's next owner also receives that task,
    /// finds its lease and does not run it.
    private func revoke(_ partitions: [TopicPartition], _ consumer: GroupConsumer) async {
        logger.info("Partitions revoked", metadata: ["count": "\(partitions.count)"])
        dispatcher.update { $0.drain(partitions) }
        await prepareHandoff(of: partitions)
        await commit(dispatcher.read { $0.committable(in: partitions) }, consumer)
        dispatcher.update { $0.remove(partitions) }
    }

    /// Waits briefly for the running tasks of some partitions, or of all for `nil`, and renews the remaining leases.
    private func prepareHandoff(of partitions: [TopicPartition]?) async {
        let deadline = ContinuousClock.now + min(configuration.revocationGrace, configuration.drainTimeout)
        while dispatcher.read({ $0.isRunning(partitions) }), ContinuousClock.now < deadline, !Task.isCancelled {
            try? await Task.sleep(for: .milliseconds(5))
        }
        await configuration.leases?.renew()
    }

    // MARK: Commits

    private func commitContinuously() async {
        while await dispatcher.progress() {
            var pause = configuration.commitInterval
            if let consumer = consumer.withLock({ $0 }) {
                let isCommitted = await commit(dispatcher.read { $0.committable() }, consumer)
                if !isCommitted { pause = max(pause, PoolMember.commitRetryDelay) }
            }
            // The sleep is cancelled when the worker stops. `leave` makes the final commit.
            do { try await Task.sleep(for: pause) } catch { return }
        }
    }

    private static let commitRetryDelay = Duration.seconds(1)

    /// Commits offsets, and returns whether the commit succeeded. The next commit includes offsets that failed.
    ///
    /// If this commit races with the commit of a revocation, the worst outcome is that some records are redelivered.
    @discardableResult
    private func commit(_ offsets: [TopicPartition: Int64], _ consumer: GroupConsumer) async -> Bool {
        guard !offsets.isEmpty else { return true }
        do {
            try await consumer.commit(offsets)
            dispatcher.update { $0.committed(offsets) }
            return true
        } catch {
            logger.log(level: error.level(.info), "Failed to commit offsets", metadata: ["error": "\(error)"])
            return false
        }
    }

    /// The timeout of each final request to Kafka.
    private static let leaveTimeout = Duration.seconds(3)

    private func leave() async {
        guard let consumer = consumer.withLock({ $0 }) else { return }
        await prepareHandoff(of: nil)
        await withTaskGroup(of: Void.self) { group in
            group.addTask {
                await self.commit(self.dispatcher.read { $0.committable() }, consumer)
                await consumer.unsubscribe()
            }
            group.addTask { try? await Task.sleep(for: PoolMember.leaveTimeout) }
            await group.next()
            // Closing the consumer also interrupts a commit that is stuck.
            await consumer.close()
            group.cancelAll()
        }
    }
}

extension KafkaError {
    fileprivate static var cancelled: KafkaError {
        KafkaError(kind: .closed, name: "cancelled", message: "The worker is stopping.")
    }
}
