import HTTPTypes
import Hummingbird
import Logging
import OrchestraCore
import OrchestraGrains
import ServiceLifecycle

/// Creates a gateway's extensions, registers their routes and supervises their services.
struct ExtensionHost: Sendable {
    private var running: [(instance: any GatewayExtension, context: GatewayContext)] = []

    /// Creates the extensions and adds their routes.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` for an invalid name, setting or route.
    init(_ configuration: GatewayConfiguration, services: UserServices, routes: inout Routes) throws(OrchestraError) {
        let names = configuration.extensions.map { $0.name }
        try ExtensionHost.check(names, settings: configuration.extensionSettings.keys)
        let builtIn = routes.known.map { "\($0.path)" } + ["/openapi.json"]
        for type in configuration.extensions {
            let prefix = "\(type.name)."
            let settings = configuration.extensionSettings.filter { $0.key.hasPrefix(prefix) }
                .map { (String($0.key.dropFirst(prefix.count)), $0.value) }
            let context = GatewayContext(
                name: type.name, nodeID: configuration.nodeID, settings: Dictionary(uniqueKeysWithValues: settings),
                services: services)
            do {
                let instance = try type.init(gateway: context)
                for route in instance.routes { try route.add(to: &routes, builtIn: builtIn, context) }
                running.append((instance, context))
            } catch {
                let known = error as? OrchestraError
                throw OrchestraError(
                    .badConfiguration, "The extension \(type.name) cannot start: \(known?.message ?? "\(error)")",
                    nextStep: known?.nextStep, cause: error)
            }
        }
    }

    private static func check(_ names: [String], settings: some Collection<String>) throws(OrchestraError) {
        for name in names where name.wholeMatch(of: /[a-z0-9]{1,40}/) == nil || names.count(where: { $0 == name }) > 1 {
            throw OrchestraError(
                .badConfiguration, "The extension name \"\(name)\" is invalid or is used twice.",
                nextStep: "Give each extension its own name of 1 to 40 lowercase letters and digits.")
        }
        for setting in settings where !names.contains(String(setting.prefix { $0 != "." })) {
            throw OrchestraError(
                .badConfiguration, "The setting extension.\(setting) belongs to no extension.",
                nextStep: "The extensions are: \(names.joined(separator: ", ")).")
        }
    }

    /// Runs the services until they return, the gateway shuts down or the task is cancelled.
    func run() async {
        await cancelWhenGracefulShutdown {
            await withDiscardingTaskGroup { group in
                for (instance, context) in running {
                    group.addTask { await ExtensionHost.supervise(instance, context.logger) }
                }
            }
        }
    }

    private static func supervise(_ instance: any GatewayExtension, _ logger: Logger) async {
        var backoff = Backoff(minimum: .seconds(1), maximum: .seconds(60))
        while !Task.isCancelled {
            let start = ContinuousClock.now
            do {
                return try await instance.run()
            } catch let error as OrchestraError where error.code == .badConfiguration {
                return logger.error("The service has stopped", metadata: ["error": "\(error.wholeMessage)"])
            } catch {
                guard !Task.isCancelled else { return }
                if .now - start > backoff.maximum { backoff.reset() }
                logger.warning("The service failed and will be restarted", metadata: ["error": "\(error)"])
                // Back off, so that a service that keeps failing does not fill the log.
                try? await Task.sleep(for: backoff.next())
            }
        }
    }
}
