import GRDB
import Logging
import Metrics
import NIOCore
import OrchestraSQLite

// This file implements group commit. While one SQLite transaction is being written, all changes made on the broker's
// event loop are collected into the next one. The event loop updates its in-memory state immediately and submits the
// same changes as write operations. Clients do not see a change before it is on disk, because responses wait in
// `whenDurable`.
//
// Some changes do not need their own transaction, because no client relies on their durability. These deferred writes
// (`writeDeferred`) are included in the next transaction, or are written alone if no transaction starts soon. All
// changes stay in order, so the state on disk is always a prefix of the broker's history.
//
//     collecting ── seal ──▶ writing ── committed ──▶ completions run, and the next group is sealed
//                              └────── failed ─────▶ the broker stops, because its memory is ahead of its disk
//
/// Collects changes and writes them in order, one SQLite transaction at a time.
///
/// This class is confined to the broker's event loop. Call every method on that loop.
final class GroupCommitter {
    private let pool: DatabasePool
    private let eventLoop: any EventLoop
    /// The callback for a failed transaction. No request is acknowledged after a failure.
    private let onFailure: (any Error) -> Void
    private var operations: [WriteOperation] = []
    /// Whether `operations` contains a change that cannot be deferred.
    private var mustSeal = false
    /// The index in `operations` of each transactional ID's row. Only the latest version of a row has to be written.
    private var transactionRows: [String: Int] = [:]
    private var completions: [() -> Void] = []
    private var dirtyLogs: [PartitionLog] = []
    private var pendingBytes = 0

    private var writing: Sealed?
    private var isSealScheduled = false
    private var sealCount = 0
    private var isDeferredFlushScheduled = false
    private let checkpointer: Checkpointer?
    private let metrics: CommitMetrics
    private(set) var hasFailed = false
    /// The total size, in bytes, of the record batches that are waiting to be written.
    private(set) var outstandingBytes = 0
    /// A callback that runs after each transaction has been committed and its completions have run.
    var onCommit: (() -> Void)?

    private struct Sealed {
        var completions: [() -> Void]
        var visible: [(log: PartitionLog, nextOffset: Int64, lastStableOffset: Int64)]
        var byteCount: Int
    }

    /// The maximum number of operations that can be deferred before a transaction is forced.
    private static let maximumDeferredWrites = 1_000
    /// How long a deferred write waits for another change to start a transaction. A client that is not stalled sends
    /// its next request sooner than this.
    private static let maximumDeferral = TimeAmount.milliseconds(50)

    init(
        pool: DatabasePool, checkpointer: Checkpointer? = nil, eventLoop: any EventLoop,
        onFailure: @escaping (any Error) -> Void
    ) {
        self.pool = pool
        self.checkpointer = checkpointer
        self.eventLoop = eventLoop
        self.onFailure = onFailure
        metrics = CommitMetrics()
    }

    /// Adds a change to the next transaction.
    func write(_ operation: WriteOperation) {
        add(operation)
        mustSeal = true
        scheduleSeal()
    }

    /// Adds a change to the next transaction without starting one. ``whenDurable(_:)`` does not wait for this change.
    ///
    /// Use this method for changes that may be lost in a crash, provided that all later changes are lost too.
    func writeDeferred(_ operation: WriteOperation) {
        add(operation)
        if operations.count > Self.maximumDeferredWrites {
            flush()
        } else if !mustSeal {
            scheduleDeferredFlush()
        }
    }

    /// Starts a timer that writes the deferred changes unless another transaction includes them first.
    private func scheduleDeferredFlush() {
        guard !isDeferredFlushScheduled else { return }
        isDeferredFlushScheduled = true
        let seals = sealCount
        eventLoop.assumeIsolated().scheduleTask(in: Self.maximumDeferral) { [weak self] in
            guard let self else { return }
            isDeferredFlushScheduled = false
            if sealCount == seals {
                flush()
            } else if !operations.isEmpty {
                scheduleDeferredFlush()
            }
        }
    }

    /// Writes all pending changes, including deferred ones.
    func flush() {
        guard !operations.isEmpty else { return }
        mustSeal = true
        scheduleSeal()
    }

    private func add(_ operation: WriteOperation) {
        switch operation {
        case .transaction(.persist(let row)):
            if let index = transactionRows[row.transactionalID] {
                operations[index] = operation
                return
            }
            transactionRows[row.transactionalID] = operations.count
        case .transaction(.remove(let transactionalID)):
            transactionRows[transactionalID] = nil
        default: break
        }
        operations.append(operation)
    }

    /// Adds a batch that has already been assigned offsets in `log`.
    ///
    /// If `batch` is `nil`, only the changes to the log's producer ledger are written.
    func append(_ batch: RecordBatch?, to log: PartitionLog) {
        if let batch {
            pendingBytes += batch.bytes.count
            outstandingBytes += batch.bytes.count
            operations.append(.appendBatch(partitionID: log.id, batch))
        }
        if !log.isDirty {
            log.isDirty = true
            dirtyLogs.append(log)
        }
        scheduleSeal()
    }

    /// Runs `completion` once every change made so far is on disk, or immediately if no write is pending.
    func whenDurable(_ completion: @escaping () -> Void) {
        guard !hasFailed else { return }
        if mustSeal || !dirtyLogs.isEmpty {
            completions.append(completion)
        } else if writing != nil {
            writing?.completions.append(completion)
        } else {
            completion()
        }
    }

    private func scheduleSeal() {
        guard writing == nil, !isSealScheduled, !hasFailed else { return }
        isSealScheduled = true
        // Seal at the end of this event loop tick, so that requests that arrived together are written together.
        eventLoop.assumeIsolated().execute { [self] in
            isSealScheduled = false
            seal()
        }
    }

    private func seal() {
        guard writing == nil, !hasFailed, mustSeal || !dirtyLogs.isEmpty else { return }
        var visible: [(log: PartitionLog, nextOffset: Int64, lastStableOffset: Int64)] = []
        visible.reserveCapacity(dirtyLogs.count)
        for log in dirtyLogs {
            log.isDirty = false
            let changes = log.ledger.drainChanges()
            if !changes.isEmpty { operations.append(.ledger(partitionID: log.id, changes)) }
            visible.append((log, log.nextOffset, log.ledger.lastStableOffset(logEndOffset: log.nextOffset)))
        }
        sealCount += 1
        let sealed = operations
        writing = Sealed(completions: completions, visible: visible, byteCount: pendingBytes)
        metrics.groupSize.record(operations.count)
        operations = []
        mustSeal = false
        transactionRows.removeAll(keepingCapacity: true)
        completions = []
        dirtyLogs = []
        pendingBytes = 0
        let started = NIODeadline.now()
        let callback = NIOLoopBound(self, eventLoop: eventLoop)
        let eventLoop = eventLoop
        pool.asyncWriteWithoutTransaction { database in
            let result = Result { try Self.commit(sealed, to: database) }
            eventLoop.execute { callback.value.finish(result, started: started) }
        }
    }

    private static func commit(_ operations: [WriteOperation], to database: Database) throws {
        try database.run("BEGIN IMMEDIATE")
        do {
            for operation in operations { try operation.apply(to: database) }
            try database.run("COMMIT")
        } catch {
            // Report the original error, even if the rollback also fails.
            if database.isInsideTransaction { try? database.execute(sql: "ROLLBACK") }
            throw error
        }
    }

    private func finish(_ result: Result<Void, any Error>, started: NIODeadline) {
        metrics.duration.recordNanoseconds((NIODeadline.now() - started).nanoseconds)
        guard let finished = writing else { return }
        writing = nil
        outstandingBytes -= finished.byteCount
        switch result {
        case .success:
            for (log, nextOffset, lastStableOffset) in finished.visible {
                log.publish(highWatermark: nextOffset, lastStableOffset: lastStableOffset)
            }
            for completion in finished.completions { completion() }
            onCommit?()
            seal()
            checkpointer?.recordCommit(bytes: finished.byteCount)
        case .failure(let error):
            hasFailed = true
            onFailure(error)
        }
    }
}
