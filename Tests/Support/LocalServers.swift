package import Logging
package import OrchestraKafka
import OrchestraLocalBroker
import OrchestraLocalRegistry

/// A real broker and schema registry that run in this process.
package struct LocalServers: Sendable {
    private let directory: String
    package let brokerPort: Int
    private let registryPort: Int
    private let logger: Logger
    /// The tasks that run the servers, in the order in which they must stop.
    private let tasks: [Task<Void, any Error>]

    /// The configuration for clients of the broker.
    package var kafka: KafkaConfiguration {
        KafkaConfiguration(bootstrapServers: "127.0.0.1:\(brokerPort)", clientID: "test")
    }

    package var registryURL: String { "http://127.0.0.1:\(registryPort)" }

    /// Starts both servers on free ports. The caller must call ``stop()``.
    package static func start(in directory: String, logger: Logger = quiet) async throws -> LocalServers {
        try await start(in: directory, brokerPort: 0, registryPort: 0, logger: logger)
    }

    /// Runs both servers while `body` runs.
    package static func run<Value>(
        in directory: String, logger: Logger = quiet, _ body: (LocalServers) async throws -> Value
    ) async throws -> Value {
        let servers = try await start(in: directory, logger: logger)
        do {
            let value = try await body(servers)
            await servers.stop()
            return value
        } catch {
            await servers.stop()
            throw error
        }
    }

    /// Stops both servers, and waits until they have released their ports and their data directory.
    package func stop() async {
        for task in tasks {
            task.cancel()
            _ = await task.result
        }
    }

    /// Starts new servers with the ports and the data of these servers, which must be stopped.
    package func restarted() async throws -> LocalServers {
        try await Self.start(in: directory, brokerPort: brokerPort, registryPort: registryPort, logger: logger)
    }

    private static func start(
        in directory: String, brokerPort: Int, registryPort: Int, logger: Logger
    ) async throws -> LocalServers {
        let configuration = LocalBrokerConfiguration(dataDirectory: directory, port: brokerPort)
        let broker = try LocalBroker(configuration, logger: logger)
        let registry = try LocalRegistry(
            database: broker.database, host: "127.0.0.1", port: registryPort, logger: logger)
        let brokerTask = Task { try await broker.run() }
        let registryTask = Task { try await registry.run() }
        do {
            let boundBrokerPort = try await broker.boundPort()
            let boundRegistryPort = try await registry.boundPort()
            return LocalServers(
                directory: directory, brokerPort: boundBrokerPort, registryPort: boundRegistryPort, logger: logger,
                tasks: [registryTask, brokerTask])
        } catch {
            registryTask.cancel()
            brokerTask.cancel()
            throw error
        }
    }
}
