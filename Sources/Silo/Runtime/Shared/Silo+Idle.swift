package import OrchestraCore
package import OrchestraKafka

/// Lets tests in virtual time detect that the silo is idle and find its next reminder.
extension Silo {
    /// Returns whether all partitions are idle, which means that only the clock or an external input can create work.
    ///
    /// - Parameters:
    ///   - calls: The number of unanswered external calls. The silo is idle only if all of these calls are queries that
    ///     are waiting for a commit.
    ///   - end: A closure that returns the end offset of an input topic's partition.
    package func isIdle(calls: Int, end: @Sendable (TopicPartition) -> Int64) -> Bool {
        let waiting = runtimes.reduce(0) { sum, runtime in sum + runtime.assumeIsolated { $0.partition.waiters.count } }
        return isReady && waiting == calls && runtimes.allSatisfy { $0.assumeIsolated { $0.isIdle(end) } }
    }

    /// Whether the silo is ready, and none of its partitions has lost its producer.
    package var isServing: Bool {
        isReady && runtimes.allSatisfy { runtime in runtime.assumeIsolated { $0.partition.isServing } }
    }

    /// The time at which the next reminder is due.
    package var nextTimer: Timestamp? {
        runtimes.compactMap { runtime in runtime.assumeIsolated { $0.partition.state.nextDue } }.min()
    }

    /// Does the work of a tick for a test whose monotonic clock stands still.
    ///
    /// It runs the reminders that are due. It also does at once what would otherwise wait for the monotonic clock: it
    /// places partitions, retries batches and removes cancelled queries.
    package func processDueWork() {
        let now = configuration.clocks.monotonic()
        if !isReady { partitions?.assumeIsolated { $0.reconcile() } }
        for runtime in runtimes { runtime.assumeIsolated { $0.partition.endDelays(at: now) } }
        _ = partitions?.assumeIsolated { $0.tick(at: now) }
    }
}

extension PartitionRuntime {
    fileprivate func isIdle(_ end: (TopicPartition) -> Int64) -> Bool {
        partition.isIdle(at: now)
            && context.catalog.inputTopics.allSatisfy {
                partition.processedOffsets[$0, default: 0] >= end(TopicPartition(topic: $0, partition: number))
            }
    }
}

extension Partition {
    fileprivate mutating func endDelays(at now: ContinuousClock.Instant) {
        if pausedUntil != nil { pausedUntil = now }
        if obstructedUntil != nil { obstructedUntil = now }
        backlogs.updateAll { if $0.obstructedUntil != nil { $0.obstructedUntil = now } }
        if recordsBlockedUntil != nil { recordsBlockedUntil = now }
        waiters.requestScan()
    }

    fileprivate mutating func isIdle(at now: Now) -> Bool {
        isServing && !isRunning && mailbox.isEmpty && events.isEmpty && pending.isEmpty && backlogs.isEmpty
            && state.nextDue.map { $0 > state.time(at: now) } ?? true
    }
}
