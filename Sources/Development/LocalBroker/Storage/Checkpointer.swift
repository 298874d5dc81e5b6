import GRDB
import Logging
import NIOCore

// SQLite writes each commit to its write-ahead log (WAL). From time to time, a checkpoint copies those pages into the
// database file and flushes it to disk. By default, SQLite runs the checkpoint as part of a commit, which delays that
// commit. This class runs checkpoints on a separate connection instead, concurrently with the writer.
//
// Pages that the writer appends during a checkpoint are left for the next one. Under constant load, the WAL is
// therefore never fully checkpointed and could grow without limit. Once it exceeds `hardLimitBytes`, the writer's own
// connection checkpoints the few remaining pages, so that the WAL restarts from its beginning.
//
/// Keeps the write-ahead log short. Like ``GroupCommitter``, this class is confined to the broker's event loop.
final class Checkpointer {
    /// The number of bytes written after which a checkpoint is worth the cost of its flush.
    static let softLimitBytes = 16 << 20
    static let hardLimitBytes = 192 << 20
    /// The estimated WAL overhead of one commit, in bytes, for the table and index pages that it modifies.
    private static let bytesPerCommit = 32 << 10

    private let pool: DatabasePool
    private let queue: DatabaseQueue
    private let eventLoop: any EventLoop
    private let logger: Logger
    private var bytesSinceCheckpoint = 0
    private var bytesSinceRestart = 0
    private var isRunning = false

    init(pool: DatabasePool, eventLoop: any EventLoop, logger: Logger) throws {
        self.pool = pool
        self.eventLoop = eventLoop
        self.logger = logger
        var configuration = Configuration()
        configuration.label = "broker checkpoints"
        configuration.busyMode = .timeout(1)
        configuration.prepareDatabase { database in
            try database.execute(sql: "PRAGMA wal_autocheckpoint = 0")
            try database.execute(sql: "PRAGMA cache_size = -100")
        }
        queue = try DatabaseQueue(path: pool.path, configuration: configuration)
    }

    /// Records a committed transaction and starts a checkpoint if one is due.
    ///
    /// - Parameter bytes: The total size of the record batches in the transaction.
    func recordCommit(bytes: Int) {
        bytesSinceCheckpoint += bytes + Self.bytesPerCommit
        bytesSinceRestart += bytes + Self.bytesPerCommit
        guard !isRunning, bytesSinceCheckpoint >= Self.softLimitBytes else { return }
        isRunning = true
        bytesSinceCheckpoint = 0
        let mustRestart = bytesSinceRestart >= Self.hardLimitBytes
        let callback = NIOLoopBound(self, eventLoop: eventLoop)
        queue.asyncWriteWithoutTransaction { [pool, eventLoop] database in
            var result = Result { try database.checkpoint(.passive) }
            if mustRestart, case .success(let done) = result, done.checkpointedFrameCount < done.walFrameCount {
                result = Result { try pool.writeWithoutTransaction { try $0.checkpoint(.passive) } }
            }
            eventLoop.execute { [result] in callback.value.finish(result) }
        }
    }

    private func finish(_ result: Result<(walFrameCount: Int, checkpointedFrameCount: Int), any Error>) {
        isRunning = false
        switch result {
        case .success(let done):
            if done.checkpointedFrameCount >= done.walFrameCount { bytesSinceRestart = 0 }
        case .failure(let error):
            // A reader or the writer blocked the checkpoint. The WAL only stays longer until the next attempt.
            logger.debug("Failed to checkpoint the write-ahead log", metadata: ["error": "\(error)"])
        }
    }
}
