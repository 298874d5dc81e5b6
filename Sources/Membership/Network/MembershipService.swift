package import CoreMetrics
package import Logging
import NIOCore
import OrchestraCore
package import OrchestraMembership
package import OrchestraTransport
import ServiceLifecycle

/// A service that joins the cluster, tracks its members and announces this node's departure on shutdown.
///
/// Services in a group shut down in reverse order. List this service after every service whose work other nodes should
/// take over, so that the cluster learns of the departure before this node stops serving. List the network first, so
/// that its port closes last.
package final class MembershipService: Service {
    /// The timeout for announcing that this node is leaving. The announcement usually takes three gossip rounds.
    private static let leaveTimeout = TimeAmount.seconds(2)

    /// The sequence of views of the live silos. A slow consumer receives only the latest view.
    package let views = LatestValue<MembershipView>()

    private let network: PeerNetwork
    private let configuration: MembershipConfiguration
    private let metrics: any MetricsFactory
    private let logger: Logger
    private let driver = Promise<MembershipDriver>()

    /// Creates the service.
    ///
    /// - Parameters:
    ///   - network: A listening network created with `acceptsGossip`. It must run in the same service group.
    ///   - configuration: The seeds and the information that this node advertises.
    ///   - metrics: The factory for the `orchestra_membership_*` metrics. The default is the process-wide factory.
    ///   - logger: The logger for membership changes.
    package init(
        network: PeerNetwork, _ configuration: MembershipConfiguration,
        metrics: any MetricsFactory = MetricsSystem.factory, logger: Logger
    ) {
        self.metrics = metrics
        self.network = network
        self.configuration = configuration
        self.logger = logger
    }

    /// Waits until this node has joined a cluster or started a new one.
    ///
    /// - Throws: `CancellationError`, or the error that prevented the service from starting.
    package func waitUntilJoined() async throws { try await driver.value().joined.value() }

    /// Returns this node's current list of members.
    ///
    /// - Throws: `CancellationError`, or the error that prevented the service from starting.
    package func members() async throws -> ClusterMembers {
        try await driver.value().members(cluster: network.identity.clusterName)
    }

    /// Advertises a new weight in place of the configured one.
    ///
    /// - Parameter weight: The silo's relative share of partitions. A silo with weight 0 owns no partitions.
    package func setWeight(_ weight: UInt16) async throws { try await driver.value().setWeight(weight) }

    /// Joins the cluster and runs the protocol until a graceful shutdown or until the task is cancelled.
    ///
    /// - Throws: ``OrchestraError`` with code `badConfiguration` if other nodes cannot reach this node's address.
    package func run() async throws {
        let driver: MembershipDriver
        do {
            driver = try await cancelWhenGracefulShutdown { try await self.makeDriver() }
        } catch {
            self.driver.finish(.failure(error))
            views.finish()
            // The service was stopped before it joined, so there is no departure to announce.
            if error is CancellationError { return }
            throw error
        }
        self.driver.finish(.success(driver))
        driver.start()
        await withDiscardingTaskGroup { group in
            // Consume inputs until the service exits, even while leaving, because unconsumed inputs block the network.
            // The task has high priority so that a busy node does not appear dead.
            group.addTask(priority: .high) { [network] in
                for await input in network.gossip.inputs { await driver.handle(input) }
            }
            await waitForShutdownOrCancellation()
            if !Task.isCancelled { await driver.leave(timeout: Self.leaveTimeout) }
            await driver.stop()
            group.cancelAll()
        }
    }

    private func makeDriver() async throws -> MembershipDriver {
        guard let advertised = try await network.advertisedAddress(), let address = NodeAddress(advertised) else {
            throw OrchestraError(
                .badConfiguration, "This node has no address that other nodes can reach.",
                nextStep: "Listen on a specific address, or set cluster.advertise to a reachable address.")
        }
        let seedList = await SeedList(configuration, advertised: advertised)
        let seeds = try await seedList.seeds(logger: logger)
        var labels: [MemberDescription.Label] =
            configuration.version.isEmpty
            ? [] : [.init(name: ClusterMembers.Member.versionLabel, value: String(configuration.version.prefix(60)))]
        let identity = network.identity
        if identity.role == .agent {
            labels.append(.init(name: ClusterMembers.Member.startTimeLabel, value: "\(identity.generation)"))
        }
        let membership = Membership(
            id: NodeID(identity.nodeID), generation: UInt64(clamping: identity.generation),
            description: MemberDescription(
                role: MemberRole(identity.role), address: address, weight: configuration.weight, labels: labels),
            seeds: seeds, settings: configuration.settings)
        logger.info(
            seeds.isEmpty ? "No seeds are configured. Starting a new cluster" : "Joining the cluster",
            metadata: ["advertised": "\(advertised)", "seeds": "\(seeds.map(\.description).joined(separator: " "))"])
        return MembershipDriver(
            membership, network: network, seeds: seedList, views: views, metrics: metrics, logger: logger)
    }
}
