import Dispatch
import GRDB

/// Blocks all of a database's reader connections until `release()` is called.
final class BlockedReaders: Sendable {
    private let gate = DispatchSemaphore(value: 0)
    private let count: Int

    /// Blocks the readers, and returns once all of them are blocked.
    init(_ pool: DatabasePool) {
        count = pool.configuration.maximumReaderCount
        let gate = gate
        let isBlocked = DispatchSemaphore(value: 0)
        for _ in 0..<count {
            pool.asyncRead { _ in
                isBlocked.signal()
                gate.wait()
            }
        }
        for _ in 0..<count { isBlocked.wait() }
    }

    func release() { for _ in 0..<count { gate.signal() } }
}
