import OrchestraCore
import Synchronization

/// Deduplicates concurrent calls with the same key. One caller does the work, and the others wait for its result.
///
/// The first caller, the leader, does the work in its own task, so no new task is created. If the leader is cancelled,
/// one of the waiting callers becomes the leader.
final class SingleFlight<Key: Hashable & Sendable, Value: Sendable>: Sendable {
    private enum Outcome: Sendable {
        case done(Result<Value, OrchestraError>)
        /// The leader was cancelled, so the waiting callers must try again.
        case abandoned
        case cancelled
    }

    /// The waiting callers for each key whose work is in progress.
    private let waiters = Mutex<[Key: [OneShot<Outcome>]]>([:])

    /// Runs `work`, or waits for the result of a call with the same key that is already in progress.
    ///
    /// - Parameters:
    ///   - key: The identity of the work. Concurrent callers with equal keys share one result.
    ///   - work: The closure that the leader runs. It should first check whether an earlier leader cached a result.
    /// - Throws: Any error from `work`, or ``OrchestraError`` with the code `unavailable` if the task is cancelled.
    func run(
        _ key: Key, _ work: () async throws(OrchestraError) -> Value
    ) async throws(OrchestraError) -> Value {
        while true {
            let waiter = OneShot<Outcome>()
            let isLeader = waiters.withLock { waiters in
                guard waiters[key] != nil else {
                    waiters[key] = []
                    return true
                }
                waiters[key]?.append(waiter)
                return false
            }
            if isLeader { return try await lead(key, work) }
            switch await waiter.value(ifCancelled: .cancelled) {
            case .done(let result): return try result.get()
            case .abandoned: continue
            case .cancelled: throw OrchestraError(.unavailable, "Cancelled while waiting for the schema registry.")
            }
        }
    }

    private func lead(
        _ key: Key, _ work: () async throws(OrchestraError) -> Value
    ) async throws(OrchestraError) -> Value {
        do throws(OrchestraError) {
            let value = try await work()
            finish(key, .done(.success(value)))
            return value
        } catch {
            finish(key, Task.isCancelled ? .abandoned : .done(.failure(error)))
            throw error
        }
    }

    private func finish(_ key: Key, _ outcome: Outcome) {
        let pending = waiters.withLock { $0.removeValue(forKey: key) } ?? []
        for waiter in pending { waiter.resolve(outcome) }
    }
}
