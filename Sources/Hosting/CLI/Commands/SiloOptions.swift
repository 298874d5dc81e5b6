import ArgumentParser
import Logging
import OrchestraClient
import OrchestraCore
import OrchestraNode
import OrchestraSilo
import OrchestraTransport

/// The options that select the silo that a command connects to, and the command's timeout.
struct SiloOptions: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "The silo to connect to. The default is any silo of the local cluster.", valueName: "host:port"))
    var silo: String?

    @Option(
        help: ArgumentHelp("The timeout for the reply. Default: 30, or one day for chat.", valueName: "seconds"))
    var timeout: Int?

    @OptionGroup(title: "Configuration") var options: ConfigurationOptions

    mutating func validate() throws {
        if let timeout, !(1...3600).contains(timeout) {
            throw ValidationError("--timeout must be from 1 to 3600 seconds.")
        }
        if let silo, HostAndPort(silo) == nil { throw ValidationError("--silo must have the form host:port.") }
    }

    /// The timeout for connecting. It is long enough for a silo to restart, but short enough that the command does not
    /// appear to hang.
    private static let connectTimeout = Duration.seconds(5)

    var timeLeft: Duration { .seconds(timeout ?? 30) }

    /// Connects to any reachable silo, and returns a handler for grain calls.
    func connect() async throws -> any GrainCallHandler {
        let configuration = try options.load()
        let peers: [HostAndPort]
        if let address = silo.flatMap({ HostAndPort($0) }) {
            peers = [address]
        } else {
            let directory = DataDirectory(path: configuration[ConfigurationKeys.dataDirectory])
            peers = try ClusterState.running(on: directory).silos.compactMap { HostAndPort($0) }
        }
        return try await configuration.connect(to: peers, timeout: min(timeLeft, SiloOptions.connectTimeout))
    }

    /// Connects to the cluster, and returns a client that can also reach the blob store.
    func client() async throws -> OrchestraClient {
        let connection = try await connect()
        return OrchestraClient(handler: connection, blobStore: RelayedBlobStore(connection))
    }
}

extension ResolvedConfiguration {
    /// Connects a command to some silos.
    func connect(to peers: [HostAndPort], timeout: Duration) async throws -> any GrainCallHandler {
        // Logging is off, because the call's error already reports connection failures. The node ID must be unique,
        // because a silo keeps one connection per node and several commands may run concurrently on different machines.
        let network = try makeNetwork(
            nodeID: CallClient.anonymous.nodeID, role: .gateway,
            logger: Logger(label: "call") { _ in SwiftLogNoOpLogHandler() })
        let connection = SiloConnection(network: network, peers: peers)
        try await connection.waitUntilConnected(timeout: timeout)
        return connection
    }
}
