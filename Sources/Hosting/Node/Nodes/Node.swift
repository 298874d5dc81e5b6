import Logging
public import OrchestraGrains
import OrchestraSilo
public import ServiceLifecycle

/// A silo, worker, gateway or other node that runs as a single service.
///
/// A node has no process-wide state, so a program can run several nodes alongside its own services. The program is
/// responsible for process-wide setup, such as signal handling and logging.
///
/// ```swift
/// let node = try Application(workflows: [Order.self]).silo(["silo.partitions": "32"])
/// try await ServiceGroup(services: [node], gracefulShutdownSignals: [.sigterm], logger: logger).run()
/// ```
public struct Node: Service, CustomStringConvertible {
    /// The node's name, which is unique in the cluster.
    public let name: String
    /// A client for the cluster's grains and workflows. It is usable after the node is ready.
    public var client = OrchestraClient.unconnected
    /// The node's services. They start in this order and stop in reverse order.
    let services: [any Service]
    /// Waits until the node is ready, and returns its addresses keyed by purpose, such as `gateway` or `admin`.
    public let ready: @Sendable () async throws -> [String: String]
    /// Releases the node's other resources after all services have stopped.
    var close: @Sendable () async -> Void = {}

    /// The node's name. Service groups log this text, so it omits the node's services, which hold secrets.
    public var description: String { "Node(\(name))" }

    /// Runs the node until the enclosing service group shuts down gracefully or the task is cancelled.
    ///
    /// - Throws: The error of the first service that fails.
    public func run() async throws {
        let parts = ServiceGroup(services: services, logger: Logger(label: "node"))
        let result: Result<Void, any Error>
        do {
            result = .success(try await parts.run())
        } catch {
            result = .failure(error)
        }
        await close()
        try result.get()
    }
}
