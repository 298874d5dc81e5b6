import DequeModule
import NIOCore
import OrchestraCore

/// The dial state of one address, and the messages that are waiting for it. It is a value type without I/O.
struct GossipLink {
    enum Phase {
        /// There is no connection and no dial. Next states: dialing, open.
        case idle
        /// A dial is in progress. Next states: open, backingOff, idle (if the expected node changed during the dial).
        case dialing
        /// A connection is open. Either side may have dialed it. Next states: idle, dialing, open (with another
        /// connection).
        case open(Connection)
        /// The last dial failed, and the link is waiting to retry. Next states: idle, dialing, open.
        case backingOff
    }

    struct Waiting {
        var frame: ByteBuffer
        var priority: FramePriority
    }

    var phase = Phase.idle
    /// The node ID that the peer must have, which is the recipient of the most recent message.
    var expecting: String?
    var backoff: Backoff
    private(set) var waiting = Deque<Waiting>()
    private var bytes = 0

    init(backoff: Backoff) {
        self.backoff = backoff
    }

    var isIdle: Bool {
        if case .idle = phase { waiting.isEmpty } else { false }
    }

    /// Queues a message, and returns the number of messages that were dropped to stay within the limits.
    mutating func enqueue(_ message: Waiting, limits: TransportLimits) -> Int {
        waiting.append(message)
        bytes += message.frame.readableBytes
        var dropped = 0
        while waiting.count > limits.maximumWaitingGossip || bytes > limits.maximumGossipBytes,
            let oldest = waiting.popFirst()
        {
            bytes -= oldest.frame.readableBytes
            dropped += 1
        }
        return dropped
    }

    mutating func removeAllWaiting() -> Deque<Waiting> {
        defer {
            waiting = []
            bytes = 0
        }
        return waiting
    }
}
