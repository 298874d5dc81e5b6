package import GRDB
import Hummingbird
package import Logging
import NIOCore
package import OrchestraCore
import ServiceLifecycle

// The built-in Schema Registry implements the subset of Confluent's REST API that Avro clients use. It stores its data
// in the local broker's database. It is intended for development, tests and single-machine deployments. A cluster is
// configured with an external registry.
//
//     RegistryTables       The `registry_…` tables and their migrations.
//     RegistryStore        Reads and writes those tables within a database transaction.
//     SchemaRules          The registration rules, with SchemaIdentity, SchemaReference, CompatibilityLevel and
//                          RegistryMode.
//     RegistryOperations   The API operations, each of which is one transaction.
//     RegistryRoutes       URL paths and query parameters.
//     RegistryMessages     Request and response bodies.
//     RegistryMiddleware   Header validation and error responses.
//
/// An in-process Schema Registry server.
package final class LocalRegistry: Service {
    /// The maximum size of a request body, in bytes. This fits the largest allowed schema escaped as a JSON string,
    /// with some headroom.
    static let maximumBodyBytes = 4 << 20

    private let operations: RegistryOperations
    private let host: String
    private let requestedPort: Int
    private let logger: Logger
    private let port = Promise<Int>()

    /// Creates the registry, and creates its tables if they do not exist. Call ``run()`` to start serving requests.
    ///
    /// - Parameters:
    ///   - database: The local broker's database, or a dedicated one.
    ///   - port: The port to listen on, or 0 to pick a free port.
    /// - Throws: ``OrchestraError`` with the code `quarantined` if the tables cannot be created or read.
    package init(database: DatabasePool, host: String, port: Int, logger: Logger) throws(OrchestraError) {
        do {
            try RegistryTables.migrator.migrate(database)
        } catch {
            throw OrchestraError(
                .quarantined, "Could not create or read the schema registry's tables in \(database.path).",
                nextStep: "Restore the database from a backup, or choose another data folder.", cause: error)
        }
        operations = RegistryOperations(database: database)
        self.host = host
        requestedPort = port
        self.logger = logger
    }

    /// Waits until the server is listening, and returns its port.
    ///
    /// - Throws: The error from ``run()`` if the server failed to start, or `CancellationError` if the waiting task is
    ///   cancelled.
    package func boundPort() async throws -> Int { try await port.value() }

    /// Serves clients until graceful shutdown or cancellation.
    ///
    /// - Throws: ``OrchestraError`` with the code `unavailable` if the address cannot be bound.
    package func run() async throws {
        let application = Application(
            router: RegistryRoutes.router(operations, isLocal: host.isLoopbackHost),
            configuration: ApplicationConfiguration(
                address: .hostname(host, port: requestedPort), serverName: "orchestra-registry"),
            onServerRunning: { channel in
                let bound = channel.localAddress?.port ?? self.requestedPort
                self.port.finish(.success(bound))
                self.logger.info("Schema registry is ready", metadata: ["address": "\(self.host):\(bound)"])
            },
            logger: logger)
        do {
            try await application.run()
        } catch {
            let failure = OrchestraError(
                .unavailable, "The schema registry cannot listen on \(host):\(requestedPort).",
                nextStep: "Choose an address of this machine and a free port.", cause: error)
            port.finish(.failure(failure))
            throw failure
        }
        port.finish(.failure(OrchestraError(.unavailable, "The schema registry has stopped.")))
        logger.info("Schema registry stopped")
    }
}
