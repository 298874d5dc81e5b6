package import OrchestraCore
package import OrchestraTransport

/// Connections to one or more silos, which forward calls to the owner. They close when this object is released.
package final class SiloConnection: GrainCallHandler {
    private let client: CallClient
    private let peers: [HostAndPort]
    private let running: Task<Void, Never>

    /// Starts connecting to the silos.
    ///
    /// - Parameters:
    ///   - network: A network that does not listen for connections. This object starts and stops it.
    ///   - peers: The addresses of one or more silos.
    package init(network: PeerNetwork, peers: [HostAndPort]) {
        let client = CallClient(network: network, peers: peers, ownsNetwork: true)
        self.client = client
        self.peers = peers
        // Running fails only if the network cannot listen, and this network does not listen.
        running = Task { try? await client.run() }
    }

    deinit { running.cancel() }

    /// Waits until at least one silo is connected.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` and the reason for each failed connection.
    package func waitUntilConnected(timeout limit: Duration) async throws(OrchestraError) {
        let end = ContinuousClock.now + limit
        while !peers.contains(where: client.isConnected(to:)) {
            do { try await Task.sleep(for: .milliseconds(5)) } catch { break }
            guard ContinuousClock.now < end else { break }
        }
        guard !peers.contains(where: client.isConnected(to:)) else { return }
        let reasons = peers.map { peer in
            if case .disconnected(let reason?) = client.status(of: peer) {
                "\(peer): \(reason)"
            } else {
                "\(peer): no response"
            }
        }
        throw OrchestraError(
            .unavailable,
            reasons.isEmpty
                ? "No silo address was given." : "No silo can be reached: \(reasons.joined(separator: "; ")).",
            nextStep: "Specify a running silo, and check the cluster's name and secret.")
    }

    package func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        try await request.withRetries { [client] request, _ throws(OrchestraError) in try await client.handle(request) }
    }
}
