import GRDB
import Logging
import NIOCore
import OrchestraCore
import OrchestraSQLite

/// The work for one maintenance round, as planned on the event loop.
struct MaintenancePlan: Sendable {
    var retentions: [Retention] = []
    var compactions: [CompactionRound] = []
    /// Whether a burst of writes has just ended.
    var didBurstEnd = false
    /// The interval between two vacuums, or `nil` if this round does not check whether one is due.
    var vacuumInterval: Duration?
    /// Whether to empty the write-ahead log, which still has copies of deleted records.
    var truncatesLog = false
}

// Maintenance removes old data. The event loop periodically selects the logs that need checking. This type then scans
// those logs and deletes rows that clients can no longer read, in small transactions that interleave with client
// writes. A new log start offset is made durable through the committer before the rows below it are deleted.
//
/// Runs retention, compaction and garbage collection in the background, one step at a time.
struct Maintenance: Sendable {
    let core: NIOLoopBound<BrokerCore>
    let eventLoop: any EventLoop
    let pool: DatabasePool
    let interval: Duration
    let logger: Logger

    /// Runs maintenance rounds until the task is cancelled. A step that fails is logged and retried in the next round.
    func run() async {
        while !Task.isCancelled {
            do {
                try await round()
            } catch is CancellationError {
                return
            } catch {
                logger.error("Maintenance failed. Retrying in the next round", metadata: ["error": "\(error)"])
            }
            try? await Task.sleep(for: interval)
        }
    }

    private func round() async throws {
        let plan = try await eventLoop.submit { [core] in core.value.planMaintenance() }.get()
        try await collectGarbage()
        for retention in plan.retentions {
            try Task.checkCancellation()
            try await apply(retention)
        }
        for compaction in plan.compactions {
            try Task.checkCancellation()
            let outcome = try await compaction.run(in: pool)
            let durable = eventLoop.makePromise(of: Void.self)
            eventLoop.execute { [core] in core.value.finish(compaction, outcome) { durable.succeed() } }
            try await wait(for: durable)
            try await CompactionRound.delete(rows: Array(outcome.retiredMarkers.values), in: pool)
        }
        if let interval = plan.vacuumInterval { try await vacuumIfDue(every: interval) }
        if plan.truncatesLog {
            _ = try await pool.writeWithoutTransaction { try $0.checkpoint(.truncate) }
            eventLoop.execute { [core] in core.value.logTruncatedAt = Timestamp.now.millisecondsSinceEpoch }
        }
        // A burst of writes leaves SQLite's page caches full, so release that memory.
        if plan.didBurstEnd { pool.releaseMemory() }
    }

    private func vacuumIfDue(every interval: Duration) async throws {
        do {
            try await pool.writeWithoutTransaction { try $0.vacuumIfDue(every: interval, at: .now) }
        } catch let error as DatabaseError {
            logger.warning(
                "Cannot vacuum the database, so fragments of deleted records remain in it",
                metadata: ["error": "\(error)", "next": "Check the free space in the data directory and in TMPDIR."])
        }
        eventLoop.execute { [core] in core.value.vacuumCheckedAt = Timestamp.now.millisecondsSinceEpoch }
    }

    private func apply(_ retention: Retention) async throws {
        let outcome = try await pool.read { try retention.find(in: $0) }
        let durable = eventLoop.makePromise(of: Void.self)
        eventLoop.execute { [core] in core.value.finish(retention, outcome) { durable.succeed() } }
        try await wait(for: durable)
        if outcome.hasGarbage {
            try await Retention.deleteBatches(of: retention.partitionID, before: outcome.logStartOffset, in: pool)
        }
        eventLoop.execute { [core] in
            guard let (_, log) = core.value.catalog.find(partitionID: retention.partitionID),
                log.logStartOffset == outcome.logStartOffset
            else { return }
            log.hasGarbage = false
        }
    }

    /// Waits for a commit.
    ///
    /// If the commit fails, the promise is never completed. In that case the broker stops and cancels this task.
    private func wait(for durable: EventLoopPromise<Void>) async throws {
        try await withTaskCancellationHandler {
            try await durable.futureResult.get()
        } onCancel: {
            durable.fail(CancellationError())
        }
    }

    /// Deletes the remaining batches of deleted topics.
    private func collectGarbage() async throws {
        let partitionIDs = try await pool.read { database in
            try Int64.fetchAll(database, sql: "SELECT partition_id FROM garbage LIMIT 1000")
        }
        for partitionID in partitionIDs {
            try await Retention.deleteBatches(of: partitionID, before: .max, in: pool)
            try await pool.write { database in
                try database.execute(sql: "DELETE FROM garbage WHERE partition_id = ?", arguments: [partitionID])
            }
        }
    }
}

extension Database {
    /// Rewrites the broker's database if the last vacuum was at least `interval` ago.
    func vacuumIfDue(every interval: Duration, at now: Timestamp) throws {
        guard try needsVacuum(every: interval, at: now) else { return }
        // The temporary copy of the database may not fit into memory.
        try execute(sql: "PRAGMA temp_store = FILE")
        let result = Result { try execute(sql: "VACUUM") }
        try applyCommonSettings()
        try result.get()
        try recordVacuum(at: now)
    }
}

extension BrokerCore {
    private static let busyRoundBytes = 1 << 20
    private static let recheckMilliseconds: Int64 = 60_000
    /// How long the state of an idle producer is kept, like Kafka's `producer.id.expiration.ms`.
    private static let producerRetention = Duration.seconds(86_400)

    /// Closes idle connections, expires idle producers, and selects the logs that need retention or compaction.
    func planMaintenance() -> MaintenancePlan {
        closeIdleConnections()
        let now = now
        // Record timestamps are wall-clock times, so they must be compared with the wall clock.
        let recordTime = Timestamp.now.millisecondsSinceEpoch
        var plan = MaintenancePlan()
        let isBusy = appendedBytesInRound >= Self.busyRoundBytes
        plan.didBurstEnd = wasBusy && !isBusy
        wasBusy = isBusy
        appendedBytesInRound = 0
        let horizon = producerHorizon(now)
        for topic in catalog.byName.values {
            for log in topic.partitions where log.nextOffset > 0 {
                expireProducers(log, idleSince: horizon)
                plan.retentions += retention(of: log, configuration: topic.configuration, now: recordTime)
                plan.compactions += compaction(of: log, configuration: topic.configuration, now: recordTime)
            }
        }
        let lag = catalog.byName.values.map(\.configuration.maximumCompactionLagMilliseconds).min() ?? .max
        plan.truncatesLog = recordTime - logTruncatedAt >= lag / 2
        // Writes wait for each attempt, so a failed vacuum is not repeated in the next round.
        if plan.truncatesLog, recordTime - vacuumCheckedAt >= lag / 2 {
            // Silos set the lag to a sixth of the purge time, so this is a quarter of that time.
            plan.vacuumInterval = max(.milliseconds(lag) * 3 / 2, .minutes(1))
        }
        return plan
    }

    /// Returns the cutoff time for expiring idle producers.
    ///
    /// The cutoff is one day ago, or more recent if the number of producers exceeds the limit.
    private func producerHorizon(_ now: Timestamp) -> Timestamp {
        let horizon = now.advanced(by: .zero - Self.producerRetention)
        let topics = catalog.byName.values
        let count = topics.reduce(0) { $1.partitions.reduce($0) { $0 + $1.ledger.producers.count } }
        let excess = count - configuration.limits.maximumProducers
        guard excess > 0 else { return horizon }
        let idleSince = topics.flatMap { $0.partitions.flatMap(\.ledger.idleSince) }.sorted()
        guard let last = idleSince.prefix(excess).last else { return horizon }
        logger.warning(
            "Too many producer IDs. Evicting the producers that have been idle longest",
            metadata: ["forgotten": "\(min(excess, idleSince.count))"])
        return max(horizon, last)
    }

    private func expireProducers(_ log: PartitionLog, idleSince horizon: Timestamp) {
        guard !log.ledger.producers.isEmpty else { return }
        let count = log.ledger.producers.count
        log.ledger.expire(idleSince: horizon)
        if log.ledger.producers.count != count { committer.append(nil, to: log) }
    }

    private func retention(of log: PartitionLog, configuration: TopicConfiguration, now: Int64) -> [Retention] {
        let mayExpire =
            configuration.deletesOldBatches && max(log.logStartOffset, log.expiredOffset) < log.lastStableOffset
        let isTimeDue = mayExpire && now >= log.nextRetentionCheck
        let isSizeDue = mayExpire && configuration.retentionBytes >= 0 && log.measuredAtBytes != log.appendedBytes
        guard isTimeDue || isSizeDue || log.hasGarbage else { return [] }
        log.measuredAtBytes = log.appendedBytes
        return [
            Retention(
                partitionID: log.id, logStartOffset: log.logStartOffset, upperBound: log.lastStableOffset,
                oldestTimestamp: mayExpire && configuration.retentionMilliseconds >= 0
                    ? now - configuration.retentionMilliseconds : nil,
                maximumBytes: mayExpire && configuration.retentionBytes >= 0 ? configuration.retentionBytes : nil)
        ]
    }

    private func compaction(
        of log: PartitionLog, configuration: TopicConfiguration, now: Int64
    ) -> [CompactionRound] {
        // Half of `max.compaction.lag.ms` remains for the records that `min.compaction.lag.ms` holds back.
        let isOverdue = now - log.forcedCompactionAt >= configuration.maximumCompactionLagMilliseconds / 2
        guard configuration.isCompacted, log.lastStableOffset > log.compactedOffset || log.nextDeleteHorizon != nil,
            isOverdue || isCompactionDue(for: log, configuration: configuration, now: now)
        else { return [] }
        if isOverdue { log.forcedCompactionAt = now }
        return [
            CompactionRound(
                partitionID: log.id, logStartOffset: log.logStartOffset, compactedOffset: log.compactedOffset,
                upperBound: log.lastStableOffset,
                newestTimestamp: configuration.minimumCompactionLagMilliseconds == 0
                    ? .max : now - min(now, configuration.minimumCompactionLagMilliseconds),
                minimumCleanableRatio: isOverdue ? 0 : configuration.minimumCleanableRatio,
                deleteRetention: configuration.deleteRetentionMilliseconds,
                aborted: log.ledger.abortedTransactions(fetchOffset: 0, upperBound: log.lastStableOffset), now: now,
                appendedBytes: log.appendedBytes)
        ]
    }

    private func isCompactionDue(for log: PartitionLog, configuration: TopicConfiguration, now: Int64) -> Bool {
        guard let clean = log.compactedBytes, let dirty = log.uncompactedBytes else { return true }
        if let horizon = log.nextDeleteHorizon, horizon <= now { return true }
        guard now >= log.nextCompactionCheck else { return false }
        return dirty > 0 && Double(dirty) >= configuration.minimumCleanableRatio * Double(clean + dirty)
    }

    /// Applies the result of a retention check, advancing the log start offset if necessary.
    ///
    /// `whenDurable` runs once the new offset is on disk.
    func finish(_ retention: Retention, _ outcome: Retention.Outcome, whenDurable: @escaping () -> Void) {
        if let (topic, log) = catalog.find(partitionID: retention.partitionID) {
            if outcome.firstTimestamp == nil { log.expiredOffset = retention.upperBound }
            let retentionMilliseconds = topic.configuration.retentionMilliseconds
            if retentionMilliseconds >= 0 {
                let (expiry, overflow) = (outcome.firstTimestamp ?? 0).addingReportingOverflow(retentionMilliseconds)
                log.nextRetentionCheck = outcome.firstTimestamp == nil ? 0 : overflow ? .max : expiry
            } else {
                log.nextRetentionCheck = Timestamp.now.millisecondsSinceEpoch + Self.recheckMilliseconds
            }
            if outcome.logStartOffset > log.logStartOffset { advanceLogStart(of: log, to: outcome.logStartOffset) }
        }
        committer.whenDurable(whenDurable)
    }

    /// Advances the log start offset. The next maintenance round deletes the batches before it.
    func advanceLogStart(of log: PartitionLog, to offset: Int64) {
        log.advanceStart(to: offset)
        committer.write(
            .setLogStart(partitionID: log.id, logStartOffset: log.logStartOffset, nextOffset: log.nextOffset))
        committer.append(nil, to: log)
        logger.info(
            "Deleted old records",
            metadata: ["topic": "\(log.topicName)", "partition": "\(log.number)", "log start": "\(offset)"])
    }

    /// Applies the result of a compaction round. `whenDurable` runs once the retired abort markers can be deleted.
    func finish(
        _ compaction: CompactionRound, _ outcome: CompactionRound.Outcome, whenDurable: @escaping () -> Void
    ) {
        defer { committer.whenDurable(whenDurable) }
        guard let (topic, log) = catalog.find(partitionID: compaction.partitionID) else { return }
        if !outcome.retiredMarkers.isEmpty {
            log.ledger.removeAborted(markersAt: Set(outcome.retiredMarkers.keys))
            committer.append(nil, to: log)
        }
        if outcome.hasSeenCompressed, !log.hasWarnedAboutCompression {
            log.hasWarnedAboutCompression = true
            logger.warning(
                "Compressed batches cannot be compacted. Disable compression in this topic's producers",
                metadata: ["topic": "\(log.topicName)", "partition": "\(log.number)"])
        }
        log.recordCompaction(
            upTo: outcome.compactedOffset, compactedBytes: outcome.compactedBytes,
            // Bytes appended during the round may be counted twice, but are never missed. The next round recounts them.
            uncompactedBytes: outcome.uncompactedBytes + log.appendedBytes - compaction.appendedBytes)
        log.nextDeleteHorizon = outcome.nextDeleteHorizon
        // The remaining records are too new to compact, so delay the next check.
        let isHeldBack = outcome.hasRun && outcome.compactedOffset < compaction.upperBound
        let lag = topic.configuration.minimumCompactionLagMilliseconds
        log.nextCompactionCheck = isHeldBack ? compaction.now + min(lag, Self.recheckMilliseconds) : 0
        if outcome.hasRun {
            logger.debug(
                "Compacted log",
                metadata: [
                    "topic": "\(log.topicName)", "partition": "\(log.number)",
                    "up to": "\(outcome.compactedOffset)", "bytes": "\(outcome.compactedBytes)",
                ])
        }
    }
}
