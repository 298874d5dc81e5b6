package import Logging
package import OrchestraCore
import ServiceLifecycle
import Synchronization

/// A server that handles grain calls from other nodes.
///
/// Calls on one connection run concurrently and can complete in any order. The server enforces ``TransportLimits``. A
/// hostile or faulty peer loses its own connection and affects no other peer.
///
/// On shutdown, the server finishes the calls in progress, asks long polls to retry, and rejects new calls with
/// `unavailable`. The listener closes afterward, together with the network. Other nodes can therefore treat a refused
/// connection as proof that this node has stopped serving.
package final class CallServer: Service {
    private let network: PeerNetwork
    private let ownsNetwork: Bool

    /// Creates a server that uses an existing network.
    ///
    /// - Parameters:
    ///   - network: The network to serve. It must not have started yet. Create only one server per network.
    ///   - handler: The handler for the calls. Many tasks call it concurrently, all on the network's executor. A task
    ///     is cancelled when its caller disconnects or cancels, or when its deadline passes.
    ///   - refusal: A closure that returns the error to reject a call with, or `nil` to allow the call. It runs on the
    ///     receiving event loop for each call from a node that is not a silo.
    package init(
        network: PeerNetwork, handler: any GrainCallHandler,
        refusal: @escaping @Sendable (GrainCallRequest, NodeRole) -> OrchestraError? = { _, _ in nil }
    ) {
        self.network = network
        ownsNetwork = false
        network.calls.handler = handler
        network.calls.refusal = refusal
    }

    /// Creates a server with its own network. The server starts and shuts down that network.
    ///
    /// - Parameters:
    ///   - host: The host name or IP address to listen on.
    ///   - port: The TCP port, or 0 to pick a free port. See ``boundPort()``.
    ///   - identity: The identity that this node presents. Nodes from another cluster are rejected.
    package init(
        host: String, port: Int, handler: any GrainCallHandler,
        identity: NodeIdentity = NodeIdentity(nodeID: "silo", role: .silo), limits: TransportLimits = TransportLimits(),
        logger: Logger
    ) {
        network = PeerNetwork(
            plain: PeerNetworkConfiguration(
                identity: identity, listen: HostAndPort(host: host, port: port), limits: limits), logger: logger)
        ownsNetwork = true
        network.calls.handler = handler
    }

    /// The statistics of inbound connections since startup.
    package var counters: TransportCounters.Snapshot { network.acceptedCounters }

    /// The number of calls in progress.
    package var callsInProgress: Int { network.calls.work.count }

    /// Waits until the server is listening, and returns its port.
    ///
    /// - Throws: `unavailable` if the address cannot be bound, or `CancellationError` if the task is cancelled.
    package func boundPort() async throws -> Int { try await network.boundPort() }

    /// Serves until the graceful shutdown of the surrounding service group, or until the task is cancelled.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if the address cannot be listened on.
    package func run() async throws {
        if ownsNetwork { try await network.start() }
        await withTaskGroup(of: Void.self) { group in
            group.addTask { await self.watchHandlers() }
            await waitForShutdownOrCancellation()
            group.cancelAll()
        }
        await network.calls.drain()
        // The listener must stay open until serving has stopped. See the type's documentation.
        if ownsNetwork { await network.shutDown() }
        if await !network.calls.work.waitUntilIdle(within: .seconds(5)) {
            network.table.logger.error(
                "Handlers of cancelled calls are still running", metadata: ["calls": "\(callsInProgress)"])
        }
    }

    /// Terminates the process if a handler blocks the event loop for longer than the handler timeout.
    ///
    /// A blocked node makes no progress, and would not be restarted unless it exits.
    private func watchHandlers() async {
        let timeout = network.calls.limits.handlerTimeout
        var last: UInt64 = 0
        var stalledChecks = 0
        while !Task.isCancelled {
            let steps = network.calls.tasks.executor.steps.load(ordering: .relaxed)
            // Check repeatedly instead of sleeping once, so that time during which the process was stopped does not
            // count.
            stalledChecks = steps == last && !steps.isMultiple(of: 2) ? stalledChecks + 1 : 0
            last = steps
            if stalledChecks > 10 {
                fatalError(
                    "The node's event loop has been blocked for \(timeout). A grain handler has not returned, "
                        + "or the log output is not being read.")
            }
            // The sleep is cancelled when the server stops.
            try? await Task.sleep(for: timeout / 10)
        }
    }
}
