import CoreMetrics
import Foundation
import Logging
import NIOCore
import NIOPosix
import OrchestraCore
import OrchestraMembership
import OrchestraTransport

/// Performs the I/O for a ``Membership`` state machine: passes it events with the current time and executes its
/// directives.
///
/// The class is `@unchecked Sendable` because its mutable state is accessed only on `eventLoop`.
final class MembershipDriver: @unchecked Sendable {
    /// The valid transitions are `running` → `leaving` → `stopped` and `running` → `stopped`.
    private enum Phase { case running, leaving, stopped }

    let eventLoop: any EventLoop
    let joined = Promise<Void>()
    let left = Promise<Void>()

    private let network: PeerNetwork
    private let seeds: SeedList
    private let views: LatestValue<MembershipView>
    private let logger: Logger
    private let logLimiter = LogLimiter()
    private let metrics: MembershipMetrics
    private let allocator = ByteBufferAllocator()
    private var membership: Membership
    private var reporter: MembershipReporter
    private var random: SeededGenerator
    private var loadMeter = LoadMeter(coreCount: System.coreCount)
    private var phase = Phase.running
    private var timer: Scheduled<Void>?
    private var housekeeping: RepeatedTask?
    /// The addresses of recently connected nodes. The protocol sends messages to a seed before it has the seed's record
    /// and address.
    private var contacts: [NodeID: NodeAddress] = [:]
    private var lastInput: [NodeID: Moment] = [:]
    private var seedFailureLoggedAt: [NodeAddress: Moment] = [:]

    init(
        _ membership: Membership, network: PeerNetwork, seeds: SeedList, views: LatestValue<MembershipView>,
        metrics: any MetricsFactory, logger: Logger
    ) {
        self.membership = membership
        self.metrics = MembershipMetrics(factory: metrics)
        self.network = network
        self.seeds = seeds
        self.views = views
        self.logger = logger
        eventLoop = MultiThreadedEventLoopGroup.singleton.next()
        reporter = MembershipReporter(own: membership.id, logger: logger)
        var system = SystemRandomNumberGenerator()
        random = SeededGenerator(seed: system.next())
    }

    private static func now() -> Moment {
        Moment(microseconds: Int64(NIODeadline.now().uptimeNanoseconds / 1000))
    }

    // MARK: - Events

    func start() {
        eventLoop.execute {
            self.step(.start)
            self.housekeeping = self.eventLoop.scheduleRepeatedTask(
                initialDelay: .seconds(1), delay: .seconds(5)
            ) { _ in
                self.updateMetrics()
                self.measureLoad()
            }
        }
    }

    /// Processes an input and returns when it has been handled. This applies backpressure to the caller, so inputs are
    /// not queued here.
    func handle(_ input: PeerInput) async {
        await eventLoop.runUnlessShutDown { self.process(input) }
    }

    func setWeight(_ weight: UInt16) {
        eventLoop.execute { self.describe(weight: weight, load: self.membership.description.load) }
    }

    private func describe(weight: UInt16, load: UInt8) {
        step(.describe(weight: weight, load: load, labels: membership.description.labels))
    }

    /// Announces that this node is leaving. Returns when the announcement has been sent or the timeout expires.
    func leave(timeout: TimeAmount) async {
        eventLoop.execute {
            guard case .running = self.phase else { return }
            self.phase = .leaving
            self.step(.leave)
        }
        let timeoutTask = eventLoop.scheduleTask(in: timeout) { self.left.finish(.success(())) }
        try? await left.value()
        timeoutTask.cancel()
    }

    /// Stops the protocol. No directives are executed after this call.
    func stop() async {
        await eventLoop.runUnlessShutDown {
            self.phase = .stopped
            self.timer?.cancel()
            self.housekeeping?.cancel()
            self.views.finish()
        }
    }

    func members(cluster: String) async -> ClusterMembers {
        await withCheckedContinuation { continuation in
            eventLoop.execute {
                continuation.resume(
                    returning: ClusterMembers(
                        cluster: cluster, membership: self.membership, now: Self.now(), wallClock: .now))
            }
        }
    }

    private func process(_ input: PeerInput) {
        switch input {
        case .message(let bytes, let peer):
            process(bytes, from: peer)
        case .connected(let peer):
            let id = NodeID(peer.identity.nodeID)
            lastInput[id] = Self.now()
            if let address = peer.advertised.flatMap({ NodeAddress($0) }) { remember(id, at: address) }
            step(.connected(id, generation: UInt64(clamping: peer.identity.generation)))
        case .disconnected(let peer, let end):
            let id = NodeID(peer.identity.nodeID)
            lastInput[id] = nil
            // A connection that this node closed because it was idle or replaced does not indicate a peer failure.
            if case .closed = end { return }
            step(.disconnected(id))
        case .dialFailed(_, let expecting, _, _):
            if let expecting { step(.disconnected(NodeID(expecting))) }
        }
    }

    private func process(_ bytes: ByteBuffer, from peer: RemoteNode) {
        let id = NodeID(peer.identity.nodeID)
        metrics.received(bytes: bytes.readableBytes)
        let message: Message
        do {
            message = try bytes.withUnsafeReadableBytes { buffer throws(CodecError) in
                try MessageCodec.decode(buffer)
            }
        } catch {
            metrics.receivedMalformed()
            if let suppressed = logLimiter.admit(id.name, now: .now) {
                logger.warning(
                    "Closing the connection to a peer that sent an invalid membership message",
                    metadata: ["peer": "\(peer)", "error": "\(error)", "suppressed": "\(suppressed)"])
            }
            return network.gossip.disconnect(id.name)
        }
        lastInput[id] = Self.now()
        reporter.willReceive(message, from: id)
        step(.received(message, from: id))
    }

    private func step(_ event: MembershipEvent) {
        if case .stopped = phase { return }
        var directives: [MembershipDirective] = []
        membership.step(event, now: Self.now(), random: &random, directives: &directives)
        for directive in directives { perform(directive) }
        reporter.didStep()
    }

    // MARK: - Directives

    private func perform(_ directive: MembershipDirective) {
        switch directive {
        case .send(let message, let peer, let address): send(message, to: peer, at: address)
        case .dial(let target, let address): dial(target, at: address)
        // Probes keep the connections to neighbours open, and idle connections time out.
        case .keepConnections: break
        case .wake(let moment): wake(at: moment)
        case .publish: publish()
        case .changed(let id, let record):
            reporter.changed(id, record)
            if record == nil { lastInput[id] = nil }
        case .joined:
            logger.info("Joined the cluster", metadata: ["members": "\(membership.table.liveCount)"])
            joined.finish(.success(()))
        case .generationChanged(let generation):
            logger.warning(
                "This node's generation is no longer valid. Continuing with a new generation",
                metadata: ["generation": "\(generation)"])
            network.setGeneration(Int64(clamping: generation))
        case .left:
            logger.info("Announced that this node is leaving the cluster")
            left.finish(.success(()))
        case .observed(let observation):
            metrics.observed(observation)
            reporter.observed(observation)
        }
    }

    private func send(_ message: Message, to peer: NodeID, at address: NodeAddress?) {
        let bytes = allocator.buffer(bytes: MessageCodec.encode(message))
        metrics.sent(message, bytes: bytes.readableBytes)
        let target = Gossip.Target(nodeID: peer.name, address: (address ?? contacts[peer]).map { HostAndPort($0) })
        network.gossip.send(bytes, to: target, priority: message.isBulk ? .bulk : .urgent)
    }

    private func wake(at moment: Moment) {
        timer?.cancel()
        timer = nil
        guard moment < .distantFuture else { return }
        let deadline = NIODeadline.uptimeNanoseconds(UInt64(max(0, moment.microseconds)) * 1000)
        timer = eventLoop.scheduleTask(deadline: deadline) { self.step(.wake) }
    }

    private func publish() {
        let view = membership.view
        views.set(view)
        logger.info(
            "Silo view changed",
            metadata: ["view": "\(view.version)", "silos": "\(view.silos.map(\.id.name).joined(separator: " "))"])
    }

    private func updateMetrics() {
        metrics.update(membership, counts: reporter.counts, dropped: network.gossip.dropped)
    }

    /// Samples the CPU load and passes it to the protocol, unless the node has already announced that it is leaving.
    private func measureLoad() {
        guard let load = loadMeter.sample(processorTime: LoadMeter.processorTime(), at: Self.now()),
            case .running = phase
        else { return }
        describe(weight: membership.description.weight, load: load)
    }

    private func remember(_ id: NodeID, at address: NodeAddress) {
        if contacts.count >= 256 { contacts = [:] }
        contacts[id] = address
    }

    // MARK: - Dials

    private func dial(_ target: DialTarget, at address: NodeAddress) {
        let timeout = membership.settings.probeTimeout
        // This task is not awaited. The dial has its own timeout, and its result is ignored after `stop()`.
        Task { [self] in
            switch target {
            case .member(let id):
                let result = await network.probe(HostAndPort(address), expecting: id.name, timeout: timeout)
                eventLoop.execute { self.dialed(target, at: address, result) }
            case .seed(let seed):
                let result = await dialSeed(seed)
                eventLoop.execute { self.dialed(target, at: address, result) }
            }
        }
    }

    /// The dial result for a seed that resolves only to this node. This is common, because all silos are configured
    /// with the same seeds.
    private static let isThisNode = ConnectionEnd.unreachable("the seed has only this node's address")

    /// Dials up to three of the addresses that a seed resolves to and returns the first node that responds.
    private func dialSeed(_ seed: NodeAddress) async -> Result<RemoteNode, ConnectionEnd> {
        guard let candidates = await seeds.candidates(for: seed) else {
            return .failure(.unreachable("\(seed.host) has no address"))
        }
        var result = Result<RemoteNode, ConnectionEnd>.failure(Self.isThisNode)
        for candidate in candidates.prefix(3) {
            result = await network.probe(candidate, timeout: .seconds(2))
            if case .success = result { break }
        }
        return result
    }

    private func dialed(_ target: DialTarget, at address: NodeAddress, _ result: Result<RemoteNode, ConnectionEnd>) {
        switch result {
        case .success(let peer):
            let id = NodeID(peer.identity.nodeID)
            remember(id, at: peer.advertised.flatMap { NodeAddress($0) } ?? address)
            replaceSilentConnection(to: id)
            step(.dialed(target, .answered(id, generation: UInt64(clamping: peer.identity.generation))))
        case .failure(Self.isThisNode):
            step(.dialed(target, .answered(membership.id, generation: 0)))
        case .failure(let end):
            if case .seed = target { logSeedFailure(for: address, end) }
            step(.dialed(target, DialOutcome(end)))
        }
    }

    /// Closes the existing connection to a node that answered a new dial, if that connection has been silent for two
    /// probe timeouts and is therefore presumed broken.
    private func replaceSilentConnection(to id: NodeID) {
        guard let last = lastInput[id], Self.now() - last > membership.settings.probeTimeout.scaled(by: 2) else {
            return
        }
        lastInput[id] = nil
        network.gossip.disconnect(id.name)
    }

    /// Logs a failure to reach a seed, at most once every 30 seconds per seed.
    private func logSeedFailure(for seed: NodeAddress, _ end: ConnectionEnd) {
        let now = Self.now()
        if let last = seedFailureLoggedAt[seed], now - last < .seconds(30) { return }
        seedFailureLoggedAt[seed] = now
        logger.notice("Cannot join through a seed. Retrying", metadata: ["seed": "\(seed)", "reason": "\(end)"])
    }
}

extension DialOutcome {
    init(_ end: ConnectionEnd) {
        switch end {
        case .refused: self = .refused
        case .failed: self = .rejected
        case .timedOut, .unreachable, .lost, .closed: self = .timedOut
        }
    }
}
