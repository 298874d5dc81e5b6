import Logging
import OrchestraKafka

/// Periodically commits the partitions' input offsets to the silos' consumer group.
///
/// Only lag monitoring tools read these offsets. The changelog's `\0progress` record is authoritative (see
/// ``PartitionRuntime``). The commits can therefore be late. They are not part of any transaction, and nothing waits
/// for them.
actor GroupOffsets: SiloActor {
    /// Commits offsets for the group.
    typealias Commit = @Sendable ([TopicPartition: Int64]) async throws(KafkaError) -> Void

    let executor: any SerialExecutor
    private let interval: Duration
    private let clocks: Clocks
    private let logger: Logger
    private let commit: Commit
    /// The offsets that have not been committed to the group yet.
    private var unreported: [TopicPartition: Int64] = [:]
    private var isFailing = false

    /// Creates a reporter that commits the offsets every `interval`.
    init(
        interval: Duration = .seconds(5), clocks: Clocks, logger: Logger, on executor: any SerialExecutor,
        commit: @escaping Commit
    ) {
        self.executor = executor
        self.interval = interval
        self.clocks = clocks
        self.logger = logger
        self.commit = commit
    }

    /// Records the offsets that a transaction has committed.
    func note(_ offsets: [TopicPartition: Int64]) {
        unreported.merge(offsets) { _, later in later }
    }

    /// Reports until the task is cancelled.
    func run() async {
        while !Task.isCancelled {
            // The sleep is cancelled only when the silo stops.
            try? await clocks.sleep(interval)
            await report()
        }
    }

    /// Commits the unreported offsets. If that fails, they are kept for the next attempt.
    func report() async {
        let offsets = exchange(&unreported, with: [:])
        guard !offsets.isEmpty else { return }
        do throws(KafkaError) {
            try await commit(offsets)
            isFailing = false
        } catch {
            unreported.merge(offsets) { later, _ in later }
            let isFirst = !isFailing
            if !error.isAlreadyLogged { isFailing = true }
            logger.log(
                level: isFirst && error.kind != .closed ? error.level(.warning) : .debug,
                "Could not commit the consumer group's offsets, so monitoring tools may overstate the lag",
                metadata: ["error": "\(error)"])
        }
    }
}
