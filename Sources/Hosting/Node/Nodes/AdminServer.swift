import Logging
import OrchestraCore
import OrchestraGateway
import OrchestraTransport
import ServiceLifecycle

/// The HTTP server for nodes other than gateways. It serves health checks, metrics, membership and partition placement.
final class AdminServer: Service {
    private let host: String
    private let port: HTTPPort

    /// An endpoint that responds to `GET` requests.
    struct Page: Sendable {
        var contentType = "application/json"
        /// Produces the response body. If it throws, the server responds with 503.
        var make: @Sendable () async throws -> [UInt8]
    }

    /// Creates a server for `pages`, which are keyed by path. If the port of `listen` is 0, a free port is chosen.
    init(listen: HostAndPort, pages: [String: Page], logger: Logger) {
        host = listen.host
        var routes = Routes()
        routes.page("/health/live") { Array(#"{"status":"live"}"#.utf8) }
        for (path, page) in pages.sorted(by: { $0.key < $1.key }) {
            routes.page(path, contentType: page.contentType) {
                do {
                    return try await page.make()
                } catch {
                    let reason = (error as? OrchestraError)?.message ?? "This node cannot serve that request yet."
                    throw OrchestraError(.unavailable, reason, nextStep: "Try again shortly.")
                }
            }
        }
        var limits = HTTPPort.Limits(maximumConnections: 64, idleTimeout: .seconds(10))
        // Admin requests are rare, so close each connection after its response. Clients then cannot hold connections
        // open.
        limits.keepsConnections = false
        // The node logs the admin address itself.
        var logger = logger
        logger.logLevel = max(logger.logLevel, .notice)
        port = HTTPPort(
            host: listen.host, port: listen.port, use: "administration", option: "--admin-listen", limits: limits,
            routes: routes, logger: logger)
    }

    /// Waits until the server is listening, and returns its address.
    func address() async throws -> HostAndPort { HostAndPort(host: host, port: try await port.boundPort()) }

    func run() async throws { try await port.run() }
}

extension AdminServer.Page {
    init(_ page: MetricsPage) {
        self.init(contentType: page.contentType) { Array(page.text().utf8) }
    }
}
