package import OrchestraCore
package import OrchestraEventLog

/// For tests in virtual time: whether anything goes on here, and what time would bring.
extension Silo {
    /// Whether nothing happens in any partition before time passes or something comes from outside.
    ///
    /// - Parameters:
    ///   - calls: how many calls from outside have not been answered; all of them must be queries that wait for a commit.
    ///   - end: the next offset of a partition of an input topic.
    package func isAtRest(calls: Int, end: @Sendable (TopicPartition) -> Int64) -> Bool {
        let waiting = runtimes.reduce(0) { sum, runtime in sum + runtime.assumeIsolated { $0.partition.waiters.count } }
        return isReady && waiting == calls && runtimes.allSatisfy { $0.assumeIsolated { $0.isAtRest(end) } }
    }

    /// When the next timer of a grain is due.
    package var nextTimer: Timestamp? {
        runtimes.compactMap { runtime in runtime.assumeIsolated { $0.partition.state.nextDue } }.min()
    }

    /// Looks at what is due, because the clock was moved.
    package func lookAtTime() {
        let now = configuration.clocks.monotonic()
        _ = partitions?.assumeIsolated { $0.tick(at: now) }
    }
}

extension PartitionRuntime {
    fileprivate func isAtRest(_ end: (TopicPartition) -> Int64) -> Bool {
        partition.isAtRest(at: now)
            && context.catalog.inputTopics.allSatisfy {
                partition.takenIn[$0, default: 0] >= end(TopicPartition(topic: $0, partition: number))
            }
    }
}

extension Partition {
    fileprivate mutating func isAtRest(at now: Now) -> Bool {
        isServing && !isRunning && mailbox.isEmpty && events.isEmpty && pending.isEmpty
            && state.nextDue.map { $0 > state.time(at: now) } ?? true
    }
}
