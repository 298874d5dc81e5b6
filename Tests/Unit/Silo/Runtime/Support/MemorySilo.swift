import Logging
import OrchestraCore
import OrchestraKafka
import OrchestraSilo
import OrchestraTestSupport
import OrchestraTesting
import Synchronization

/// A network in which every call to another silo fails.
struct NoNetwork: SiloNetwork {
    func send(_ request: GrainCallRequest, to silo: String) async throws(OrchestraError) -> GrainCallReply {
        throw OrchestraError(.unavailable, "\(silo) cannot be reached")
    }
}

extension Silo {
    /// Creates a silo that uses an in-memory log.
    static func inMemory(
        _ log: MemoryLog, codec: MemoryCodec = MemoryCodec(), generation: Int64 = 1, partitionCount: Int32 = 1,
        grains: [any Grain.Type] = [Counter.self],
        network: (any SiloNetwork)? = nil, settings: [String: String] = [:], logger: Logger? = nil,
        _ configure: (inout SiloConfiguration) -> Void = { _ in }
    ) throws -> Silo {
        var configuration = SiloConfiguration(
            nodeID: "silo-1", generation: generation,
            kafka: KafkaConfiguration(bootstrapServers: "nowhere:1", clientID: "test"))
        configuration.partitionCount = partitionCount
        configuration.heartbeatInterval = .milliseconds(100)
        configure(&configuration)
        return try Silo(
            configuration, grains: WorkflowCatalog.standard.hosting(grains), coding: codec, network: network,
            logger: logger ?? quiet,
            connect: {
                MemorySiloLog(log: log, partitionCount: partitionCount, settings: settings)
            })
    }

    /// Runs the silo while `body` runs.
    func serve(_ body: () async throws -> Void) async throws {
        let isOver = Locked(false)
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask {
                // Poll a flag, because several of the silo's tasks wait for the shutdown.
                try await self.run(until: {
                    while !isOver.value { try await Task.sleep(for: .milliseconds(2)) }
                })
            }
            defer { isOver.use { $0 = true } }
            try await body()
            isOver.use { $0 = true }
            try await group.waitForAll()
        }
    }
}

/// Records log messages.
final class LogRecorder: Sendable {
    private let messages = Mutex<[String]>([])

    /// Returns the number of times that a message was logged.
    func count(of message: String) -> Int { messages.withLock { $0.count { $0 == message } } }

    var logger: Logger { Logger(label: "test") { _ in Handler(recorder: self) } }

    private struct Handler: LogHandler {
        let recorder: LogRecorder
        var logLevel = Logger.Level.info
        var metadata: Logger.Metadata = [:]

        subscript(metadataKey key: String) -> Logger.Metadata.Value? {
            get { metadata[key] }
            set { metadata[key] = newValue }
        }

        func log(event: LogEvent) { recorder.messages.withLock { $0.append("\(event.message)") } }
    }
}
