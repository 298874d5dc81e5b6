import Foundation
import Logging
import OrchestraAgents
import OrchestraCore
import OrchestraKernel
import OrchestraNode
import ServiceLifecycle
import Tracing
import UnixSignals

/// Runs one node in this process, from loading its configuration to graceful shutdown.
enum NodeProcess {
    /// The timeout for graceful shutdown, to which a worker adds its drain timeout. The total is shorter than the
    /// supervisor's grace period.
    private static let stopLimit: Duration = .seconds(15)

    /// Runs a node, and returns after SIGINT or SIGTERM has shut it down gracefully.
    ///
    /// - Parameters:
    ///   - role: The node's role, which labels its logs and is part of its default name.
    ///   - supervision: The options that indicate whether `up` started the node.
    ///   - load: Loads the configuration.
    ///   - build: Creates the node.
    /// - Throws: The error that made the node fail. The error is also reported to the supervisor.
    static func run(
        role: String, supervision: SupervisionOptions, load: () throws -> ResolvedConfiguration,
        build: (NodeContext) throws -> Node
    ) async throws {
        // Writing to a closed connection must fail with an error instead of killing the process.
        signal(SIGPIPE, SIG_IGN)
        StandardOutput.enableLineBuffering()
        OpenFiles.raise()
        NodeMetrics.start()
        let link = try supervision.link()
        do {
            let configuration = try load()
            let logger = startLogging(configuration, role: role)
            var context = NodeContext(role: role, configuration: configuration, logger: logger)
            context.supervisor = link
            nameThisProcess(context.nodeID)
            let exporter = SpanExporter(context)
            if let exporter {
                InstrumentationSystem.bootstrap(NodeTracer(sink: exporter.record))
                context.spans = exporter.record
            }
            try await run(build(context), exporter, context: context)
        } catch {
            link?.send(.failed(RootCommand.describe(error)))
            throw error
        }
    }

    private static func startLogging(_ configuration: ResolvedConfiguration, role: String) -> Logger {
        let level = Logger.Level(rawValue: configuration[ConfigurationKeys.logLevel]) ?? .info
        let format = NodeLogHandler.Format(rawValue: configuration[ConfigurationKeys.logFormat]) ?? .human
        LoggingSystem.bootstrap(
            { label, provider in
                var handler = NodeLogHandler(label: label, level: level, format: format)
                handler.metadataProvider = provider
                return handler
            }, metadataProvider: .trace)
        return Logger(label: role)
    }

    /// Sets the process name, so that `top` and `ps -o comm` can distinguish nodes that run the same executable.
    private static func nameThisProcess(_ nodeID: String) {
        #if os(Linux)
            // Swift cannot call the variadic prctl(PR_SET_NAME). The kernel keeps 15 bytes.
            try? Data("orch-\(nodeID)".utf8).write(to: URL(fileURLWithPath: "/proc/self/comm"))
        #endif
    }

    private static func run(_ node: Node, _ exporter: SpanExporter?, context: NodeContext) async throws {
        let readiness = ReadinessService(node: node, link: context.supervisor, logger: context.logger)
        var configuration = ServiceGroupConfiguration(
            // Services stop in reverse order, so the exporter also sends the node's last spans.
            services: (exporter.map { [$0] } ?? []) + [node, readiness], gracefulShutdownSignals: [.sigint, .sigterm],
            logger: context.logger)
        configuration.maximumGracefulShutdownDuration = stopLimit + context.drainTimeout
        context.logger.info("Starting", metadata: ["node": "\(node.name)", "version": "\(orchestraVersion)"])
        try await ServiceGroup(configuration: configuration).run()
        context.logger.info("Stopped", metadata: ["node": "\(node.name)"])
    }
}

/// Logs that the node is ready, and notifies the supervisor.
private struct ReadinessService: Service, CustomStringConvertible {
    let node: Node
    let link: SupervisorLink?
    let logger: Logger

    /// The name that service groups log.
    var description: String { "ReadinessService" }

    func run() async throws {
        let start = ContinuousClock.now
        let addresses: [String: String]
        do {
            addresses = try await cancelWhenGracefulShutdown {
                let addresses = try await node.ready()
                // A wait that was interrupted by shutdown does not mean that the node is ready.
                try Task.checkCancellation()
                return addresses
            }
        } catch {
            // The node stopped before it was ready. If one of its services failed, that service throws its own error.
            try await gracefulShutdown()
            return
        }
        var metadata: Logger.Metadata = addresses.mapValues { "\($0)" }
        metadata["node"] = "\(node.name)"
        metadata["after"] = "\((ContinuousClock.now - start).secondsText)"
        // Scripts wait for this exact lowercase message.
        logger.info("ready", metadata: metadata)
        link?.send(.ready(addresses))
        try await gracefulShutdown()
    }
}
