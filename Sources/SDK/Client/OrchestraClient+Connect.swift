import Logging
@_exported public import OrchestraCore
@_exported public import OrchestraGrains
import OrchestraTransport
@_exported public import OrchestraWorkflows

extension OrchestraClient {
    /// Connects a program, such as a command-line tool or a web server, to a cluster.
    ///
    /// The program does not become a cluster member. It sends calls to any silo, which forwards them to the grain's
    /// owner. When silos start or stop, calls are retried until their deadlines, and retried commands to durable grains
    /// are deduplicated. The connection closes when the last copy of the client is released.
    ///
    /// ```swift
    /// let cluster = try await OrchestraClient.connect(to: "127.0.0.1:7600")
    /// ```
    ///
    /// - Parameters:
    ///   - silos: The addresses of one or more silos, as `host:port`. The client uses any that is reachable.
    ///   - name: The cluster's name (`cluster.name`). The default is `orchestra`.
    ///   - secret: The cluster's secret (`cluster.secret`), if it has one.
    ///   - certificates: The TLS files, if the cluster's nodes use TLS.
    ///   - limit: The maximum time to wait for the first connection. The default is 5 seconds.
    /// - Returns: A client that can reach all tenants.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid address or a secret that is too short,
    ///   `badConfiguration` for unusable TLS files, or `unavailable` if no silo is reachable.
    public static func connect(
        to silos: String..., cluster name: String = "orchestra", secret: String? = nil,
        certificates: Certificates? = nil, timeout limit: Duration = .seconds(5)
    ) async throws(OrchestraError) -> OrchestraClient {
        var peers: [HostAndPort] = []
        for silo in silos {
            guard let peer = HostAndPort(silo) else {
                throw OrchestraError(
                    .invalidArgument, "\"\(silo)\" is not a valid silo address.", nextStep: "Use the form host:port.")
            }
            peers.append(peer)
        }
        let key = secret.flatMap { ClusterSecret($0) }
        guard (secret == nil) == (key == nil) else {
            throw OrchestraError(
                .invalidArgument, "The secret is too short.", nextStep: "Use the value of cluster.secret.")
        }
        var identity = CallClient.anonymous
        identity.clusterName = name
        // Discard log messages, because connection problems are reported in the errors of calls.
        let network = try PeerNetwork(
            PeerNetworkConfiguration(
                identity: identity, secret: key,
                tls: certificates.map { TLSFiles(certificate: $0.certificate, key: $0.key, trustRoots: $0.trustRoots) }),
            acceptsGossip: false, logger: Logger(label: "orchestra.client") { _ in SwiftLogNoOpLogHandler() })
        let connection = SiloConnection(network: network, peers: peers)
        try await connection.waitUntilConnected(timeout: limit)
        return OrchestraClient(handler: connection, blobStore: RelayedBlobStore(connection))
    }

    /// The PEM files for a TLS connection to a cluster. They correspond to the `cluster.tls` settings.
    public struct Certificates: Sendable {
        /// The path of the client's certificate, followed by any intermediate certificates.
        public var certificate: String
        /// The path of the certificate's unencrypted private key.
        public var key: String
        /// The path of the root certificates that sign the certificates of the cluster's nodes.
        public var trustRoots: String

        /// Creates a TLS configuration from the paths of three PEM files.
        public init(certificate: String, key: String, trustRoots: String) {
            self.certificate = certificate
            self.key = key
            self.trustRoots = trustRoots
        }
    }
}
