import DequeModule
import Logging
import NIOCore
import OrchestraCore
import Synchronization

/// The queue of calls to one peer, and the connection that carries them. Either side may have dialed the connection.
///
/// This class is `@unchecked Sendable` because its state is confined to the node's event loop. The exceptions are
/// `work` and `visibleStatus`, which have their own locks.
final class CallLink: @unchecked Sendable {
    private enum Phase {
        /// `use` has not been called yet. Next states: connecting, ready, closed.
        case idle
        /// A dial or its handshake is in progress. Next states: ready, backingOff, closed.
        case connecting
        /// Calls can be sent. Next states: ready (with another connection), leaving, backingOff, closed.
        case ready(CallSession)
        /// The peer rejects new calls but finishes those in progress. Next states: ready, backingOff, closed.
        case leaving(CallSession)
        /// The link is waiting to reconnect. Next states: connecting, ready, closed.
        case backingOff
        /// The terminal state.
        case closed
    }

    let peer: HostAndPort
    /// Counts and limits the queued and sent calls.
    let work: ConcurrencyLimiter
    private unowned let hub: CallHub
    private let visibleStatus = Mutex(CallClient.PeerStatus.disconnected(reason: nil))
    private var phase = Phase.idle
    /// The ID of the node that last responded at this address.
    private var nodeID: String?
    private var backoff: Backoff
    private var waiting = Deque<UInt64>()
    private var reconnectTimer: Scheduled<Void>?

    init(peer: HostAndPort, hub: CallHub) {
        self.peer = peer
        self.hub = hub
        let limits = hub.limits
        work = ConcurrencyLimiter(maximumCount: limits.maximumClientCalls, maximumBytes: limits.maximumClientCallBytes)
        backoff = Backoff(minimum: limits.minimumBackoff, maximum: limits.maximumBackoff)
    }

    /// The connection state. This is safe to read from any thread.
    var status: CallClient.PeerStatus { visibleStatus.withLock { $0 } }

    /// Whether the peer is connected. This is safe to read from any thread.
    var isConnected: Bool { if case .connected = status { true } else { false } }

    // MARK: Waiting calls

    var hasWaiting: Bool { !waiting.isEmpty }

    func enqueue(_ id: UInt64) { waiting.append(id) }

    func nextWaiting() -> UInt64? { waiting.popFirst() }

    func pruneWaiting(where isStale: (UInt64) -> Bool) {
        guard waiting.count > 64 else { return }
        waiting.removeAll(where: isStale)
    }

    func timeoutError(of call: OutgoingCall) -> OrchestraError {
        let reason = "no response from \(peer) within \(call.request.timeLeft)"
        guard !call.isSent, case .disconnected(let cause) = status else {
            return call.failure(.deadlineExceeded, reason)
        }
        return call.failure(.unavailable, "\(reason), because there is no connection\(cause.map { " (\($0))" } ?? "")")
    }

    // MARK: The connection

    var session: CallSession? {
        if case .ready(let session) = phase { session } else { nil }
    }

    var isUnused: Bool {
        if case .idle = phase { true } else { false }
    }

    var isClosed: Bool {
        if case .closed = phase { true } else { false }
    }

    /// Returns whether a connection leads to this link's peer.
    ///
    /// A connection matches if it was dialed to this address, if the remote node advertises this address, or if that
    /// node previously responded at this address.
    func matches(_ connection: Connection, _ remote: RemoteNode) -> Bool {
        connection.address == peer || remote.advertised == peer || remote.identity.nodeID == nodeID
    }

    /// Starts using a session, or dials the peer if `session` is `nil`.
    func use(_ session: CallSession?) {
        if case .closed = phase { return }
        guard let session else { return connect() }
        reconnectTimer?.cancel()
        reconnectTimer = nil
        phase = .ready(session)
        session.add(self)
        nodeID = session.peer.identity.nodeID
        visibleStatus.withLock { $0 = .connected(session.peer.identity) }
        hub.table.logger.info("Connected to a peer", metadata: ["peer": "\(peer)", "node": "\(session.peer.identity)"])
        hub.sendWaiting(of: self)
    }

    private func connect() {
        phase = .connecting
        hub.table.dial(peer, .calls) { result in
            // The hub reports success when the connection opens.
            if case .failure(let end) = result { self.dialFailed(end) }
        }
    }

    private func dialFailed(_ end: ConnectionEnd) {
        guard case .connecting = phase else { return }
        if case .failed(let error) = end, error.kind == .duplicate, let session = hub.session(for: self) {
            return use(session)
        }
        scheduleReconnect(end, interruptedCalls: 0)
    }

    /// Handles the peer's announcement that it is shutting down.
    ///
    /// Sent calls still get a response. Queued calls move to another peer if they can, and otherwise wait for the next
    /// node at this address.
    func sessionIsLeaving(_ session: CallSession) {
        guard case .ready(let current) = phase, current === session else { return }
        phase = .leaving(session)
        visibleStatus.withLock { $0 = .disconnected(reason: "the peer is shutting down") }
        hub.rerouteWaiting(of: self)
    }

    func sessionEnded(_ session: CallSession, _ end: ConnectionEnd, interruptedCalls: Int) {
        switch phase {
        case .ready(let current) where current === session: scheduleReconnect(end, interruptedCalls: interruptedCalls)
        case .leaving(let current) where current === session: scheduleReconnect(end, interruptedCalls: interruptedCalls)
        default: break
        }
    }

    func resetBackoff() { backoff.reset() }

    private func scheduleReconnect(_ end: ConnectionEnd, interruptedCalls: Int) {
        phase = .backingOff
        visibleStatus.withLock { $0 = .disconnected(reason: "\(end)") }
        hub.rerouteWaiting(of: self)
        let delay = backoff.next(fraction: .random(in: 0..<1))
        if let suppressed = hub.table.logLimiter.admit("\(peer) \(end)", now: .now) {
            hub.table.logger.warning(
                "Not connected to a peer",
                metadata: [
                    "peer": "\(peer)", "reason": "\(end)", "callsCut": "\(interruptedCalls)",
                    "suppressed": "\(suppressed)",
                ])
        }
        reconnectTimer = hub.table.eventLoop.scheduleTask(in: TimeAmount(delay)) {
            self.reconnectTimer = nil
            guard case .backingOff = self.phase else { return }
            self.use(self.hub.session(for: self))
        }
    }

    func close() {
        reconnectTimer?.cancel()
        phase = .closed
        visibleStatus.withLock { $0 = .disconnected(reason: "this node is shutting down") }
    }
}
