import Logging
import OrchestraCore
import OrchestraKafka
import OrchestraStateStore

/// Vacuums a partition's local store regularly, to remove the fragments of deleted data from its file.
///
/// The store can be read during a vacuum, but a write makes the vacuum's copy useless. Background writes therefore call
/// ``waitForEnd()``. A handoff or a takeover must not wait, so it calls ``abandon()``, and the vacuum is repeated later.
final class StoreVacuum: PartitionComponent {
    private enum State {
        case idle
        /// The store is checking whether a vacuum is due.
        case checking
        case copying(StoreCopy)
    }

    let host: PartitionHost
    private var state = State.idle
    private var waiters: [OneShot<Void>] = []

    init(host: PartitionHost) {
        self.host = host
    }

    private var isIdle: Bool { if case .idle = state { true } else { false } }

    /// Returns when no vacuum is in progress, or when the task is cancelled.
    func waitForEnd() async {
        guard !isIdle else { return }
        let waiter = OneShot<Void>()
        waiters.append(waiter)
        await waiter.value(ifCancelled: ())
    }

    /// Makes sure that the current vacuum, if there is one, does not replace the store. It does not wait.
    func abandon() {
        if case .copying(let copy) = state { copy.interrupt() }
        end()
    }

    /// Vacuums the store whenever that is due, until the task is cancelled.
    func run(on storage: PartitionStorage) async {
        guard let interval = context.stores?.vacuumInterval else { return }
        let checkInterval = min(interval / 8, .minutes(1))
        var delay = checkInterval
        // The sleep fails only if the task is cancelled.
        while (try? await context.clocks.sleep(delay)) != nil {
            do {
                try await context.vacuumGate.enter { try await vacuumIfDue(storage, every: interval) }
                delay = checkInterval
            } catch {
                logger.warning(
                    "Cannot vacuum the local store, so fragments of deleted data remain in it",
                    metadata: ["error": "\(error)"])
                // Each attempt may fill the disk for a moment.
                delay = min(interval / 8, .hours(6))
            }
        }
    }

    private func vacuumIfDue(_ storage: PartitionStorage, every interval: Duration) async throws {
        guard storage.isOpen, !Task.isCancelled else { return }
        let start = now
        state = .checking
        defer { end() }
        let copy = try await storage.use { store throws(StoreError) in
            try store.beginVacuum(every: interval, at: start.wall)
        }
        guard let copy else { return }
        do {
            try await replaceStore(of: storage, with: copy, since: start)
        } catch {
            await executor.offload { copy.close() }
            throw error
        }
        await executor.offload { copy.close() }
    }

    private func replaceStore(of storage: PartitionStorage, with copy: StoreCopy, since start: Now) async throws {
        guard !isIdle else { return }
        state = .copying(copy)
        do {
            try await copy.write()
        } catch {
            // The errors of an abandoned copy mean nothing, because the store may have changed while it was read.
            guard !isIdle, !Task.isCancelled else { return }
            if error.kind == .corrupt { throw storage.discard(because: error.description) }
            throw error
        }
        guard !isIdle else { return }
        try await storage.use { store throws(StoreError) in try store.finishVacuum(with: copy, at: start.wall) }
        logger.info("Vacuumed the local store", metadata: ["duration": "\(now.instant - start.instant)"])
    }

    private func end() {
        state = .idle
        for waiter in exchange(&waiters, with: []) { waiter.resolve(()) }
    }
}
