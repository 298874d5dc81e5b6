import DequeModule
package import NIOCore
import Synchronization

/// A message or event from a node's gossip connections.
package enum PeerInput: Sendable {
    /// A message and its sender.
    case message(ByteBuffer, from: RemoteNode)
    /// This node or a peer opened a gossip connection. The connection replaces any earlier connection to the same node
    /// ID.
    case connected(RemoteNode)
    /// A connection closed for the given reason.
    case disconnected(RemoteNode, ConnectionEnd)
    /// A dial failed, and the messages that were waiting for it were dropped. `expecting` is the dialed node's ID.
    case dialFailed(HostAndPort, expecting: String?, ConnectionEnd, droppedMessages: Int)
}

/// An ordered sequence of inputs for the membership protocol. It supports one consumer.
///
/// When the buffer is full, the network stops reading from its gossip connections. Inputs can still arrive from many
/// connections concurrently, so the buffer also has a hard limit. At that limit, new messages are dropped, and each new
/// event evicts the oldest input. Dropped inputs are counted.
package final class PeerInputs: AsyncSequence, Sendable {
    package typealias Element = PeerInput

    private struct State {
        var waiting = Deque<PeerInput>()
        var bytes = 0
        var consumer: CheckedContinuation<PeerInput?, Never>?
        var isFinished = false
        var isPaused = false
        var dropped = 0
    }

    private let state = Mutex(State())
    private let maximumCount: Int
    private let maximumBytes: Int
    /// A callback that runs, on any thread, when the buffer has capacity again.
    private let resume: @Sendable () -> Void
    private static let hardFactor = 4

    init(maximumCount: Int, maximumBytes: Int, resume: @escaping @Sendable () -> Void) {
        self.maximumCount = maximumCount
        self.maximumBytes = maximumBytes
        self.resume = resume
    }

    /// The number of inputs that were dropped because the consumer fell behind.
    package var dropped: Int { state.withLock { $0.dropped } }

    var isFull: Bool { state.withLock { $0.isPaused } }

    func offer(_ input: PeerInput) {
        let consumer: CheckedContinuation<PeerInput?, Never>? = state.withLock { state in
            guard !state.isFinished else { return nil }
            if let consumer = state.consumer {
                state.consumer = nil
                return consumer
            }
            enqueue(input, &state)
            return nil
        }
        consumer?.resume(returning: input)
    }

    private func enqueue(_ input: PeerInput, _ state: inout State) {
        let factor = PeerInputs.hardFactor
        if state.waiting.count >= factor * maximumCount || state.bytes >= factor * maximumBytes {
            state.dropped += 1
            if case .message = input { return }
            if let oldest = state.waiting.popFirst() { state.bytes -= oldest.byteCount }
        }
        state.waiting.append(input)
        state.bytes += input.byteCount
        state.isPaused = state.isPaused || state.waiting.count >= maximumCount || state.bytes >= maximumBytes
    }

    /// Finishes the sequence after the buffered inputs have been delivered.
    func finish() {
        let consumer = state.withLock { state in
            state.isFinished = true
            defer { state.consumer = nil }
            return state.consumer
        }
        consumer?.resume(returning: nil)
    }

    package struct AsyncIterator: AsyncIteratorProtocol {
        fileprivate let inputs: PeerInputs

        /// Returns the next input, or `nil` after shutdown or if the task is cancelled.
        package mutating func next() async -> PeerInput? { await inputs.next() }
    }

    /// Creates an iterator. Only one consumer can iterate at a time.
    package func makeAsyncIterator() -> AsyncIterator { AsyncIterator(inputs: self) }

    private func next() async -> PeerInput? {
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                var mustResume = false
                let answer: PeerInput?? = state.withLock { state in
                    if let input = state.waiting.popFirst() {
                        state.bytes -= input.byteCount
                        if state.isPaused, state.waiting.count <= maximumCount / 2, state.bytes <= maximumBytes / 2 {
                            state.isPaused = false
                            mustResume = true
                        }
                        return .some(.some(input))
                    }
                    if state.isFinished || Task.isCancelled { return .some(nil) }
                    precondition(state.consumer == nil, "PeerInputs supports only one consumer at a time.")
                    state.consumer = continuation
                    return nil
                }
                if mustResume { resume() }
                if let answer { continuation.resume(returning: answer) }
            }
        } onCancel: {
            let consumer = state.withLock { state in
                defer { state.consumer = nil }
                return state.consumer
            }
            consumer?.resume(returning: nil)
        }
    }
}

extension PeerInput {
    fileprivate var byteCount: Int {
        if case .message(let bytes, _) = self { bytes.readableBytes } else { 0 }
    }
}
