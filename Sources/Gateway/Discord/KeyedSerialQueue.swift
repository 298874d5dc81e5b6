import Synchronization

/// Lets the operations with the same key run one at a time, in the order in which they took their tickets.
final class KeyedSerialQueue: Sendable {
    /// A place in a queue. Its holder must call ``run(_:)`` exactly once.
    struct Ticket: Sendable {
        fileprivate let previous: AsyncStream<Never>?
        fileprivate let leave: @Sendable () -> Void

        /// Waits for the earlier operations, and then runs this one.
        func run<Value>(_ operation: () async throws -> Value) async throws -> Value {
            defer { leave() }
            if let previous { for await _ in previous {} }
            try Task.checkCancellation()
            return try await operation()
        }
    }

    /// For each key, a stream that finishes when the last operation in the queue has ended, and the queue's length.
    private let queues = Mutex<[String: (last: AsyncStream<Never>, length: Int)]>([:])

    func length(of key: String) -> Int { queues.withLock { $0[key]?.length ?? 0 } }

    func ticket(for key: String) -> Ticket {
        let (stream, end) = AsyncStream.makeStream(of: Never.self)
        let previous = queues.withLock { queues in
            defer { queues[key] = (stream, (queues[key]?.length ?? 0) + 1) }
            return queues[key]?.last
        }
        return Ticket(previous: previous) {
            self.queues.withLock { queues in
                queues[key]?.length -= 1
                if queues[key]?.length == 0 { queues[key] = nil }
            }
            end.finish()
        }
    }
}
