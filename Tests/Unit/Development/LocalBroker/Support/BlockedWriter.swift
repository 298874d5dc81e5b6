import Dispatch
import GRDB

/// Simulates a stalled disk by blocking a database's only writer until `release()` is called.
final class BlockedWriter: Sendable {
    private let gate = DispatchSemaphore(value: 0)

    /// Blocks the writer, and returns once it is blocked.
    init(_ pool: DatabasePool) {
        let gate = gate
        let isBlocked = DispatchSemaphore(value: 0)
        DispatchQueue.global().async {
            pool.writeWithoutTransaction { _ in
                isBlocked.signal()
                gate.wait()
            }
        }
        isBlocked.wait()
    }

    func release() { gate.signal() }
}
