package import Logging
import NIOCore
package import OrchestraCore
import ServiceLifecycle
import Synchronization

/// A client that forwards grain calls to the nodes that own the grains.
///
/// The client keeps one connection to each peer. When a connection breaks, the client reconnects with exponential
/// backoff and jitter. A call waits for a connection until its deadline.
///
/// When a connection breaks, unsent calls keep waiting, or move to another peer if they are not addressed to a specific
/// one. Calls that were already sent fail: queries with `unavailable`, and commands with `outcomeUnknown`.
package final class CallClient: Service, GrainCallHandler {
    /// The state of the connection to a peer.
    package enum PeerStatus: Sendable, Hashable {
        /// There is no connection. `reason` describes why the last connection failed or closed, if there was one.
        case disconnected(reason: String?)
        case connected(NodeIdentity)
    }

    private struct Links {
        var byPeer: [HostAndPort: CallLink] = [:]
        /// A counter for the round-robin selection of peers.
        var callCount = 0
        var isRunning = false
    }

    private let network: PeerNetwork
    private let ownsNetwork: Bool
    private let links: Mutex<Links>

    /// Creates a client that uses an existing network.
    ///
    /// - Parameters:
    ///   - network: The network that carries the calls. Create only one client per network.
    ///   - peers: The nodes to connect to on startup and stay connected to.
    ///   - ownsNetwork: Whether the client starts and shuts down the network.
    package init(network: PeerNetwork, peers: [HostAndPort] = [], ownsNetwork: Bool = false) {
        self.network = network
        self.ownsNetwork = ownsNetwork
        let links = peers.map { ($0, CallLink(peer: $0, hub: network.calls)) }
        self.links = Mutex(Links(byPeer: Dictionary(links) { first, _ in first }))
    }

    /// Creates a client with its own network, which only dials out. The client starts and shuts down that network.
    ///
    /// - Parameters:
    ///   - peers: The addresses of the silos. Provide at least one.
    ///   - identity: The identity that this node presents. Peers from another cluster are rejected.
    package convenience init(
        peers: [HostAndPort], identity: NodeIdentity = CallClient.anonymous,
        limits: TransportLimits = TransportLimits(), logger: Logger
    ) {
        let network = PeerNetwork(plain: PeerNetworkConfiguration(identity: identity, limits: limits), logger: logger)
        self.init(network: network, peers: peers, ownsNetwork: true)
    }

    /// A new gateway identity with a random node ID, for clients that need no stable name.
    package static var anonymous: NodeIdentity {
        NodeIdentity(nodeID: "client-\(UInt64.random(in: 0 ... .max))", role: .gateway)
    }

    /// The connection state of each peer.
    package var status: [HostAndPort: PeerStatus] { links.withLock { $0.byPeer }.mapValues(\.status) }

    /// Returns the connection state of a peer, or `nil` if the client does not know the peer.
    package func status(of peer: HostAndPort) -> PeerStatus? { links.withLock { $0.byPeer[peer] }?.status }

    package func isConnected(to peer: HostAndPort) -> Bool {
        links.withLock { $0.byPeer[peer] }?.isConnected ?? false
    }

    /// Whether there is a connection to every peer.
    package var isConnected: Bool {
        links.withLock { !$0.byPeer.isEmpty && $0.byPeer.values.allSatisfy(\.isConnected) }
    }

    /// The statistics of outbound connections since startup.
    package var counters: TransportCounters.Snapshot { network.dialedCounters }

    /// Keeps the peers connected until the service group shuts down gracefully or the task is cancelled.
    ///
    /// After that, new calls fail with `unavailable`. Calls in progress have until the drain timeout to finish.
    package func run() async throws {
        if ownsNetwork { try await network.start() }
        let first = links.withLock { links in
            links.isRunning = true
            return Array(links.byPeer.values)
        }
        for link in first { network.calls.add(link) }
        await waitForShutdownOrCancellation()
        network.calls.closeInbox()
        let all = links.withLock { Array($0.byPeer.values) }
        await withDiscardingTaskGroup { group in
            for link in all { group.addTask { await self.finishCalls(of: link) } }
        }
        await network.calls.closeLinks(all)
        if ownsNetwork { await network.shutDown() }
    }

    private func finishCalls(of link: CallLink) async {
        if await !link.work.waitUntilIdle(within: network.calls.limits.drainTimeout) {
            network.table.logger.warning(
                "Shutdown interrupted calls in progress",
                metadata: ["peer": "\(link.peer)", "calls": "\(link.work.count)"])
        }
    }

    /// Connects to a peer that joined the cluster, and stays connected until ``forget(_:)`` is called.
    package func connect(_ peer: HostAndPort) { _ = link(to: peer) }

    /// Removes a peer that left the cluster, and fails the pending calls to it.
    ///
    /// The connection stays open, because the peer may still use it for its own calls.
    package func forget(_ peer: HostAndPort) async {
        guard let link = links.withLock({ $0.byPeer.removeValue(forKey: peer) }) else { return }
        await network.calls.closeLinks([link])
    }

    private func link(to peer: HostAndPort) -> CallLink {
        let (link, isNew) = links.withLock { links -> (CallLink, Bool) in
            if let link = links.byPeer[peer] { return (link, false) }
            let link = CallLink(peer: peer, hub: network.calls)
            links.byPeer[peer] = link
            return (link, links.isRunning)
        }
        if isNew { network.calls.add(link) }
        return link
    }

    /// Sends a call to any peer, chosen round-robin. Connected peers are preferred.
    ///
    /// Any silo can receive the call, because silos forward calls for grains that they do not own.
    ///
    /// - Throws: The errors of ``handle(_:at:expecting:)``.
    package func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        let deadline = NIODeadline.now() + TimeAmount(request.timeLeft)
        while true {
            let (link, isConnected) = links.withLock { links -> (CallLink?, Bool) in
                let connected = links.byPeer.values.filter(\.isConnected)
                let candidates = connected.isEmpty ? Array(links.byPeer.values) : connected
                links.callCount &+= 1
                return (
                    candidates.isEmpty ? nil : candidates[links.callCount % candidates.count], !connected.isEmpty
                )
            }
            guard let link else {
                throw OrchestraError(.unavailable, "No silo is known that can handle a call to \(request.grain).")
            }
            // If the peer disconnects before the call is sent, the loop picks another peer. If no peer was connected,
            // the call waits for the chosen peer to connect.
            if let reply = try await handle(request, over: link, until: deadline, allowsAnyPeer: isConnected) {
                return reply
            }
        }
    }

    /// Sends a call to a specific peer.
    ///
    /// - Parameter expecting: The node ID that the peer must have, or `nil` to accept any node. This protects against
    ///   two nodes that are configured with the same address.
    /// - Throws: The error that the grain's owner returned, or one of these:
    ///   - `unavailable` or `outcomeUnknown` if the connection is lost. See ``CallClient``.
    ///   - `overloaded` if too many calls to this peer are pending.
    ///   - `deadlineExceeded` if `timeLeft` elapses.
    ///   - `invalidArgument` or `tooLarge` if the request cannot be sent.
    package func handle(
        _ request: GrainCallRequest, at peer: HostAndPort, expecting: String? = nil
    ) async throws(OrchestraError) -> GrainCallReply {
        let deadline = NIODeadline.now() + TimeAmount(request.timeLeft)
        let reply = try await handle(request, over: link(to: peer), until: deadline, expecting: expecting)
        guard let reply else { preconditionFailure("A call to a specific peer must not be rerouted.") }
        return reply
    }

    /// Sends a call over a link. Returns `nil` if any peer can handle the call and this peer disconnected before the
    /// call was sent.
    private func handle(
        _ request: GrainCallRequest, over link: CallLink, until deadline: NIODeadline, expecting: String? = nil,
        allowsAnyPeer: Bool = false
    ) async throws(OrchestraError) -> GrainCallReply? {
        try CallCodec.check(request, limits: network.calls.limits)
        let call = OutgoingCall(
            request: request, deadline: deadline, link: link, expecting: expecting, allowsAnyPeer: allowsAnyPeer)
        guard link.work.acquire(for: request) else {
            network.table.dialed.count(calls: 0, overloaded: 1)
            throw call.failure(.overloaded, "\(link.work.count) calls to \(link.peer) are already pending")
        }
        let result = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                call.continuation = continuation
                network.calls.submit(call)
            }
        } onCancel: {
            network.calls.cancel(call)
        }
        return call.needsRerouting ? nil : try result.get()
    }
}
