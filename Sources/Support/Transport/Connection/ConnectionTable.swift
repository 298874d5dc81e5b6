import DequeModule
import Logging
import NIOCore
import OrchestraCore
import OrchestraTLS

/// The owner of all connections that have one purpose. Its methods are called on the node's event loop.
protocol ConnectionUser: AnyObject {
    /// Returns the reason to reject a connection from the peer, or `nil` to accept it.
    func refusal(of peer: RemoteNode) -> WireError?
    /// Creates the session for a newly opened connection. Either side may have dialed it.
    func opened(_ connection: Connection, _ peer: RemoteNode) -> any ConnectionSession
}

/// The receiver of the frames and events of one open connection.
protocol ConnectionSession: AnyObject {
    /// Whether reading is paused.
    var isPaused: Bool { get }
    /// Handles a frame. The connection handles handshake, ping and pong frames itself.
    func received(_ frame: Frame) throws(WireError)
    /// Notifies the session that all frames from one read have been delivered.
    func readCompleted()
    func becameWritable()
    /// Checks the session's timeouts. The connection calls this several times within its shortest timeout.
    func tick(at now: NIODeadline)
    func ended(_ end: ConnectionEnd)
}

/// Tracks all connections of a node. It admits peers, resolves duplicate connections and notifies their users.
///
/// One event loop serves all of a node's gossip and call connections. Both sides can therefore use a connection
/// regardless of which side dialed it, and the table needs no locks. Call handlers run outside the table.
///
/// Accepted connections that have not finished their handshake have a separate limit. At that limit, the table evicts
/// the oldest one. A legitimate peer finishes its handshake in a few milliseconds, so idle connections cannot lock it
/// out.
///
/// This class is `@unchecked Sendable` because its mutable state is confined to `eventLoop`.
final class ConnectionTable: @unchecked Sendable {
    struct Key: Hashable {
        var nodeID: String
        var purpose: ConnectionPurpose
    }

    let eventLoop: any EventLoop
    let settings: NetworkSettings
    let accepted = TransportCounters(side: "server")
    let dialed = TransportCounters(side: "client")
    let logLimiter = LogLimiter()
    /// The user of each kind of connection. This is set before the first connection opens.
    var users: [ConnectionPurpose: any ConnectionUser] = [:]
    /// The address at which other nodes reach this node. It is known once the node is listening.
    var advertised: HostAndPort?
    /// The generation that handshakes present. The initial value comes from the settings.
    var generation: Int64

    private var connections: [ObjectIdentifier: Connection] = [:]
    /// The accepted connections that are still handshaking, oldest first. Stale entries are skipped.
    private var pendingHandshakes = Deque<Connection>()
    private var pendingHandshakeCount = 0
    private var acceptedOpenCount = 0
    private var open: [Key: Connection] = [:]
    /// A counter that increases whenever a connection is accepted or opened. It orders those events.
    private var eventCount = 0
    /// The outbound connections that have received the listener's hello but are not open yet.
    private var proving: [Key: Connection] = [:]
    private var isShutDown = false
    private var emptyPromise: EventLoopPromise<Void>?

    init(eventLoop: any EventLoop, settings: NetworkSettings) {
        self.eventLoop = eventLoop
        self.settings = settings
        advertised = settings.advertised
        generation = settings.identity.generation
    }

    var limits: TransportLimits { settings.limits }
    var logger: Logger { settings.logger }

    func connection(to nodeID: String, _ purpose: ConnectionPurpose) -> Connection? {
        open[Key(nodeID: nodeID, purpose: purpose)]
    }

    func makeHello(_ purpose: ConnectionPurpose) -> Hello {
        var random = SystemRandomNumberGenerator()
        let nonce = (0..<Hello.nonceLength).map { _ in UInt8.random(in: 0...255, using: &random) }
        var identity = settings.identity
        identity.generation = generation
        return Hello(identity: identity, purpose: purpose, nonce: nonce, advertised: advertised)
    }

    // MARK: Adding connections

    /// Creates an inbound connection. Returns `nil` if this node is shutting down.
    func accept() -> Connection? {
        guard !isShutDown else { return nil }
        if pendingHandshakeCount >= limits.maximumPendingHandshakes { evictOldestPendingHandshake() }
        let connection = Connection(table: self, side: .listener, purpose: .calls, address: nil)
        eventCount += 1
        connection.acceptedAt = eventCount
        connections[ObjectIdentifier(connection)] = connection
        pendingHandshakes.append(connection)
        pendingHandshakeCount += 1
        connection.isPendingHandshake = true
        if pendingHandshakes.count > 2 * limits.maximumPendingHandshakes {
            pendingHandshakes.removeAll { !$0.isPendingHandshake }
        }
        return connection
    }

    /// Registers an outbound connection.
    func add(_ connection: Connection) {
        connections[ObjectIdentifier(connection)] = connection
    }

    private func evictOldestPendingHandshake() {
        while let oldest = pendingHandshakes.popFirst() {
            guard oldest.isPendingHandshake else { continue }
            accepted.countEvicted()
            oldest.fail(WireError(.silent, "evicted as the oldest of too many pending handshakes"))
            return
        }
    }

    private func removePendingHandshake(_ connection: Connection) {
        guard connection.isPendingHandshake else { return }
        connection.isPendingHandshake = false
        pendingHandshakeCount -= 1
        // Usually the connection is the newest entry, or the queue is short.
        if let last = pendingHandshakes.last, last === connection { pendingHandshakes.removeLast() }
    }

    // MARK: Admission and duplicate connections

    /// Checks that an outbound connection is still needed, now that the listener has identified itself.
    func admitOutbound(_ connection: Connection, to peer: RemoteNode) throws(WireError) {
        guard peer.purpose != .probe else { return }
        let key = Key(nodeID: peer.identity.nodeID, purpose: peer.purpose)
        if let existing = open[key], existing.remote?.identity.generation == peer.identity.generation {
            throw WireError(.duplicate, "a connection for \(peer.purpose) to \(peer.identity) already exists")
        }
        guard proving[key] == nil else {
            throw WireError(.duplicate, "\(peer.identity) is being dialed for \(peer.purpose) at another address")
        }
        proving[key] = connection
    }

    /// Checks that an inbound connection can be admitted, now that the dialer has sent a valid proof.
    func admitInbound(_ connection: Connection, _ peer: RemoteNode) throws(WireError) {
        guard !isShutDown else { throw WireError(.leaving, "\(settings.identity) is shutting down") }
        guard peer.purpose != .probe else { return }
        guard let user = users[peer.purpose] else {
            throw WireError(.badKind, "\(settings.identity) does not accept connections for \(peer.purpose)")
        }
        if let refusal = user.refusal(of: peer) { throw refusal }
        let key = Key(nodeID: peer.identity.nodeID, purpose: peer.purpose)
        if let existing = open[key]?.remote, existing.identity.generation > peer.identity.generation {
            throw WireError(
                .staleGeneration,
                "\(peer.identity) has been restarted: the current generation is \(existing.identity.generation), "
                    + "not \(peer.identity.generation)")
        }
        // If both nodes dialed, the dial from the lower node ID wins. That connection may have opened while the other
        // node's proof was in transit. A peer that reconnects after losing its connection is a different case: its new
        // connection is accepted after the existing one opened.
        let ownDialWon =
            open[key].map { own in
                own.isDialer && own.remote?.identity.generation == peer.identity.generation
                    && own.openedAt > connection.acceptedAt
            } ?? false
        if ownDialWon || proving[key] != nil, settings.identity.nodeID < peer.identity.nodeID {
            throw WireError(.duplicate, "\(settings.identity) is already dialing \(peer.identity) for \(peer.purpose)")
        }
        guard open[key] != nil || acceptedOpenCount < limits.maximumConnections else {
            accepted.countRejected()
            throw WireError(.tooMany, "\(settings.identity) is at its limit of \(acceptedOpenCount) connections")
        }
    }

    /// Registers a connection that finished its handshake. Returns its session, or `nil` if it has no user.
    func opened(_ connection: Connection, _ peer: RemoteNode) -> (any ConnectionSession)? {
        removePendingHandshake(connection)
        (connection.isDialer ? dialed : accepted).countConnection()
        guard peer.purpose != .probe, let user = users[peer.purpose] else { return nil }
        let key = Key(nodeID: peer.identity.nodeID, purpose: peer.purpose)
        if proving[key] === connection { proving[key] = nil }
        eventCount += 1
        connection.openedAt = eventCount
        let replaced = open.updateValue(connection, forKey: key)
        if !connection.isDialer { acceptedOpenCount += 1 }
        replaced?.close("the peer opened a new connection")
        return user.opened(connection, peer)
    }

    // MARK: Removing connections

    func ended(_ connection: Connection) {
        guard connections.removeValue(forKey: ObjectIdentifier(connection)) != nil else { return }
        removePendingHandshake(connection)
        if let remote = connection.remote {
            let key = Key(nodeID: remote.identity.nodeID, purpose: remote.purpose)
            if proving[key] === connection { proving[key] = nil }
            if open[key] === connection { open[key] = nil }
            if connection.wasOpened, !connection.isDialer, remote.purpose != .probe { acceptedOpenCount -= 1 }
        }
        if connections.isEmpty { emptyPromise?.succeed() }
    }

    /// Closes every connection and stops accepting new ones. Close the listener first.
    ///
    /// - Parameter timeout: The maximum time to spend writing queued frames.
    func shutDown(within timeout: TimeAmount) -> EventLoopFuture<Void> {
        isShutDown = true
        guard !connections.isEmpty else { return eventLoop.makeSucceededVoidFuture() }
        let promise = emptyPromise ?? eventLoop.makePromise(of: Void.self)
        emptyPromise = promise
        for connection in connections.values { connection.close("this node is shutting down") }
        let timer = eventLoop.scheduleTask(in: timeout) {
            for connection in self.connections.values { connection.abort() }
            promise.succeed()
        }
        promise.futureResult.whenComplete { _ in timer.cancel() }
        return promise.futureResult
    }
}

/// The settings that all connections of a node share.
struct NetworkSettings: Sendable {
    var identity: NodeIdentity
    var advertised: HostAndPort?
    var secret: ClusterSecret?
    var tls: RenewedContexts<TLSContexts>?
    var limits: TransportLimits
    var logger: Logger
}
