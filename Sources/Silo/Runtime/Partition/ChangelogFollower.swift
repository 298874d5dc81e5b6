import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// Reads a partition's changelog to its end, and keeps following it while the partition is assigned to another silo.
final class ChangelogFollower: PartitionComponent {
    let host: PartitionHost
    let storage: PartitionStorage
    unowned let runtime: PartitionRuntime
    /// The open changelog, until the partition has been restored.
    private(set) var changelog: (any RecordSource)?

    init(host: PartitionHost, storage: PartitionStorage, runtime: PartitionRuntime) {
        self.host = host
        self.storage = storage
        self.runtime = runtime
    }

    /// The number of records between the progress messages of a long restore.
    private static let reportInterval = 100_000

    /// Reads the changelog until the partition is assigned to this silo.
    func follow() async -> PartitionLifecycle.Event {
        let start = context.clocks.monotonic()
        do {
            let changelog = try await openChangelog()
            requestTick()
            let duration = context.clocks.monotonic() - start
            logger.debug("Following the changelog", metadata: ["milliseconds": "\(duration.wholeMilliseconds)"])
            while !partition.isAssigned {
                try Task.checkCancellation()
                try await readUntilAssigned(changelog)
                try await checkProgressPeriodically()
            }
            return .assigned
        } catch {
            return failure(of: "Could not follow the changelog", error)
        }
    }

    /// Opens the changelog and reads it to its current end. If it is already open, it is returned immediately.
    private func openChangelog() async throws -> any RecordSource {
        if let changelog { return changelog }
        // Partitions that this silo must own have priority over standbys.
        return try await context.restoreGate.enter(isUrgent: { [runtime] in
            runtime.assumeIsolated { $0.partition.isAssigned }
        }) {
            let reading = try await storage.open()
            let changelog = try await context.log.openChangelog(of: number, at: reading.next)
            self.changelog = changelog
            partition.reading = reading
            try await readAvailable(changelog)
            return changelog
        }
    }

    /// Reads the committed records. An open transaction can hide some records before the current end.
    private func readAvailable(_ changelog: any RecordSource) async throws {
        let end = try await tryFetchEnd() ?? .max
        repeat {
            let bytes = try await readPage(changelog)
            await context.restoreThrottle?.spend(bytes: bytes)
        } while partition.reading.map({ !$0.isAtEnd && $0.next < end }) ?? false
    }

    private func readUntilAssigned(_ changelog: any RecordSource) async throws {
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { [runtime] in
                do {
                    try await runtime.readPage(of: changelog)
                } catch let error as KafkaError where error.kind == .closed && Task.isCancelled {
                    // The read was cancelled before it fetched any records.
                }
            }
            group.addTask { [assignment = host.assignment] in await assignment.wait() }
            try await group.next()
            group.cancelAll()
            try await group.waitForAll()
        }
    }

    /// Reads to the current end, and waits for transactions that are still open there.
    ///
    /// - Throws: The read's error, or a timeout if reading took so long that tombstones may have been missed.
    func readToEnd(_ changelog: any RecordSource) async throws {
        let end = try await fetchEnd()
        while partition.reading.map({ $0.next < end }) ?? false { try await readPage(changelog) }
        try checkWindow()
    }

    /// Reads and applies one page, and returns its size in bytes.
    @discardableResult
    func readPage(_ changelog: any RecordSource) async throws -> Int {
        let decoder = ChangelogDecoder(context: context, logger: logger)
        let page = try await executor.offload { try await decoder.nextPage(of: changelog) }
        partition.apply(page, at: context.clocks.monotonic())
        try await storage.didRead(page)
        let interval = ChangelogFollower.reportInterval
        if let reading = partition.reading, reading.count / interval > (reading.count - page.count) / interval {
            logger.info(
                "Reading the changelog", metadata: ["records": "\(reading.count)", "unread": "\(reading.unread)"])
        }
        return page.bytes
    }

    /// Closes the changelog.
    func close() async { await changelog.take()?.close() }

    // MARK: End offset

    /// Periodically checks whether a long-running follower has caught up. Call it after each page.
    ///
    /// - Throws: A timeout if the follower has been behind for so long that tombstones may have been missed.
    private func checkProgressPeriodically() async throws {
        let now = context.clocks.monotonic()
        if partition.reading.map({ $0.nextEndCheck <= now }) ?? false {
            // The interval is measured from the request, because the response can be slow.
            partition.reading?.scheduleNextCheck(at: now)
            _ = try await tryFetchEnd()
        }
        try checkWindow()
    }

    /// Returns the changelog's end offset, or `nil` if the request fails.
    private func tryFetchEnd() async throws -> Int64? {
        do {
            return try await fetchEnd()
        } catch {
            try Task.checkCancellation()
            logger.debug("Could not fetch the changelog's end offset", metadata: ["error": "\(error)"])
            return nil
        }
    }

    private func fetchEnd() async throws(KafkaError) -> Int64 {
        let askedAt = context.clocks.monotonic()
        let end = try await context.log.watermarks(of: place(in: Topics.state)).high
        let now = context.clocks.monotonic()
        partition.reading?.recordEnd(end, requestedAt: askedAt, at: now)
        return end
    }

    private func checkWindow() throws(KafkaError) {
        let now = context.clocks.monotonic()
        guard partition.reading?.isOver(at: now) ?? false else { return }
        storage.discard(because: "Deletions may have been compacted away before they were read.")
        throw KafkaError(
            kind: .timedOut, name: "_TIMED_OUT",
            message: "Reading the changelog to its end took so long that deletions may have been compacted away.",
            nextStep: "If the machine was asleep, no action is needed, because the changelog is read again. "
                + "Otherwise, raise delete.retention.ms of \(Topics.state).")
    }
}
