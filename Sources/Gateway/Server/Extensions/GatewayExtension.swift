public import OrchestraAgents
public import OrchestraGrains

/// HTTP routes and a long-running service that an application adds to its gateways.
///
/// List the type in the application's `gatewayExtensions`. Every gateway creates one instance when it starts.
///
/// ```swift
/// struct Greetings: GatewayExtension {
///     static let name = "greetings"
///     let gateway: GatewayContext
///
///     var routes: [GatewayRoute] {
///         [.get("/greeting", summary: "Greets the caller.", scope: .runWorkflows) { request in
///             "Hello, \(request.user.caller.user ?? "stranger")."
///         }]
///     }
/// }
/// ```
public protocol GatewayExtension: Sendable {
    /// The extension's name, with 1 to 40 of the characters `a-z 0-9`. Its settings start with `extension.NAME.`.
    static var name: String { get }

    /// The grain types that hold the extension's state. Silos run them, but `/v1/grains` does not expose them. The
    /// default is none.
    static var grains: [any Grain.Type] { get }

    /// Creates the extension.
    ///
    /// - Parameter gateway: The extension's settings and its access to the cluster, which may not be reachable yet.
    /// - Throws: Any error, such as one for an invalid setting. The gateway then exits with a configuration error.
    init(gateway: GatewayContext) throws

    /// The HTTP routes. The default is none.
    var routes: [GatewayRoute] { get }

    /// Runs the extension's service. The default does nothing.
    ///
    /// The task is cancelled when the gateway shuts down. To run on only one gateway at a time, call
    /// ``GatewayContext/runExclusively(_:)``.
    ///
    /// - Throws: Any error. The gateway logs it and calls this method again after a delay. An `OrchestraError` with
    ///   `badConfiguration` stops the service until the gateway restarts. In both cases, the gateway keeps running.
    func run() async throws
}

extension GatewayExtension {
    /// The default grain types, which are none.
    public static var grains: [any Grain.Type] { [] }
    /// The default routes, which are none.
    public var routes: [GatewayRoute] { [] }
    /// The default service, which returns immediately.
    public func run() async throws {}
}

extension Application {
    /// The built-in feature that all gateway extensions need.
    package static let gatewayExtensionSupport = Application(builtInGrains: [ServiceLease.self, WebhookReceipt.self])

    private struct ExtensionComponent: ApplicationComponent {
        var type: any GatewayExtension.Type
    }

    /// Returns the application with routes and services for its gateways. The built-in `discord` extension is always
    /// included.
    ///
    /// - Parameter types: The types of the extensions.
    public func addingGatewayExtensions(_ types: [any GatewayExtension.Type]) -> Application {
        var application = self
        application.components += types.map(ExtensionComponent.init)
        application.extensionGrains += types.flatMap { $0.grains }
        return application
    }

    /// The types of the application's gateway extensions.
    package var gatewayExtensions: [any GatewayExtension.Type] {
        components(ofType: ExtensionComponent.self).map(\.type)
    }
}
