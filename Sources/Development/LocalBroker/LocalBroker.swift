package import GRDB
package import Logging
import NIOCore
import NIOPosix
package import OrchestraCore
import ServiceLifecycle

// A single-node broker that implements the Kafka protocol on a SQLite database. It is intended for development, tests
// and single-machine deployments.
//
// The broker provides the guarantees that Orchestra relies on (see "The local broker" in docs/ARCHITECTURE.md).
// Acknowledged data survives a process crash. Transactions, fencing and read_committed behave as they do in Kafka. The
// broker has no replication, quotas or access control, so use Apache Kafka for more than one machine.
//
//     Wire            Protocol messages, one file per API
//     RecordBatches   The record batch format
//     Coordinators    Group, transaction and producer state, as value types without I/O
//     Storage         Logs in memory and in SQLite, and group commit
//     Handlers        Request handlers for each API
//     Server          Connections
//
/// An in-process, Kafka-compatible broker.
package final class LocalBroker: Service {
    private let configuration: LocalBrokerConfiguration
    private let storage: BrokerDatabase
    private let state: LoadedState
    private let logger: Logger
    private let port = Promise<Int>()

    /// Opens the data directory and loads the stored state. The broker accepts connections only after you call
    /// ``run()``.
    ///
    /// - Throws: ``OrchestraError`` with the code `unavailable` if another broker is using the directory,
    ///   `badConfiguration` if the directory is unusable, or `quarantined` if its contents cannot be read.
    package init(_ configuration: LocalBrokerConfiguration, logger: Logger) throws(OrchestraError) {
        self.configuration = configuration
        self.logger = logger
        storage = try BrokerDatabase.open(
            directory: configuration.dataDirectory, syncsToDisk: configuration.syncsToDisk)
        state = try storage.loadState()
    }

    /// The database, which the Schema Registry shares.
    package var database: DatabasePool { storage.pool }

    /// Waits until the broker is listening, and returns the port that clients connect to.
    ///
    /// - Throws: The error from ``run()`` if the broker failed to start, or `CancellationError` if the waiting task is
    ///   cancelled.
    package func boundPort() async throws -> Int { try await port.value() }

    /// Serves clients until graceful shutdown or cancellation, and then finishes pending writes and closes all
    /// connections.
    ///
    /// - Throws: ``OrchestraError`` with the code `unavailable` if the address cannot be bound, or `internalError` if a
    ///   database write fails. After a failed write, the broker acknowledges no more requests, and a restart resumes
    ///   from the data on disk.
    package func run() async throws {
        let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
        do {
            let server = try await BrokerServer.start(
                configuration: configuration, state: state, pool: storage.pool, group: group, logger: logger)
            port.finish(.success(server.port))
            logger.info(
                "Broker is ready",
                metadata: [
                    "address": "\(configuration.host):\(server.port)", "topics": "\(state.topics.count)",
                    "data": "\(configuration.dataDirectory)",
                ])
            await withTaskCancellationOrGracefulShutdownHandler {
                await server.waitUntilStopped(
                    server.maintenance(
                        interval: configuration.maintenanceInterval, pool: storage.pool, logger: logger))
            } onCancelOrGracefulShutdown: {
                server.requestStop()
            }
            try await server.close()
            try await group.shutdownGracefully()
        } catch {
            port.finish(.failure(error))
            try? await group.shutdownGracefully()
            throw error
        }
        port.finish(.failure(OrchestraError(.unavailable, "The broker has stopped.")))
        logger.info("Broker has stopped")
    }
}
