import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraRecords

/// Revokes partitions from their previous owners. It asks live silos to release them, and fences failed silos.
///
/// Gossip alone never causes fencing. A silo is fenced only if both conditions hold: this node no longer assigns
/// partitions to it (it is not in the view, or its heartbeats are missing), *and* it has written no heartbeat to Kafka
/// for ``SiloLiveness/silence``. If the gossip network is partitioned but both sides still reach Kafka, every silo
/// keeps its partitions.
actor SiloOwnerFencing: OwnerFencing, SiloActor {
    private static let releaseTimeout = Duration.seconds(5)

    let executor: any SerialExecutor
    private let silo: String
    private let generation: Int64
    private let endedGenerations: [Int64]
    private let sharedProducer: SharedProducer
    private let heartbeats: Heartbeats
    private let network: (any SiloNetwork)?
    private let logger: Logger
    private let peerStatus: @Sendable (String) -> PeerStatus
    private let view: @Sendable () -> SiloView?
    private let makeProducer: @Sendable (String) throws(KafkaError) -> any TransactionSink
    private var fences: [String: CoalescedRead<Void>] = [:]

    /// This node's assessment of another silo.
    enum PeerStatus: Sendable {
        /// The silo is in the view, and its heartbeats reach Kafka.
        case present
        /// The silo is in the view, but its heartbeats do not reach Kafka.
        case withoutKafka
        /// The silo is not in the view.
        case gone

        var isReachable: Bool { if case .gone = self { false } else { true } }
    }

    /// Creates the fencing service.
    ///
    /// - Parameters:
    ///   - network: Sends requests to other silos. It is `nil` for a silo that runs alone.
    ///   - peerStatus: Returns the current status of a silo.
    ///   - view: Returns the latest view of the cluster.
    ///   - makeProducer: Creates a producer with the given transactional id.
    init(
        _ configuration: SiloConfiguration, producer: SharedProducer, heartbeats: Heartbeats,
        network: (any SiloNetwork)?,
        logger: Logger,
        peerStatus: @escaping @Sendable (String) -> PeerStatus, view: @escaping @Sendable () -> SiloView?,
        makeProducer: @escaping @Sendable (String) throws(KafkaError) -> any TransactionSink
    ) {
        executor = configuration.executor
        silo = configuration.nodeID
        generation = configuration.generation
        endedGenerations = configuration.endedGenerations
        self.sharedProducer = producer
        self.heartbeats = heartbeats
        self.network = network
        self.logger = logger
        self.peerStatus = peerStatus
        self.view = view
        self.makeProducer = makeProducer
    }

    nonisolated func hasEnded(_ silo: String, generation: Int64) -> Bool {
        if silo == self.silo { return generation != self.generation }
        guard let view = view() else { return false }
        guard view.silo(silo) != nil else { return true }
        return heartbeats.assumeIsolated { $0.generations[silo] }.map { $0 != generation } ?? false
    }

    func leaseLeft(ofGeneration generation: Int64?) async -> Duration {
        if let generation, generation == self.generation || endedGenerations.contains(generation) { return .zero }
        return max(ServingLease.duration + ServingLease.margin - (await sharedProducer.epochAge), .zero)
    }

    func revoke(_ previousOwner: PartitionClaim, of partition: Int32) async throws(KafkaError) -> FencingResult? {
        let peerStatus = peerStatus(previousOwner.silo)
        if peerStatus.isReachable, await requestRelease(from: previousOwner, of: partition) { return .released }
        guard peerStatus != .present, await heartbeats.liveness.isSilent(previousOwner.silo) else { return nil }
        // The known liveness can be one heartbeat old, so catch up with Kafka before deciding.
        guard await heartbeats.confirm(), await heartbeats.liveness.isSilent(previousOwner.silo) else { return nil }
        try await fence(previousOwner)
        // The silo may have committed its last heartbeat just before it was fenced.
        guard await heartbeats.confirm() else { return nil }
        let last = await heartbeats.liveness.lastHeartbeat(of: previousOwner.silo)
        return .fenced(answersUntil: last + ServingLease.duration + ServingLease.margin)
    }

    private func requestRelease(from previousOwner: PartitionClaim, of partition: Int32) async -> Bool {
        guard let network else { return false }
        let request = ReleaseRequest(
            partition: partition, requester: silo, generation: previousOwner.generation, owner: previousOwner.silo)
        do {
            let reply = try await network.send(
                SiloMessage.release(request).request(timeLeft: SiloOwnerFencing.releaseTimeout), to: previousOwner.silo)
            return try ReleaseReply(reply).isReleased
        } catch {
            logger.debug(
                "A silo did not respond to a request to release a partition",
                metadata: ["silo": "\(previousOwner.silo)", "partition": "\(partition)", "error": "\(error)"])
            return false
        }
    }

    /// Fences a silo. Concurrent requests from several partitions share one or two producer initializations.
    private func fence(_ previousOwner: PartitionClaim) async throws(KafkaError) {
        let id = previousOwner.transactionalId
        let fence =
            fences[id]
            ?? CoalescedRead<Void>(on: executor) { [executor, makeProducer, logger] in
                let producer = try await executor.offload { try makeProducer(id) }
                do throws(KafkaError) {
                    try await producer.initialize(timeout: .seconds(10))
                } catch {
                    await producer.close()
                    throw error
                }
                await producer.close()
                logger.notice(
                    "Fenced another silo to take over its partitions", metadata: ["silo": "\(previousOwner.silo)"])
            }
        fences[id] = fence
        do {
            try await fence.value()
        } catch {
            throw error as? KafkaError ?? .closed("The task was cancelled while fencing \(previousOwner.silo).")
        }
    }
}
