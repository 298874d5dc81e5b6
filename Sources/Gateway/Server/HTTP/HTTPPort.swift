import Hummingbird
import HummingbirdCore
package import Logging
import NIOCore
import NIOPosix
import OrchestraCore
package import OrchestraTLS
import OrchestraTransport
import ServiceLifecycle

/// An HTTP/1.1 server on one port of a node, with limits on the resources that a peer can use.
///
/// During a graceful shutdown, it closes the listener, completes the requests in progress, and then closes the
/// connections.
package final class HTTPPort: Service {
    package struct Limits: Sendable {
        /// The maximum number of concurrent connections. Further connections wait in the listener's backlog.
        package var maximumConnections: Int
        /// The time after which an idle connection is closed.
        package var idleTimeout: Duration
        /// The largest declared body size that gets a `100 Continue` response, in bytes.
        package var maximumBodySize = 0
        /// The limit of the port's ``ConnectionMemory``, in bytes.
        package var maximumConnectionMemory = 128 << 20
        /// The timeout for receiving a request body, and for a client to read from a full buffer of responses.
        package var bodyTimeout = Duration.seconds(30)
        /// Whether a connection may have more than one request.
        package var keepsConnections = true

        /// The number of connections that one round of the event loop accepts. Rounds are long while the port is busy,
        /// so SwiftNIO's default of 4 would leave new clients in the backlog. The port can exceed
        /// ``maximumConnections`` by up to this number, which is therefore a small part of that maximum.
        fileprivate var acceptsPerRound: UInt { UInt(max(maximumConnections / 256, 4)) }

        package init(maximumConnections: Int, idleTimeout: Duration) {
            self.maximumConnections = maximumConnections
            self.idleTimeout = idleTimeout
        }
    }

    private let host: String
    private let requestedPort: Int
    private let use: String
    private let option: String?
    private let limits: Limits
    private let responder: PortResponder
    private let tls: RenewedContexts<TLSContext>?
    private let onListening: @Sendable (Int) -> Void
    private let logger: Logger
    private let bound = Promise<Int>()

    /// Creates a server.
    ///
    /// - Parameters:
    ///   - host: The address to listen on.
    ///   - port: The TCP port, or 0 to pick a free port.
    ///   - use: The port's purpose. It appears in the error if the address cannot be bound.
    ///   - option: The command-line flag that sets the port. It appears in the same error.
    ///   - limits: The connection limits and timeouts.
    ///   - routes: The endpoints to serve.
    ///   - browsers: The allowed browser origins and host names. By default, only the port's own origin is allowed.
    ///   - tls: The certificate for HTTPS. The default is plain HTTP.
    ///   - isMeasured: Whether requests are recorded in the `orchestra_gateway_*` metrics.
    ///   - logger: The logger for failed requests.
    ///   - onListening: Receives the bound port when the server starts to listen.
    package init(
        host: String, port: Int, use: String = "HTTP", option: String? = nil, limits: Limits, routes: Routes,
        browsers: OriginPolicy? = nil, tls: RenewedContexts<TLSContext>? = nil, isMeasured: Bool = false,
        logger: Logger, onListening: @escaping @Sendable (Int) -> Void = { _ in }
    ) {
        self.host = host
        requestedPort = port
        self.use = use
        self.option = option
        self.limits = limits
        responder = PortResponder(
            answer: routes.build(), browsers: browsers ?? OriginPolicy(listeningOn: host),
            keepsConnections: limits.keepsConnections,
            metrics: isMeasured ? GatewayMetrics() : nil, revealsInternalErrors: routes.access.isOpen, logger: logger)
        self.tls = tls
        self.onListening = onListening
        self.logger = logger
    }

    /// Waits until the server is listening, and returns its port.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if the address cannot be bound, or `CancellationError` if the
    ///   task is cancelled.
    package func boundPort() async throws -> Int { try await bound.value() }

    /// Serves requests until the service group shuts down gracefully or the task is cancelled.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if the address cannot be bound.
    package func run() async throws {
        do {
            let group = MultiThreadedEventLoopGroup.singleton
            try await InputSchedulers.run(on: group) { try await serve(on: group, schedulers: $0) }
        } catch let error as IOError {
            let failure = OrchestraError(
                .unavailable, "Cannot listen for \(use) on \(host):\(requestedPort): \(error)",
                nextStep:
                    "Free the port, or choose another one\(option.map { " with \($0)" } ?? ""). Use 0 for any free port.",
                cause: error)
            bound.finish(.failure(failure))
            throw failure
        } catch {
            bound.finish(.failure(error))
            throw error
        }
    }

    private func serve(on group: some EventLoopGroup, schedulers: InputSchedulers) async throws {
        let addresses = ConcurrencyLimiter(maximumCount: limits.maximumConnections)
        let budget = ConnectionMemory(limit: limits.maximumConnectionMemory, logger: logger)
        let application = Application(
            responder: responder,
            server: HTTPServerBuilder { [limits, tls] responder in
                HTTPConnectionChannel(
                    responder: responder, limits: limits, tls: tls, addresses: addresses, budget: budget,
                    schedulers: schedulers)
            },
            configuration: ApplicationConfiguration(
                address: .hostname(host, port: requestedPort), backlog: 4_096,
                availableConnectionsDelegate: .maximum(limits.maximumConnections, logger: logger)),
            onServerRunning: { [bound, requestedPort, onListening, limits] channel in
                // This fails only if the listener has already closed.
                _ = channel.setOption(.maxMessagesPerRead, value: limits.acceptsPerRound)
                let port = channel.localAddress?.port ?? requestedPort
                onListening(port)
                bound.finish(.success(port))
            },
            eventLoopGroupProvider: .shared(group), logger: logger)
        try await application.run()
    }
}
