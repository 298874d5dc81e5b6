import OrchestraAgents
import OrchestraAssembly
import OrchestraCore
import OrchestraGateway
import OrchestraGrains
import OrchestraMembership
import OrchestraMembershipNetwork
import OrchestraPlacement
import OrchestraSilo
import OrchestraTransport
import OrchestraWorkflows
import ServiceLifecycle
import Synchronization

/// Routes a node's grain calls to the cluster's silos, based on the current membership view.
///
/// If the view is current, a call goes directly to the grain's owner. Otherwise, the silo that receives the call
/// forwards it. Failed calls are retried with the same request ID until their deadline, so callers do not notice
/// partition moves or silo crashes.
///
/// When the last silo leaves, its address is kept, because the next silo will probably use the same address. Calls wait
/// for that silo until their deadlines.
final class ClusterSilos: Service, SiloNetwork, GrainCallHandler {
    private struct State {
        var addresses: [String: HostAndPort] = [:]
        var placement = Placement.empty
        /// The silos to call until the first membership view arrives.
        var configured: [HostAndPort]
        var client: CallClient?
        var onView: @Sendable (SiloView) async -> Void = { _ in }

        var known: [HostAndPort] { addresses.isEmpty ? configured : Array(addresses.values) }
    }

    private let nodeID: String
    private let membership: MembershipService
    private let partitioner: Partitioner
    private let state: Mutex<State>
    private let breaker = Mutex(CircuitBreaker())

    /// Creates a router that uses the `configured` silos until the first membership view arrives.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if the partition count is invalid.
    init(
        nodeID: String, membership: MembershipService, configured: [HostAndPort] = [], partitionCount: Int32
    ) throws(OrchestraError) {
        self.nodeID = nodeID
        self.membership = membership
        partitioner = try Partitioner(partitionCount: partitionCount)
        state = Mutex(State(configured: configured))
    }

    /// Sets the client that sends the calls. Calls fail until it is set.
    func use(_ client: CallClient) { state.withLock { $0.client = client } }

    /// Sets the handler that receives each new view.
    func onView(_ body: @escaping @Sendable (SiloView) async -> Void) { state.withLock { $0.onView = body } }

    /// The addresses of the currently known silos.
    var addresses: [HostAndPort] { state.withLock { $0.known } }

    // MARK: Views

    func run() async throws {
        await cancelWhenGracefulShutdown {
            for await view in self.membership.views { await self.follow(view) }
        }
        // Wait for shutdown, because returning early would stop the service group.
        await waitForShutdownOrCancellation()
    }

    private func follow(_ view: MembershipView) async {
        let silos = view.silos.map { SiloView.Silo(id: $0.id.name, weight: UInt32($0.weight)) }
        let others = view.silos.filter { $0.id.name != nodeID }
        let addresses = Dictionary(
            others.map { ($0.id.name, HostAndPort($0.address)) }, uniquingKeysWith: { first, _ in first })
        let candidates = silos.map { PlacementCandidate(id: $0.id, weight: $0.weight) }
        let placement = Placement(partitionCount: partitioner.partitionCount, candidates: candidates)
        let (gone, client, onView) = state.withLock { state in
            let before = state.known
            if !addresses.isEmpty || state.addresses.isEmpty { state.placement = placement }
            if !addresses.isEmpty { state.addresses = addresses }
            let now = state.known
            return (before.filter { !now.contains($0) }, state.client, state.onView)
        }
        await onView(SiloView(version: view.version, silos: silos))
        guard let client else { return }
        for address in addresses.values { client.connect(address) }
        for address in gone { await client.forget(address) }
    }

    // MARK: Calls

    /// Sends a call from one silo to another without retrying. Fails immediately if the connection is down.
    func send(_ request: GrainCallRequest, to silo: String) async throws(OrchestraError) -> GrainCallReply {
        let (address, client) = state.withLock { ($0.addresses[silo], $0.client) }
        guard let address, let client else {
            throw OrchestraError(.unavailable, "Silo \(silo) is unknown.", nextStep: "Try again shortly.")
        }
        switch client.status(of: address) {
        case .disconnected(let reason?):
            throw OrchestraError(
                .unavailable, "There is no connection to silo \(silo) at \(address): \(reason)",
                nextStep: "Try again shortly.")
        case .connected(let identity) where identity.nodeID != silo:
            throw OrchestraError(
                .unavailable, "Expected silo \(silo) at \(address), but found \(identity).",
                nextStep: "Give each silo a unique cluster.advertise address.")
        default: break
        }
        return try await client.handle(request, at: address, expecting: silo)
    }

    /// Calls a grain on the silo that owns it, and retries transient failures.
    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        guard !ClusterSilos.runtimeGrains.contains(request.grain.type) else {
            return try await request.withRetries { request, hasFailed throws(OrchestraError) in
                try await self.attempt(request, avoidsOwner: hasFailed)
            }
        }
        return try await handleWithBreaker(request)
    }

    /// The grain types whose handlers belong to the runtime. The circuit breaker covers all others.
    private static let runtimeGrains = Set(
        [WorkflowGrain.type, SiloMessage.grainType, ScheduleRegistry.type, IsKeyActive.grainType]
            + (AssembledApplication.builtIn.builtInGrains + Application.gatewayExtensionSupport.builtInGrains).map {
                $0.type
            })

    /// Calls a grain of the application, unless such calls have been crashing silos.
    private func handleWithBreaker(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        try breaker.withLock { breaker throws(OrchestraError) in try breaker.check(request, at: .now) }
        var losses: [ContinuousClock.Instant] = []
        do {
            return try await request.withRetries { request, hasFailed throws(OrchestraError) in
                do throws(OrchestraError) {
                    return try await self.attempt(request, avoidsOwner: hasFailed)
                } catch {
                    // A long poll mostly waits, so it is unlikely to have caused a crash that it observes.
                    guard error.cause is ConnectionLost, request.newerThan == nil else { throw error }
                    losses.append(.now)
                    // Commands are retried only a few times anyway, but a query would be retried until its deadline.
                    guard request.kind != .command, losses.count >= CircuitBreaker.crashLimit else { throw error }
                    throw OrchestraError(
                        .circuitOpen,
                        "\(request.method) of \(request.grain) was running in \(losses.count) silos when they crashed.")
                }
            }
        } catch {
            let isAnswer = ![.outcomeUnknown, .unavailable, .notOwner, .deadlineExceeded, .circuitOpen].contains(
                error.code)
            if !isAnswer { breaker.withLock { $0.recordUnanswered(request, losses: losses) } }
            throw error
        }
    }

    private func attempt(
        _ request: GrainCallRequest, avoidsOwner: Bool
    ) async throws(OrchestraError) -> GrainCallReply {
        let (client, owner, known) = state.withLock { state in
            let owner = state.placement.owner(of: partitioner.partition(of: request.grain))
            return (state.client, owner.flatMap { state.addresses[$0] }, state.known)
        }
        guard let client, !known.isEmpty else {
            throw OrchestraError(
                .unavailable, "No silo is available for \(request.grain).",
                nextStep: "Specify a silo with --seed, or wait until one has joined the cluster.")
        }
        let connected = known.filter { client.isConnected(to: $0) }
        if let owner, !avoidsOwner, connected.contains(owner) { return try await client.handle(request, at: owner) }
        let others = connected.filter { $0 != owner }
        return try await client.handle(request, at: others.randomElement() ?? owner ?? known[0])
    }

    // MARK: Diagnostics

    /// Collects the partition reports of all silos.
    ///
    /// - Parameter own: This node's reports, if it is a silo.
    func placement(own: [PartitionReport] = []) async throws(OrchestraError) -> ClusterPlacement {
        let (addresses, client) = state.withLock { ($0.addresses, $0.client) }
        let request = try SiloMessage.describePartitions.request(timeLeft: .seconds(2))
        let replies = await withTaskGroup(of: (String, [PartitionReport]?).self) { group in
            for (name, address) in addresses {
                group.addTask {
                    guard let reply = try? await client?.handle(request, at: address, expecting: name) else {
                        return (name, nil)
                    }
                    return (name, try? MessageCoding.decode([PartitionReport].self, from: reply.payload))
                }
            }
            return await group.reduce(into: [:]) { $0[$1.0] = .some($1.1) }
        }
        return ClusterPlacement(
            partitionCount: partitioner.partitionCount,
            reports: own + replies.values.compactMap(\.self).flatMap(\.self),
            silent: replies.filter { $0.value == nil }.map(\.key))
    }

    /// The reason why no silo can be reached, or `nil` if at least one silo is connected.
    var unavailableReason: String? {
        let (client, known) = state.withLock { ($0.client, $0.known) }
        guard let client, !known.isEmpty else { return "no silo is known yet" }
        guard !known.contains(where: { client.isConnected(to: $0) }) else { return nil }
        let reasons = known.map { address -> String in
            guard case .disconnected(let reason?) = client.status(of: address) else { return "\(address)" }
            return "\(address) (\(reason))"
        }
        return "no connection to silo \(reasons.sorted().joined(separator: ", "))"
    }
}
