package import Logging
import NIOCore
import NIOPosix
package import OrchestraCore
import OrchestraTLS
import ServiceLifecycle

/// The identity, addresses and authentication settings of a node.
package struct PeerNetworkConfiguration: Sendable {
    package var identity: NodeIdentity
    /// The address to listen on, or `nil` for a node that only dials. Port 0 picks a free port.
    package var listen: HostAndPort?
    /// The address that other nodes dial, if it differs from `listen`.
    ///
    /// Set this when the node is behind a port mapping or listens on all interfaces. Port 0 means the listening port. A
    /// node that does not listen advertises no address.
    package var advertise: HostAndPort?
    /// The cluster's shared secret. If this is `nil`, the handshake admits any peer that knows the cluster name.
    package var secret: ClusterSecret?
    /// The TLS files, or `nil` for plain TCP.
    package var tls: TLSFiles?
    package var limits = TransportLimits()

    package init(
        identity: NodeIdentity, listen: HostAndPort? = nil, advertise: HostAndPort? = nil,
        secret: ClusterSecret? = nil, tls: TLSFiles? = nil, limits: TransportLimits = TransportLimits()
    ) {
        self.identity = identity
        self.listen = listen
        self.advertise = advertise
        self.secret = secret
        self.tls = tls
        self.limits = limits
    }
}

/// The connections of one node. Gossip and calls share one port, with one connection per peer and purpose.
///
/// ``CallServer`` and ``CallClient`` use the network for grain calls, and the membership protocol uses ``gossip``.
///
/// Other nodes treat a refused connection as proof that this node has stopped serving, so the listener must close only
/// after serving stops. Services shut down in reverse order, so list the network before the services that use it.
package final class PeerNetwork: Service {
    let table: ConnectionTable
    let calls: CallHub
    /// The transport for the membership protocol. Its inputs must be consumed.
    package let gossip: Gossip
    private let configuration: PeerNetworkConfiguration
    private let bound = Promise<Int>()
    private let reachable = Promise<HostAndPort?>()
    private let listener = Promise<(any Channel)?>()

    /// Creates a network.
    ///
    /// - Parameters:
    ///   - acceptsGossip: Whether ``gossip`` has a consumer. If `false`, gossip connections are rejected.
    ///   - logger: The logger for opened, closed and rejected connections. The network logs at most one line per minute
    ///     for each peer and reason.
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the TLS files cannot be used.
    package convenience init(
        _ configuration: PeerNetworkConfiguration, acceptsGossip: Bool = false, logger: Logger
    ) throws(OrchestraError) {
        let tls = try configuration.tls?.contexts(
            interval: configuration.limits.certificateInterval, logger: logger)
        self.init(configuration, tls, acceptsGossip: acceptsGossip, logger: logger)
    }

    /// Creates a network without TLS, which cannot fail.
    convenience init(plain configuration: PeerNetworkConfiguration, logger: Logger) {
        self.init(configuration, nil, acceptsGossip: false, logger: logger)
    }

    private init(
        _ configuration: PeerNetworkConfiguration, _ tls: RenewedContexts<TLSContexts>?, acceptsGossip: Bool,
        logger: Logger
    ) {
        self.configuration = configuration
        let settings = NetworkSettings(
            identity: configuration.identity, secret: configuration.secret, tls: tls, limits: configuration.limits,
            logger: logger)
        table = ConnectionTable(eventLoop: MultiThreadedEventLoopGroup.singleton.next(), settings: settings)
        calls = CallHub(table: table)
        gossip = Gossip(table: table)
        table.users[.calls] = calls
        if acceptsGossip { table.users[.gossip] = gossip.user }
    }

    package var identity: NodeIdentity { configuration.identity }

    /// The executor that runs actors on the event loop that receives calls from other nodes.
    package var executor: any SerialExecutor { calls.tasks.executor }

    /// Sets the generation for future handshakes. Call this after the cluster has retired the node's previous
    /// generation.
    package func setGeneration(_ generation: Int64) {
        table.eventLoop.execute { self.table.generation = generation }
    }

    /// The statistics of inbound connections since startup.
    package var acceptedCounters: TransportCounters.Snapshot { table.accepted.snapshot }

    /// The statistics of outbound connections since startup.
    package var dialedCounters: TransportCounters.Snapshot { table.dialed.snapshot }

    /// Waits until the network has started, and returns its port, or 0 if it does not listen.
    ///
    /// - Throws: `unavailable` if the address cannot be bound, or `CancellationError` if the task is cancelled.
    package func boundPort() async throws -> Int { try await bound.value() }

    /// Waits until the network has started, and returns its advertised address, or `nil` if it cannot be dialed.
    ///
    /// - Throws: The errors of ``boundPort()``.
    package func advertisedAddress() async throws -> HostAndPort? {
        _ = try await bound.value()
        return try await reachable.value()
    }

    /// Starts listening if a listen address is configured. The network can dial from this point.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if the address cannot be bound, or `badConfiguration` if other
    ///   machines could connect without authentication.
    package func start() async throws(OrchestraError) {
        if let failure = missingAuthenticationError {
            listener.finish(.success(nil))
            bound.finish(.failure(failure))
            throw failure
        }
        guard let address = configuration.listen else {
            // Ignore any configured advertised address. A command that an operator runs in a node's container inherits
            // the node's settings, but is not that node.
            advertise(nil)
            listener.finish(.success(nil))
            return bound.finish(.success(0))
        }
        do {
            let channel = try await table.listen(at: address).get()
            let port = channel.localAddress?.port ?? address.port
            advertise(advertised(listening: HostAndPort(host: address.host, port: port)))
            listener.finish(.success(channel))
            bound.finish(.success(port))
            table.logger.info(
                "Listening for other nodes", metadata: ["address": "\(HostAndPort(host: address.host, port: port))"])
        } catch {
            let failure = OrchestraError(
                .unavailable, "Cannot listen for other nodes on \(address): \(error).",
                nextStep: "Free the port or choose another one. Port 0 picks a free port.", cause: error)
            listener.finish(.success(nil))
            bound.finish(.failure(failure))
            throw failure
        }
    }

    /// The error for a configuration that lets other machines connect without authentication, or `nil` if it is safe.
    ///
    /// An admitted peer is fully trusted, so a non-loopback listener requires a cluster secret or TLS.
    private var missingAuthenticationError: OrchestraError? {
        guard let address = configuration.listen, !address.isLoopback, configuration.secret == nil,
            configuration.tls == nil
        else { return nil }
        return OrchestraError(
            .badConfiguration,
            "This node cannot listen on \(address) without authentication, because any machine could join the cluster.",
            nextStep:
                "Set the same cluster.secret (ORCHESTRA_CLUSTER_SECRET) on all nodes, or listen on 127.0.0.1. "
                + "To generate a secret, run: openssl rand -hex 32")
    }

    private func advertised(listening: HostAndPort) -> HostAndPort? {
        if let advertise = configuration.advertise {
            return advertise.port == 0 ? HostAndPort(host: advertise.host, port: listening.port) : advertise
        }
        guard listening.host == "0.0.0.0" || listening.host == "::" else { return listening }
        guard let host = InterfaceAddress.first(isIPv6: listening.host == "::") else {
            table.logger.warning(
                "Other nodes cannot dial this node because it has no usable interface address. Set cluster.advertise.",
                metadata: ["listen": "\(listening)"])
            return nil
        }
        let address = HostAndPort(host: host, port: listening.port)
        table.logger.notice(
            "Listening on all interfaces and advertising one of them. Set cluster.advertise to override it.",
            metadata: ["advertised": "\(address)"])
        return address
    }

    private func advertise(_ address: HostAndPort?) {
        reachable.finish(.success(address))
        table.eventLoop.execute { self.table.advertised = address }
    }

    /// Checks whether a node is alive by opening a new connection and closing it after the handshake.
    ///
    /// This is the last check before a node is declared dead. It bypasses existing connections, because an unresponsive
    /// connection does not prove that the node is unresponsive.
    ///
    /// - Parameters:
    ///   - expecting: The node ID that the peer must have, or `nil` to accept any node.
    ///   - timeout: The overall timeout, from the DNS lookup to the end of the handshake.
    /// - Returns: The node that responded, or the reason for the failure, such as ``ConnectionEnd/refused`` or
    ///   ``ConnectionEnd/timedOut``.
    package func probe(
        _ address: HostAndPort, expecting: String? = nil, timeout: Duration
    ) async -> Result<RemoteNode, ConnectionEnd> {
        await withCheckedContinuation { continuation in
            table.eventLoop.execute {
                self.table.dial(address, .probe, expecting: expecting, timeout: timeout) { result in
                    let answer = result.flatMap { connection -> Result<RemoteNode, ConnectionEnd> in
                        connection.remote.map { .success($0) } ?? .failure(.timedOut)
                    }
                    continuation.resume(returning: answer)
                }
            }
        }
    }

    /// Closes the listener, so that the kernel refuses new connections. Existing connections stay open.
    package func closeListener() async {
        guard let channel = try? await listener.value() else { return }
        try? await channel.close()
    }

    /// Closes the listener and every connection.
    package func shutDown() async {
        await closeListener()
        gossip.close()
        try? await table.eventLoop.flatSubmit { self.table.shutDown(within: .seconds(1)) }.get()
    }

    /// Listens until the service group shuts down gracefully or the task is cancelled, then closes all connections.
    package func run() async throws {
        try await start()
        await waitForShutdownOrCancellation()
        await shutDown()
    }
}
