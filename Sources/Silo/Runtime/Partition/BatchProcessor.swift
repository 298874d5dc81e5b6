import Logging
import Metrics
import OrchestraAvro
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraRecords

/// Processes a partition's batches: it prepares the inputs, runs the turns, commits, and publishes the results. It also
/// handles failed transactions.
final class BatchProcessor: PartitionComponent {
    let host: PartitionHost
    private let storage: PartitionStorage
    private let batches: BatchExecutor
    /// Whether a batch is waiting for its turns.
    private var awaitsTurns = false

    init(host: PartitionHost, storage: PartitionStorage) {
        self.storage = storage
        self.host = host
        batches = BatchExecutor(context: host.context, logger: host.logger, turns: TenantTurns(context: host.context))
    }

    /// Whether turns are running, and so need ticks.
    var runsTurns: Bool { awaitsTurns || batches.turns.hasBackgroundJobs }

    var abandonedTurnCount: Int { batches.turns.abandonedCount }

    /// Abandons overdue turns, splits a batch that has waited too long, and collects the finished turns of backlogs.
    func tick(at instant: ContinuousClock.Instant) {
        guard runsTurns else { return }
        for grain in batches.turns.abandonOverdueTurns(at: instant) {
            context.metrics.abandonedTurns.increment()
            logger.error(
                "A turn took too long and was abandoned",
                metadata: ["grain": "\(grain)", "stillRunning": "\(batches.turns.abandonedCount)"])
        }
        batches.turns.leaveSlowTenantsBehind(at: instant)
        for tenant in partition.backlogs.runningTenants {
            guard let jobs = batches.turns.takeFinishedJobs(of: tenant) else { continue }
            partition.finishTurns(of: tenant, jobs: jobs, at: instant)
            host.work.notify()
        }
    }

    /// Stops the turns of all backlogs, because the partition is no longer served.
    func discardBackgroundTurns() {
        batches.turns.discardBackgroundJobs()
        host.reservedInBacklogs = [:]
    }

    /// Runs a batch and commits it.
    ///
    /// - Returns: An error if the partition can no longer be served, or `nil`.
    func run(_ batch: Batch, _ producer: any TransactionSink) async -> KafkaError? {
        defer { context.commitWindow.leave(partition: host.number) { partition.hasUncommittedTurns(of: $0) } }
        guard batch.isSuspect else { return await runNow(batch, producer) }
        // The process runs one suspect input at a time, so that a crash can be attributed to it.
        return await context.suspectGate.enter {
            var batch = batch
            do throws(KafkaError) {
                try await recordSuspect(&batch, producer)
            } catch {
                return handle(error, of: batch)
            }
            return await runNow(batch, producer)
        }
    }

    private func runNow(_ batch: Batch, _ producer: any TransactionSink) async -> KafkaError? {
        if batch.isWithoutInput, !batch.commitsPositions {
            // Positions that only moved past control markers are not worth a transaction yet.
            partition.publishPositions(of: batch, at: context.clocks.monotonic()).send()
            requestTick()
            return nil
        }
        let epoch = epoch
        host.reserved = TenantUsage()
        if case .backlog(let tenant) = batch.source { host.reservedInBacklogs[tenant] = nil }
        let admission = StorageAdmission(batch, limits: partition.limits) { siloUsage(of: $0) }
        host.reserved = admission.reserved
        defer { host.reserved = TenantUsage() }
        switch await runTurns(of: batch, admission) {
        case .undecoded(let index):
            // Requeue that record and all later ones, and run the batch without them.
            var rest = batch
            partition.requeue(&rest, from: index, at: context.clocks.monotonic())
            requestTick()
            return rest.events.isEmpty && rest.calls.isEmpty ? nil : await runNow(rest, producer)
        case .notResident(let grains):
            // Finished jobs must not run again only because their grains were evicted in the meantime.
            let canPostpone = partition.canSplit(batch) && batch.finishedJobs == nil
            let divisible = canPostpone ? batch.divisibleTenants : []
            let skipped: PartitionStorage.SkippedGrains
            do {
                skipped = try await storage.load(grains, skipsLarge: partition.canWaitForLoad(batch)) {
                    divisible.contains($0)
                }
            } catch {
                return error
            }
            if let grain = skipped.large.first {
                let tenant = Tenant(owning: grain.key)
                if batch.finishedJobs != nil { host.reservedInBacklogs[tenant] = admission.reserved[tenant] }
                context.metrics.splitBatches.increment()
                partition.postpone(batch, untilLoaded: grain).send()
                host.largeGrainDemand.notify()
                return nil
            }
            if skipped.overTenantLimit.isEmpty { return await runNow(batch, producer) }
            postpone(Set(skipped.overTenantLimit.map { Tenant(owning: $0.key) }), in: batch, because: .tooLarge)
            return nil
        case .oversized(let tenants):
            postpone(tenants, in: batch, because: .tooLarge)
            return nil
        case .done(.success(let output)): return await commit(output, batch: batch, producer: producer, epoch: epoch)
        // Every record type is registered before a partition is served, so only a bug in Orchestra leads here.
        case .done(.failure(let error)): return .closed("The batch cannot be encoded: \(error)")
        case .split(let results):
            for tenant in results.slowTenants {
                host.reservedInBacklogs[tenant] = admission.reserved[tenant]
                logger.debug("The turns of a tenant continue in its backlog", metadata: ["tenant": "\(tenant.name)"])
            }
            context.metrics.splitBatches.increment()
            partition.split(
                batch, leavingBehind: results.slowTenants, finishedJobs: results.finishedJobs,
                at: context.clocks.monotonic())
            return nil
        case .blocked(let jobs):
            wait(batch, for: jobs)
            return nil
        }
    }

    /// Commits a record that an input is about to run alone.
    ///
    /// If the input crashes this process, the next owner finds the record and eventually treats the input as a poison
    /// message. Otherwise the input would crash one silo after another forever.
    private func recordSuspect(_ batch: inout Batch, _ producer: any TransactionSink) async throws(KafkaError) {
        guard let name = batch.inputName else { return }
        let suspect = SuspectInput(
            input: name, crashCount: 0, silo: context.origin.nodeID, generation: context.generation)
        let wall = context.clocks.wall()
        let (progress, crashCount) = partition.progress(with: suspect, at: wall)
        batch.markAsPoison(after: crashCount)
        logger.warning(
            "Running an input alone because owners of this partition have crashed repeatedly",
            metadata: ["input": "\(name)", "ended": "\(crashCount)"])
        let record: ProducerRecord
        do {
            record = context.origin.stateRecord(.progress, try context.origin.codec.encode(progress))
        } catch {
            throw .closed("The partition's progress cannot be encoded: \(error)")
        }
        try await producer.commit(TransactionBatch(records: [record]))
        partition.state.restore(.progress(progress))
        storage.didCommit([ChangelogChange(.progress(progress), value: record.value)])
        batch.isolation = .recorded
    }

    /// Commits and publishes a batch's output. `epoch` is the lease's epoch at the time when the turns started.
    private func commit(
        _ output: BatchOutput, batch: Batch, producer: any TransactionSink, epoch: Int
    ) async -> KafkaError? {
        let checkpoint = storage.pendingCheckpoint
        if let transaction = output.transaction {
            let start = context.clocks.monotonic()
            partition.committing = output.changed
            do throws(KafkaError) {
                try await producer.commit(transaction)
            } catch {
                return handle(error, of: batch)
            }
            let duration = context.clocks.monotonic() - start
            context.metrics.commitTime.recordNanoseconds(duration.nanoseconds)
            context.metrics.batchSize.record(batch.inputCount)
            logger.trace(
                "Committed a batch",
                metadata: [
                    "sequence": "\(output.progress.sequence)", "inputs": "\(batch.inputCount)",
                    "records": "\(transaction.records.count)", "microseconds": "\(duration.nanoseconds / 1_000)",
                ])
        } else if !output.rejections.isEmpty || !output.replies.isEmpty {
            // These replies come from memory without a commit, so they need the lease, as queries do.
            let deadline = context.clocks.monotonic() + ServingLease.duration
            guard await context.lease.waitUntilHeld(deadline: deadline) else {
                return KafkaError(kind: .timedOut, name: "_TIMED_OUT", message: "Kafka is not accepting heartbeats.")
            }
            guard hasLease(in: epoch) else {
                return KafkaError(
                    kind: .fenced, name: "_FENCED", message: "The turns used the state of an earlier epoch.",
                    isAlreadyLogged: true)
            }
        }
        publish(output, batch)
        if output.transaction != nil { storage.didCommit(output.changes, after: checkpoint) }
        return nil
    }

    /// Makes the committed state, positions and replies visible.
    private func publish(_ output: BatchOutput, _ batch: Batch) {
        partition.publish(output, of: batch).send()
        // There may be new reminders.
        requestTick()
        report(output)
    }

    private func report(_ output: BatchOutput) {
        context.metrics.turns.increment(by: Int64(output.turnCount))
        let failures = output.deadLetters.count + output.rejections.count + output.reportedFailures
        if failures > 0 { context.metrics.turnFailures.increment(by: Int64(failures)) }
        guard !output.deadLetters.isEmpty else { return }
        context.metrics.deadLetters.increment(by: Int64(output.deadLetters.count))
        for (code, reason) in output.deadLetters {
            logger.warning("An input became a dead letter", metadata: ["code": "\(code)", "reason": "\(reason)"])
        }
    }

    // MARK: Turns

    // Not inlined, so that `basis` is released when the function returns.
    @inline(never) private func runTurns(of batch: Batch, _ admission: StorageAdmission) async -> BatchExecutor.Outcome
    {
        let start = now
        let basis = partition.basis(for: batch, at: start)
        awaitsTurns = true
        defer {
            awaitsTurns = false
            context.metrics.turnTime.recordNanoseconds((context.clocks.monotonic() - start.instant).nanoseconds)
        }
        requestTick()
        if batch.finishedJobs == nil, batch.fits(in: PartitionHost.smallSize) {
            return await batches.run(batch, basis: basis, admission: admission)
        }
        return await executor.offload { [batches] in await batches.run(batch, basis: basis, admission: admission) }
    }

    // MARK: Delays and failures

    /// Leaves the inputs of tenants to later batches of their backlogs.
    private func postpone(_ tenants: Set<Tenant>, in batch: Batch, because reason: TenantBacklog.Postponement) {
        context.metrics.splitBatches.increment()
        partition.postpone(inputsOf: tenants.sorted { $0.name < $1.name }, in: batch, because: reason).send()
    }

    /// Postpones a batch because data that one of its turns needs cannot be read yet.
    private func wait(_ batch: Batch, for jobs: [GrainJob]) {
        let blocked = jobs.filter { $0.blocked != nil }
        if let first = blocked.first, let error = first.blocked {
            logger.warning(
                "Waiting for data that a turn needs but cannot read yet",
                metadata: ["grain": "\(first.grain)", "error": "\(error)"])
        }
        let isBlockedByAnotherGrain = blocked.allSatisfy(\.isBlockedByAnotherGrain)
        let instant = context.clocks.monotonic()
        let tenants = Set(blocked.map { Tenant(owning: $0.grain.key) })
        if isBlockedByAnotherGrain, partition.canWaitInBacklogs(tenants, of: batch) {
            postpone(tenants, in: batch, because: .obstructed(until: instant + Partition.unavailableBackoff))
        } else {
            partition.wait(batch, isBlockedByAnotherGrain: isBlockedByAnotherGrain, at: instant)
        }
        requestTick()
    }

    /// Handles the failure of a batch's transaction.
    ///
    /// - Returns: An error if the partition can no longer be served, or `nil`.
    private func handle(_ error: KafkaError, of batch: Batch) -> KafkaError? {
        context.metrics.aborts.increment()
        switch CommitFailure(error) {
        case .ownershipInDoubt: break
        case .abortedByTransport:
            logger.log(
                level: error.level(.warning), "A transaction was aborted and will be retried",
                metadata: ["error": "\(error)"])
        case .abortedByContent:
            logger.warning(
                "A transaction was aborted because of its content",
                metadata: [
                    "error": "\(error)", "times": "\(batch.contentAborts + 1)",
                    "inputs": "\(batch.inputCount)",
                ])
        }
        partition.abandonCommit().send()
        requestTick()
        return partition.failed(batch, error, at: context.clocks.monotonic())
    }
}

extension Duration {
    /// The duration in whole nanoseconds. Use it only for measured durations, which cannot overflow.
    var nanoseconds: Int64 { components.seconds * 1_000_000_000 + components.attoseconds / 1_000_000_000 }
}
