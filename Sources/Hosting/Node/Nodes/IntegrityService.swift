import OrchestraSilo
import ServiceLifecycle

/// Runs an ``IntegrityMonitor`` until the node shuts down.
struct IntegrityService: Service, CustomStringConvertible {
    let monitor: IntegrityMonitor

    var description: String { "IntegrityService" }

    func run() async throws {
        try await cancelWhenGracefulShutdown { try await monitor.run() }
    }
}
