internal import OrchestraCRdKafka
internal import Synchronization

/// A librdkafka pointer that can be used from any thread. Its owner must prevent use after destruction.
struct NativePointer: @unchecked Sendable {
    // librdkafka's handles and queues are thread-safe.
    let raw: OpaquePointer
}

/// A librdkafka queue that one task reads without blocking a thread.
///
/// librdkafka invokes the callback only when the queue changes from empty to non-empty, so a reader must drain the
/// queue before it suspends. To avoid missing a wake-up, call ``arm()``, poll until the queue is empty, and then call
/// ``wait()``. The wait returns immediately if the callback has run since ``arm()``.
final class WakingQueue: Sendable {
    private struct State {
        var hasPendingWakeup = true
        var isClosed = false
        var waiter: CheckedContinuation<Void, Never>?
    }

    private let state = Mutex(State())
    /// The queue, or `nil` after it has been destroyed.
    ///
    /// The lock is held while polling, so that the queue cannot be destroyed during a read. The callback runs while
    /// librdkafka holds its own queue lock, so the callback must not acquire this one.
    private let queue: Mutex<NativePointer?>
    private let name: String

    /// Wraps a queue and becomes its owner.
    init(_ raw: OpaquePointer, name: String) {
        self.name = name
        queue = Mutex(NativePointer(raw: raw))
        rd_kafka_queue_cb_event_enable(
            raw,
            { _, opaque in
                guard let opaque else { return }
                Unmanaged<WakingQueue>.fromOpaque(opaque).takeUnretainedValue().wake()
            }, Unmanaged.passUnretained(self).toOpaque())
    }

    deinit {
        destroy()
    }

    /// Clears any pending wake-up, so that ``wait()`` returns only for later events.
    func arm() {
        state.withLock { $0.hasPendingWakeup = false }
    }

    /// Suspends until an event has arrived since the last call of ``arm()``.
    ///
    /// - Throws: ``KafkaError`` with `closed` after ``close()``, or if the task is cancelled.
    func wait(isolation: isolated (any Actor)? = #isolation) async throws(KafkaError) {
        await withTaskCancellationHandler {
            // Keeps the closure on the caller's executor.
            _ = isolation
            await withCheckedContinuation { continuation in
                let canReturn = state.withLock { state in
                    precondition(state.waiter == nil, "Two tasks are reading \(name) concurrently.")
                    if state.hasPendingWakeup || state.isClosed || Task.isCancelled { return true }
                    state.waiter = continuation
                    return false
                }
                if canReturn { continuation.resume() }
            }
        } onCancel: {
            removeWaiter()?.resume()
        }
        try check()
    }

    /// Checks that reading can continue.
    ///
    /// - Throws: ``KafkaError`` with `closed` after ``close()``, or if the task is cancelled.
    func check() throws(KafkaError) {
        if Task.isCancelled {
            throw KafkaError(kind: .closed, name: "_DESTROY", message: "Reading from \(name) was cancelled.")
        }
        if state.withLock({ $0.isClosed }) { throw .closed(name) }
    }

    /// Wakes a waiting reader and makes all further reads fail.
    func close() {
        let waiter = state.withLock { state in
            state.isClosed = true
            return removeWaiter(from: &state)
        }
        waiter?.resume()
    }

    /// Polls without waiting.
    ///
    /// - Parameter visit: Handles one event and returns whether to continue. The event is destroyed afterwards.
    func poll(_ visit: (OpaquePointer) -> Bool) {
        queue.withLock { queue in
            guard let queue else { return }
            while let event = rd_kafka_queue_poll(queue.raw, 0) {
                defer { rd_kafka_event_destroy(event) }
                guard visit(event) else { return }
            }
        }
    }

    /// Destroys the queue. Call it before its client is destroyed.
    ///
    /// - Parameter last: A closure that runs after the callback is disabled and before the queue is destroyed.
    func destroy(_ last: () -> Void = {}) {
        close()
        let removed = queue.withLock { queue in
            defer { queue = nil }
            return queue
        }
        guard let removed else { return }
        rd_kafka_queue_cb_event_enable(removed.raw, nil, nil)
        last()
        rd_kafka_queue_destroy(removed.raw)
    }

    /// Wakes the waiting reader so that it polls again.
    func wake() {
        let waiter = state.withLock { state in
            state.hasPendingWakeup = true
            return removeWaiter(from: &state)
        }
        waiter?.resume()
    }

    private func removeWaiter() -> CheckedContinuation<Void, Never>? {
        state.withLock { removeWaiter(from: &$0) }
    }

    private func removeWaiter(from state: inout State) -> CheckedContinuation<Void, Never>? {
        defer { state.waiter = nil }
        return state.waiter
    }
}
