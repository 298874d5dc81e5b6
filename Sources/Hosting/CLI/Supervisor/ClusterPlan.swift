import OrchestraCore
import OrchestraModels
import OrchestraNode
import OrchestraTransport

/// The processes that `up` runs, with their start order, addresses and arguments.
struct ClusterPlan {
    /// One process.
    struct Child {
        var name: String
        /// The subcommand and its flags.
        var arguments: [String]
        var environment: [String: String] = [:]
        /// The address that is shown to the user, such as `http://127.0.0.1:8080`.
        var address: String
    }

    /// The cluster that the user requested.
    struct Request {
        var configuration: ResolvedConfiguration
        /// The number of silos, which must be at least 1.
        var silos = 1
        /// The number of workers in each pool.
        var agents = 1
        /// The pools that the application's agents belong to.
        var pools: [AgentPool] = [.default]
        /// The number of gateways, which must be at least 1.
        var gateways = 1
        /// Whether to use free ports instead of the configured ports.
        var freePorts = false
        /// The `--config` option, which is passed on so that the children load the same configuration.
        var inheritedArguments: [String] = []
        /// The children's environment. Only workers receive the model API keys in it.
        var environment: [String: String] = [:]
    }

    /// The stages in start order. The children of one stage start concurrently.
    private(set) var stages: [[Child]] = []
    private(set) var kafka = ""
    private(set) var registry = ""
    private(set) var gateways: [String] = []
    private(set) var silos: [String] = []
    /// The port reservations, which are held while the cluster runs.
    var reservations: [PortReservation] { ports.reservations }

    private let configuration: ResolvedConfiguration
    private let commonArguments: [String]
    private var connectionArguments: [String] = []
    private var ports: PortChooser

    var children: [Child] { stages.flatMap { $0 } }

    /// Chooses and reserves the ports.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if a port is in use. The error names the port and its key.
    init(_ request: Request) throws(OrchestraError) {
        configuration = request.configuration
        ports = PortChooser(usesFreePorts: request.freePorts)
        commonArguments =
            request.inheritedArguments + [
                "--data-dir", configuration[ConfigurationKeys.dataDirectory],
                "--log-level", configuration[ConfigurationKeys.logLevel],
                "--log-format", configuration[ConfigurationKeys.logFormat],
                "--supervised",
            ]
        try planBroker()
        try planSilos(request.silos)
        planAgents(request.agents, pools: request.pools)
        try planGateways(request.gateways)
        let withoutKeys = request.environment.filter {
            !ModelCatalog.keyVariables.contains($0.key) && !$0.key.hasPrefix("ORCHESTRA_MODEL_")
        }
        for stage in stages.indices {
            for child in stages[stage].indices {
                let isAgent = stages[stage][child].arguments.first == "agent"
                stages[stage][child].environment = isAgent ? request.environment : withoutKeys
            }
        }
    }

    private mutating func planBroker() throws(OrchestraError) {
        var arguments = ["broker"]
        var addresses: [String] = []
        if let configured = configuration.optional(ConfigurationKeys.kafkaBootstrapServers) {
            kafka = configured
            arguments.append("--no-kafka")
            if isFlag(ConfigurationKeys.kafkaBootstrapServers) { connectionArguments += ["--kafka", kafka] }
        } else {
            let address = try ports.choose(ConfigurationKeys.brokerListen, of: configuration, for: "broker")
            kafka = "\(address.connectable)"
            arguments += ["--listen", "\(address)"]
            connectionArguments += ["--kafka", kafka]
            addresses.append("kafka \(kafka)")
        }
        if let configured = configuration.optional(ConfigurationKeys.registryURL) {
            registry = configured
            arguments.append("--no-registry")
            if isFlag(ConfigurationKeys.registryURL) { connectionArguments += ["--registry", registry] }
        } else {
            let address = try ports.choose(ConfigurationKeys.registryListen, of: configuration, for: "broker")
            registry = "http://\(address.connectable)"
            arguments += ["--registry-listen", "\(address)"]
            connectionArguments += ["--registry", registry]
            addresses.append("registry \(registry)")
        }
        guard !addresses.isEmpty else { return }
        #if LocalBroker
            stages.append([
                Child(
                    name: "broker", arguments: arguments + commonArguments, address: addresses.joined(separator: ", "))
            ])
        #else
            throw .localBrokerIsNotBuilt
        #endif
    }

    /// Returns whether a key was set by a flag, in which case the children also receive it as a flag.
    ///
    /// The children read all other values from the original source. A registry URL can contain a password, which must
    /// not appear on a command line unless the user put it there.
    private func isFlag(_ key: ConfigurationKey<String>) -> Bool {
        configuration.source(of: key).hasPrefix("flag")
    }

    private mutating func planSilos(_ count: Int) throws(OrchestraError) {
        var addresses: [HostAndPort] = []
        for number in 1...count {
            // 7600, 7601, …
            let address = try ports.choose(
                ConfigurationKeys.siloListen, of: configuration, for: "silo-\(number)", offset: number - 1)
            addresses.append(address)
            silos.append("\(address.connectable)")
        }
        // Every silo has all silos as seeds, including itself, so the first silo to start creates the cluster.
        stages.append(
            addresses.enumerated().map { index, address in
                node(
                    "silo-\(index + 1)", arguments: ["silo", "--listen", "\(address)"] + seedArguments,
                    address: "\(address.connectable)")
            })
    }

    private mutating func planAgents(_ count: Int, pools: [AgentPool]) {
        stages.append(
            pools.flatMap { pool in
                (0..<count).map { index in
                    let name = pool == .default ? "agent-\(index + 1)" : "agent-\(pool)-\(index + 1)"
                    return node(name, arguments: ["agent", "--pool", pool.name] + seedArguments, address: "")
                }
            })
    }

    private mutating func planGateways(_ count: Int) throws(OrchestraError) {
        var stage: [Child] = []
        for number in 1...count {
            // 8080, then 8082, 8083, …: the registry uses 8081.
            let address = try ports.choose(
                ConfigurationKeys.gatewayListen, of: configuration, for: "gateway-\(number)",
                offset: number == 1 ? 0 : number)
            let isSecure = configuration.optional(ConfigurationKeys.gatewayTLSCertificate) != nil
            let url = "\(isSecure ? "https" : "http")://\(address.connectable)"
            gateways.append(url)
            stage.append(
                node(
                    "gateway-\(number)",
                    arguments: ["gateway", "--listen", "\(address)"] + seedArguments,
                    address: url))
        }
        stages.append(stage)
    }

    /// The flags that name all silos as seeds, so that a node can join through any running silo.
    private var seedArguments: [String] { silos.flatMap { ["--seed", $0] } }

    private func node(_ name: String, arguments: [String], address: String) -> Child {
        Child(
            name: name, arguments: arguments + ["--node-id", name] + connectionArguments + commonArguments,
            address: address
        )
    }
}

/// Chooses the port of each listener and keeps it reserved.
private struct PortChooser {
    let usesFreePorts: Bool
    var reservations: [PortReservation] = []

    init(usesFreePorts: Bool) {
        self.usesFreePorts = usesFreePorts
    }

    mutating func choose(
        _ key: ConfigurationKey<HostAndPort>, of configuration: ResolvedConfiguration, for child: String,
        offset: Int = 0
    ) throws(OrchestraError) -> HostAndPort {
        var address = configuration[key]
        guard !usesFreePorts, address.port > 0 else {
            let reservation = try PortReservation.reserveFree(host: address.host)
            reservations.append(reservation)
            return reservation.address
        }
        address.port += offset
        let isTwice = reservations.contains { $0.address == address }
        guard address.port <= 65_535, !isTwice, let reservation = try PortReservation.reserve(address) else {
            throw OrchestraError(
                .unavailable, "\(child) cannot listen on \(address) because port \(address.port) is in use.",
                nextStep: "Use `--ports auto` to pick free ports, or `--set \(key.description.name)=HOST:PORT` to "
                    + "choose another port. The current value comes from: \(configuration.source(of: key)).")
        }
        reservations.append(reservation)
        return address
    }
}
