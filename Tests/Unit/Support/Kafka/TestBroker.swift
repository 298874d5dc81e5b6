import Foundation
import Logging
import OrchestraKafka
import OrchestraLocalBroker
import OrchestraTestSupport
import Testing

/// A real in-process broker with its own data directory. It can be stopped and restarted on the same port.
actor TestBroker {
    private let directory: TemporaryDirectory
    private var running: Task<Void, any Error>?
    private var port = 0
    private let idExpiration: Duration?
    nonisolated let logger: Logger

    private init(logger: Logger, idExpiration: Duration?) throws {
        self.idExpiration = idExpiration
        directory = try TemporaryDirectory()
        self.logger = logger
    }

    /// Runs `body` with a broker that is stopped and removed afterwards.
    static func with<Outcome: Sendable>(
        logger: Logger = quiet, idExpiration: Duration? = nil, _ body: (TestBroker) async throws -> Outcome
    ) async throws -> Outcome {
        let broker = try TestBroker(logger: logger, idExpiration: idExpiration)
        try await broker.start()
        do {
            let outcome = try await body(broker)
            try await broker.stop()
            return outcome
        } catch {
            try? await broker.stop()
            throw error
        }
    }

    func start() async throws {
        var configuration = LocalBrokerConfiguration(dataDirectory: directory.path, port: port)
        if let idExpiration { configuration.transactionalIDExpiration = idExpiration }
        let broker = try LocalBroker(configuration, logger: logger)
        running = Task { try await broker.run() }
        port = try await broker.boundPort()
    }

    func stop() async throws {
        running?.cancel()
        try await running?.value
        running = nil
    }

    #if os(Linux)
        /// Simulates a network failure by shutting down this process's connections to the broker.
        ///
        /// Stopping the broker is not equivalent, because it would first respond to the requests that it has accepted.
        ///
        /// - Returns: The number of connections that were shut down.
        func breakConnections() -> Int {
            let descriptors = (try? FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd")) ?? []
            return descriptors.compactMap(Int32.init).count { descriptor in
                var peer = sockaddr_in()
                var size = socklen_t(MemoryLayout<sockaddr_in>.size)
                let failed = withUnsafeMutablePointer(to: &peer) {
                    $0.withMemoryRebound(to: sockaddr.self, capacity: 1) { getpeername(descriptor, $0, &size) }
                }
                guard failed == 0, peer.sin_family == AF_INET, peer.sin_port.bigEndian == port else { return false }
                return shutdown(descriptor, Int32(SHUT_RDWR)) == 0
            }
        }
    #endif

    func configuration(_ clientID: String = "test", properties: [String: String] = [:]) -> KafkaConfiguration {
        KafkaConfiguration(bootstrapServers: "127.0.0.1:\(port)", clientID: clientID, properties: properties)
    }

    func create(_ topics: TopicSpecification...) async throws {
        let admin = try Admin(configuration("admin"), logger: logger)
        try await admin.create(topics, timeout: .seconds(10))
        await admin.close()
    }
}
