import Logging
import OrchestraAvro
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraRecords

/// Writes this silo's heartbeats to Kafka and reads those of all silos. See ``SiloLiveness``.
///
/// Heartbeats use the same shared transactional producer as the silo's partitions. A committed heartbeat therefore
/// proves that the silo has not been fenced, and renews its ``ServingLease``.
actor Heartbeats: SiloActor {
    let executor: any SerialExecutor
    private let silo: String
    private let generation: Int64
    private let headers: [RecordHeader]
    private let interval: Duration
    private let sink: any TransactionSink
    private let open: @Sendable () async throws(KafkaError) -> any RecordSource
    private let codec: any RecordCoding
    private let lease: ServingLease
    private let clocks: Clocks
    private let logger: Logger
    private let superseded: @Sendable () -> Void
    private let livenessDidChange: @Sendable () -> Void
    private let wanted = AsyncNotification()

    /// The liveness of all silos, according to the heartbeats that have been read.
    private(set) var liveness: SiloLiveness
    /// The offset of this process's first heartbeat.
    private var firstOwn: Int64?
    /// The generation in each silo's latest heartbeat.
    private(set) var generations: [String: Int64] = [:]
    private var sequence: Int64 = 0
    /// The heartbeats that have been sent but not read back, oldest first.
    private var inFlight: [(sequence: Int64, sentAt: ContinuousClock.Instant)] = []
    /// The callers that wait until a heartbeat sent at or after `from` has been read back.
    private var confirmations: [(from: ContinuousClock.Instant, wait: OneShot<Bool>)] = []
    private var isEnded = false
    /// Whether a newer process with the same name has sent a heartbeat. This process must then stop committing.
    private var isSuperseded = false

    /// Creates the heartbeat service.
    ///
    /// - Parameters:
    ///   - sink: A sink of the shared transactional producer.
    ///   - open: Starts reading all heartbeats. See ``SiloLog/openHeartbeats()``.
    ///   - superseded: Called when a newer process with the same name sends a heartbeat.
    ///   - livenessDidChange: Called when ``liveness`` has changed.
    init(
        _ configuration: SiloConfiguration, sink: any TransactionSink,
        open: @escaping @Sendable () async throws(KafkaError) -> any RecordSource, codec: any RecordCoding,
        lease: ServingLease, logger: Logger, superseded: @escaping @Sendable () -> Void = {},
        livenessDidChange: @escaping @Sendable () -> Void = {}
    ) {
        self.superseded = superseded
        self.livenessDidChange = livenessDidChange
        silo = configuration.nodeID
        generation = configuration.generation
        headers = ClusterMark.headers(of: configuration.kafka.names, newest: configuration.newestDataVersion)
        interval = configuration.heartbeatInterval
        clocks = configuration.clocks
        self.sink = sink
        self.open = open
        self.codec = codec
        self.lease = lease
        self.logger = logger
        executor = configuration.executor
        liveness = SiloLiveness(start: configuration.clocks.monotonic())
    }

    /// Sends a heartbeat and waits until it is read back, which proves that all earlier heartbeats have been read.
    ///
    /// - Returns: `false` if the heartbeat was not read back within `limit`.
    func confirm(timeout limit: Duration = .seconds(2)) async -> Bool {
        if isEnded { return false }
        let wait = OneShot<Bool>()
        confirmations.append((clocks.monotonic(), wait))
        wanted.notify()
        return await withTimeout(limit, clock: clocks) { await wait.value(ifCancelled: false) } ?? false
    }

    /// Sends and reads heartbeats until the task is cancelled.
    func run() async {
        await withTaskGroup(of: Void.self) { group in
            group.addTask { await self.send() }
            group.addTask { await self.receive() }
        }
        isEnded = true
        for (_, wait) in exchange(&confirmations, with: []) { wait.resolve(false) }
    }

    // MARK: Sending

    private func send() async {
        var isJoined = false
        while !Task.isCancelled, !isSuperseded {
            do throws(KafkaError) {
                if !isJoined {
                    try await sink.initialize(timeout: .seconds(10))
                    isJoined = true
                }
                try await beat()
            } catch {
                // The epoch has ended or the network failed. Joining again has no effect if the epoch is unchanged.
                isJoined = false
                if !Task.isCancelled {
                    // A stopping silo closes the producer first, so `closed` is expected.
                    logger.log(
                        level: error.kind == .closed ? .debug : error.level(.warning), "Could not commit a heartbeat",
                        metadata: ["error": "\(error)"])
                }
            }
            // The wait throws only when the silo stops.
            try? await wanted.wait(atMost: isJoined ? interval : .milliseconds(200), clocks)
        }
    }

    private func beat() async throws(KafkaError) {
        let sentAt = clocks.monotonic()
        sequence += 1
        inFlight.append((sequence, sentAt))
        if inFlight.count > 64 { inFlight.removeFirst() }
        let value: Bytes
        do {
            value = try codec.encode(SiloHeartbeat(silo: silo, generation: generation, sequence: sequence))
        } catch {
            throw KafkaError(
                kind: .badConfiguration, name: "_BAD_MSG", message: "A heartbeat cannot be encoded: \(error)")
        }
        let record = ProducerRecord(
            topic: Topics.silos, partition: 0, key: Bytes(silo.utf8), value: value, headers: headers)
        try await sink.commit(TransactionBatch(records: [record]))
        await lease.renew(sentAt: sentAt)
    }

    // MARK: Receiving

    private func receive() async {
        var backoff = Backoff(maximum: .seconds(2))
        while !Task.isCancelled {
            do {
                let stream = try await open()
                do {
                    while true {
                        await apply(try await stream.next(maximumRecords: 1_024))
                        backoff.reset()
                        // At startup, the topic can hold several days of heartbeats.
                        await Task.yield()
                    }
                } catch {
                    await stream.close()
                    throw error
                }
            } catch {
                guard !Task.isCancelled else { return }
                logger.log(
                    level: (error as? KafkaError)?.level(.warning) ?? .warning,
                    "Could not read the heartbeats of the silos", metadata: ["error": "\(error)"])
                // The sleep is cancelled only when the silo stops.
                try? await clocks.sleep(backoff.next())
            }
        }
    }

    private func apply(_ events: [RecordStreamEvent]) async {
        for event in events {
            guard case .record(let record) = event, let value = record.value else { continue }
            do {
                if let known = try codec.decodeIfKnown(SiloHeartbeat.self, from: value) {
                    apply(known, at: record.offset)
                } else {
                    apply(try await codec.decode(SiloHeartbeat.self, from: value), at: record.offset)
                }
            } catch {
                logger.warning(
                    "Skipping a heartbeat that cannot be decoded",
                    metadata: ["offset": "\(record.offset)", "error": "\(error)"])
            }
        }
        livenessDidChange()
    }

    private func noteSuccessor(_ heartbeat: SiloHeartbeat, at offset: Int64) {
        guard heartbeat.silo == silo, heartbeat.generation > generation else { return }
        // A heartbeat before this process's first one comes from a predecessor whose clock was ahead. This process has
        // fenced it.
        guard let firstOwn, offset > firstOwn, !isSuperseded else { return }
        isSuperseded = true
        logger.critical(
            "Another process runs under this silo's name, so this process stops committing",
            metadata: ["generation": "\(generation)", "other": "\(heartbeat.generation)"])
        superseded()
    }

    private func apply(_ heartbeat: SiloHeartbeat, at offset: Int64) {
        let now = clocks.monotonic()
        noteSuccessor(heartbeat, at: offset)
        liveness.recordHeartbeat(heartbeat.silo, at: now)
        generations[heartbeat.silo] = heartbeat.generation
        guard heartbeat.silo == silo, heartbeat.generation == generation else { return }
        firstOwn = firstOwn ?? offset
        guard let index = inFlight.firstIndex(where: { $0.sequence == heartbeat.sequence }) else { return }
        let sentAt = inFlight[index].sentAt
        inFlight.removeFirst(index + 1)
        liveness.recordOwnHeartbeat(sentAt: sentAt)
        for (from, wait) in confirmations where from <= sentAt { wait.resolve(true) }
        confirmations.removeAll { $0.from <= sentAt }
    }
}
