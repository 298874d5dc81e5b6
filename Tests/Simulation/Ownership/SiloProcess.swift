import Logging
import OrchestraAvro
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraMembership
import OrchestraRecords
import OrchestraSilo

/// One process: a real silo on a virtual host.
///
/// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
final class SiloProcess: @unchecked Sendable {
    let name: String
    let generation: Int64
    let host: VirtualHost
    private(set) var silo: Silo!
    private var task: Task<Void, Never>?
    private var shutdownWaits: [SimulatedPromise<Bool>] = []
    private(set) var isLeaving = false
    /// Whether ``Silo/run()`` has returned.
    private(set) var hasEnded = false
    private(set) var failure: (any Error)?
    /// Called when the silo's run method returns.
    var onEnd: () -> Void = {}
    /// The cancellation handler of each call in progress, which runs if the process is killed.
    private var calls: [Int: @Sendable () -> Void] = [:]
    private var lastCall = 0

    init(
        _ name: String, generation: Int64, endedGeneration: Int64?, on host: VirtualHost, kafka: ModelKafka,
        network: any SiloNetwork,
        settings: OwnershipSettings, stores: LocalStores?, leaving: @escaping @Sendable (Bool) async -> Void
    ) throws {
        self.name = name
        self.generation = generation
        self.host = host
        var configuration = SiloConfiguration(
            nodeID: name, generation: generation, kafka: KafkaConfiguration(bootstrapServers: "model", clientID: name))
        configuration.endedGenerations = endedGeneration.map { [$0] } ?? []
        configuration.partitionCount = settings.partitionCount
        configuration.standbys = settings.standbys
        configuration.limits.idleTime = settings.idleTime
        configuration.stores = stores
        // Every grain is evicted as soon as possible.
        configuration.limits.cacheBytes = 0
        configuration.limits.flushInterval = .milliseconds(300)
        configuration.groupID = SiloProcess.group
        configuration.clocks = host.clocks
        configuration.tick = .milliseconds(100)
        configuration.random = { host.world.random.fraction() }
        configuration.executor = VirtualHost.SiloExecutor(host)
        configuration.taskExecutor = host
        let log = ModelLog(kafka, on: host, partitionCount: settings.partitionCount)
        silo = try Silo(
            configuration, grains: [HostedGrain(Tally.self), HostedGrain(Board.self)], coding: settings.codec,
            network: network, leaving: leaving,
            logger: host.logger, connect: { log })
    }

    static let group = "g"
    static func transactionalID(of name: String) -> String { "\(group).\(name)" }

    /// Whether the process is running, meaning that it has neither been killed nor exited.
    var isUp: Bool { !host.isDead && !hasEnded }

    func start() {
        task = Task(executorPreference: host) {
            do {
                try await self.silo.run(until: { try await self.waitForShutdown() })
            } catch {
                self.failure = error
            }
            self.hasEnded = true
            self.onEnd()
        }
    }

    /// Delivers a view in a task of the process. A paused process receives it late, and views can arrive out of order.
    func follow(_ view: SiloView) {
        _ = Task(executorPreference: host) { await self.silo.follow(view) }
    }

    /// Simulates `SIGTERM`.
    func leave() {
        isLeaving = true
        for wait in shutdownWaits { wait.resolve(true) }
        shutdownWaits = []
    }

    private func waitForShutdown() async throws {
        if isLeaving { return }
        let wait = SimulatedPromise<Bool>()
        shutdownWaits.append(wait)
        guard await wait.value(ifCancelled: false) else { throw CancellationError() }
    }

    /// Simulates `SIGKILL`.
    func kill() {
        host.die()
        task?.cancel()
        let open = calls.sorted { $0.key < $1.key }
        calls = [:]
        for (_, cancel) in open { cancel() }
    }

    /// Handles a call in a task of the process. Calls `gone` instead of `reply` if the process is killed first.
    func answer(
        _ request: GrainCallRequest, gone: @escaping @Sendable () -> Void,
        _ reply: @escaping @Sendable (Result<GrainCallReply, OrchestraError>) -> Void
    ) {
        lastCall += 1
        let call = lastCall
        let task = Task(executorPreference: host) {
            let result: Result<GrainCallReply, OrchestraError>
            do throws(OrchestraError) {
                result = .success(try await self.silo.handle(request))
            } catch {
                result = .failure(error)
            }
            guard self.calls.removeValue(forKey: call) != nil else { return }
            reply(result)
        }
        calls[call] = {
            task.cancel()
            gone()
        }
    }
}

/// The settings of a run.
struct OwnershipSettings: Sendable {
    var siloCount = 3
    var partitionCount: Int32 = 4
    var standbys = 1
    /// The idle time. Unused grains can be evicted after half of it.
    var idleTime = Duration.seconds(900)
    var codec = PlainCodec()
}

/// Encodes records as Avro with a one-byte type tag, so that no schema registry is needed.
struct PlainCodec: RecordCoding {
    func register<R: AvroRecord>(_ record: R.Type, subject: String) async throws {}

    func encode<R: AvroRecord>(_ record: R) throws(AvroError) -> Bytes {
        var writer = AvroWriter()
        record.write(to: &writer)
        return [PlainCodec.number(of: R.self)] + writer.bytes
    }

    func decodeIfKnown<R: AvroRecord>(_ record: R.Type, from bytes: Bytes) throws(AvroError) -> R? {
        guard bytes.first == PlainCodec.number(of: R.self) else {
            throw AvroError(.wrongRecord, "Expected \(R.avroName).")
        }
        var reader = AvroReader(bytes.dropFirst())
        return try R(from: &reader)
    }

    func decode<R: AvroRecord>(_ record: R.Type, from bytes: Bytes) async throws(AvroError) -> R {
        guard let value = try decodeIfKnown(R.self, from: bytes) else {
            throw AvroError(.wrongRecord, "Unknown schema.")
        }
        return value
    }

    private static func number<R: AvroRecord>(of record: R.Type) -> UInt8 {
        R.avroName.utf8.reduce(7) { $0 &* 31 &+ $1 }
    }
}

extension VirtualHost {
    /// A logger that writes to the world's trace.
    var logger: Logger {
        var logger = Logger(label: name) { _ in TraceLog(host: self) }
        logger.logLevel = world.trace == nil ? .critical : .debug
        return logger
    }
}

private struct TraceLog: LogHandler {
    let host: VirtualHost
    var logLevel = Logger.Level.debug
    var metadata: Logger.Metadata = [:]

    init(host: VirtualHost) { self.host = host }

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { metadata[key] }
        set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
        let values = metadata.merging(event.metadata ?? [:]) { _, new in new }.filter { $0.key != "silo" }
        let text = values.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }.joined(separator: " ")
        host.world.log("\(host.name): \(event.message) \(text)")
    }
}
