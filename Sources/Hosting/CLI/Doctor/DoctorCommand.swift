import ArgumentParser
import Foundation
import Logging
import OrchestraAgents
import OrchestraAssembly
import OrchestraCore
import OrchestraGrains
import OrchestraHTTPClient
import OrchestraKafka
import OrchestraNode
import OrchestraSilo
import OrchestraTransport
import OrchestraWorker

/// `orchestra doctor`: checks whether the configuration and the environment are suitable for a cluster.
struct DoctorCommand: ApplicationCommand {
    static let configuration = CommandConfiguration(
        commandName: "doctor",
        abstract: "Check Kafka, the registry, the blob store, the models, limits and secrets, and suggest fixes.",
        discussion: """
            Checks the environment that a node with this configuration would run in. If Kafka is not configured, checks
            the local cluster in the data directory. To verify a silo's permissions, the command creates the topic
            orchestra.doctor and commits a record to it. It also sends two short requests to each model, which the
            provider may charge for. The exit status is 1 if any check reports an error.

              \(commandName) doctor
              \(commandName) doctor --config production.json
            """)

    @OptionGroup(title: "Configuration") var options: ConfigurationOptions

    func run(_ application: AssembledApplication) async throws {
        let configuration = try options.load()
        var findings: [Finding] = []
        func report(_ more: [Finding]) {
            for finding in more { Console.print(finding.text) }
            findings += more
        }
        report(Self.machine() + Self.secrets(configuration))
        let http = HTTPClient()
        let running = ClusterState.ifRunning(
            on: DataDirectory(path: configuration[ConfigurationKeys.dataDirectory]))
        report(await Self.checkRegistry(configuration: configuration, running: running, http: http))
        report(await Self.kafka(configuration, running))
        let cluster = await configuration.connect(toSilosOf: running).map { OrchestraClient(handler: $0) }
        report(await SiloCheck.findings(cluster))
        report(await BlobStoreCheck.findings(configuration, cluster))
        await ModelCheck.run(configuration: configuration, application: application, http: http, report: report)
        await http.close()
        guard findings.allSatisfy({ $0.severity != .error }) else { throw CommandFailure() }
    }

    // MARK: This machine and the configuration

    private static func machine() -> [Finding] {
        let files = OpenFiles.limit
        return [
            files >= 8_192
                ? Finding(.ok, "This machine allows \(files) open files.")
                : Finding(
                    .error, "This machine allows only \(files) open files, but a gateway accepts 4,096 connections.",
                    nextStep: "Raise the hard limit to 65,536 with ulimit -Hn or systemd's LimitNOFILE.")
        ]
    }

    private static func secrets(_ configuration: ResolvedConfiguration) -> [Finding] {
        let hasTLS = configuration.optional(ConfigurationKeys.clusterTLSCertificate) != nil
        let isClosed = configuration.optional(ConfigurationKeys.clusterSecret) != nil || hasTLS
        var findings: [Finding] = []
        let nodes = [ConfigurationKeys.siloListen, ConfigurationKeys.clusterListen]
        for key in nodes where !configuration[key].isLoopback {
            let setting = "\(key.description.name)=\(configuration[key])"
            findings.append(
                !isClosed
                    ? Finding(
                        .error, "\(setting) accepts remote connections without a secret, so nodes will not start.",
                        nextStep: "Set cluster.secret to the same value on every node.")
                    : hasTLS
                        ? Finding(.ok, "\(setting) requires a certificate.")
                        : Finding(
                            .warning, "\(setting) requires the secret, but traffic between nodes is not encrypted.",
                            nextStep: "Set cluster.tls.certificate, .key and .trust, unless the network is private."))
        }
        let gateway = configuration[ConfigurationKeys.gatewayListen]
        if !gateway.isLoopback {
            let isOpen = configuration[ConfigurationKeys.gatewayAuthMode] == "open"
            if isOpen {
                findings.append(
                    Finding(
                        .warning, "Gateways on \(gateway) give every caller full access.",
                        nextStep: "Remove gateway.auth.mode=open."))
            }
            if configuration.optional(ConfigurationKeys.gatewayTLSCertificate) == nil {
                findings.append(
                    Finding(
                        .warning, "API keys are sent to \(gateway) without encryption.",
                        nextStep: "Set gateway.tls.certificate and gateway.tls.key, or terminate HTTPS at a proxy."))
            }
        }
        return findings.isEmpty ? [Finding(.ok, "Nodes and gateways listen only on loopback addresses.")] : findings
    }

    // MARK: The schema registry and clock skew

    private static func checkRegistry(
        configuration: ResolvedConfiguration, running: ClusterState?, http: HTTPClient
    ) async -> [Finding] {
        let url = configuration.optional(ConfigurationKeys.registryURL) ?? running?.registry ?? DefaultAddress.registry
        var request = HTTPRequest(url: "\(url.withoutTrailingSlashes)/subjects")
        if let user = configuration.optional(ConfigurationKeys.registryUsername) {
            let password = configuration.optional(ConfigurationKeys.registryPassword) ?? ""
            request.headers.append(("Authorization", "Basic \(Data("\(user):\(password)".utf8).base64EncodedString())"))
        }
        let subject = "The schema registry at \(URLComponents(string: url)?.host ?? "an invalid URL")"
        do throws(HTTPError) {
            let response = try await http.send(request)
            guard response.status == 200 else {
                return [
                    Finding(
                        .error, "\(subject) responded with status \(response.status).",
                        nextStep: "Check registry.url, registry.username and registry.password.")
                ]
            }
            var findings = [Finding(.ok, "\(subject) is reachable.")]
            if let date = response.header("date").flatMap(Timestamp.init(httpDate:)) {
                // The header is truncated to whole seconds, so compare with the middle of that second.
                let seconds = abs(Timestamp.now.duration(since: date) / .seconds(1) - 0.5)
                if seconds > 5 {
                    findings.append(
                        Finding(
                            .error, "The registry's clock differs from this machine's by \(Int(seconds)) s.",
                            nextStep:
                                "Synchronize all machines with NTP, because deadlines and reminders depend on the clock."
                        ))
                }
            }
            return findings
        } catch {
            return [
                Finding(
                    .error, "\(subject) is unreachable: \(error.message)", nextStep: "Start it, or set registry.url.")
            ]
        }
    }

    // MARK: Kafka

    private static func kafka(_ configuration: ResolvedConfiguration, _ running: ClusterState?) async -> [Finding] {
        let logger = Logger(label: "doctor") { _ in SwiftLogNoOpLogHandler() }
        var kafka = NodeContext(role: "doctor", configuration: configuration, logger: logger).kafka
        if configuration.optional(ConfigurationKeys.kafkaBootstrapServers) == nil, let running {
            kafka.bootstrapServers = running.kafka
        }
        do {
            return try await Admin.with(kafka, logger: logger) { admin in
                let replication: Replication
                do throws(KafkaError) {
                    replication = try await admin.replication(timeout: .seconds(10))
                } catch {
                    return [
                        Finding(
                            .error, "Kafka at \(kafka.bootstrapServers) is unreachable: \(error.message)",
                            nextStep:
                                "Start Kafka (`\(programName) up` runs a local broker), or set kafka.bootstrap.servers "
                                + "and kafka.properties.*.")
                    ]
                }
                let summary = "Kafka at \(kafka.bootstrapServers) is reachable with \(replication.brokers) broker(s)."
                let replicationFactor = Int16(configuration[ConfigurationKeys.topicReplication])
                return await [Finding(.ok, summary)]
                    + checkTopics(
                        configuration: configuration, replication: replication, admin: admin, names: kafka.names)
                    + workers(admin, kafka.names)
                    + integrity(configuration)
                    + checkPermissions(kafka: kafka, admin: admin, replicationFactor: replicationFactor, logger: logger)
            }
        } catch {
            return [Finding(.error, "Cannot query Kafka: \(error)", nextStep: "Check the kafka.properties.* keys.")]
        }
    }

    /// Checks that the cluster's topics have the configured number of partitions and enough replicas.
    private static func checkTopics(
        configuration: ResolvedConfiguration, replication: Replication, admin: Admin, names: ClusterNames
    ) async -> [Finding] {
        let counts: [String: Int32]
        do throws(KafkaError) {
            counts = try await admin.partitionCounts(of: Topics.builtIn, timeout: .seconds(10))
        } catch {
            return [
                Finding(.error, "Cannot list the cluster's topics: \(error.message)", nextStep: "Run doctor again.")
            ]
        }
        guard !counts.isEmpty else { return [Finding(.ok, "The first silo will create the cluster's topics.")] }
        let wanted = Int32(configuration[ConfigurationKeys.siloPartitions])
        // Additional partitions do no harm in topics that grains do not consume.
        let outputs = [Topics.state, Topics.agentTasks, Topics.deadLetters]
        let others = counts.filter { outputs.contains($0.key) ? $0.value < wanted : $0.value != wanted }
            .map { "\(names.kafkaName(of: $0.key)) has \($0.value)" }
        var findings: [Finding] = []
        if !others.isEmpty {
            findings.append(
                Finding(
                    .error, "silo.partitions is \(wanted), but \(others.sorted().joined(separator: ", ")).",
                    nextStep:
                        "Set silo.partitions to the count that the cluster was created with. The count cannot change."))
        }
        // This user may not be allowed to read the topic's settings. The number of replicas is checked anyway.
        let settings = try? await admin.configuration(
            of: Topics.state, [Topics.minimumReplicasName], timeout: .seconds(10))
        if let risk = Topics.risk(replication, of: Topics.builtIn, settings ?? [:], names: names) {
            findings.append(Finding(.warning, risk.message, nextStep: risk.nextStep))
        }
        return findings.isEmpty ? [Finding(.ok, "The cluster's topics have \(wanted) partitions each.")] : findings
    }

    /// Checks that every worker has a partition of its pool's topic.
    private static func workers(_ admin: Admin, _ names: ClusterNames) async -> [Finding] {
        let counts: [String: Int32]
        do throws(KafkaError) {
            let topics = try await admin.replication(timeout: .seconds(10)).replicationFactors.keys.sorted()
            counts = try await admin.partitionCounts(of: topics.filter(AgentPool.isTaskTopic), timeout: .seconds(10))
        } catch {
            return [
                Finding(
                    .warning, "Cannot list the topics of the pools: \(error.message)", nextStep: "Run doctor again.")
            ]
        }
        var findings: [Finding] = []
        for (topic, count) in counts.sorted(by: { $0.key < $1.key }) {
            let pool = AgentPool(topic: topic) ?? .default
            // This check is only advice, so it skips a group that this user cannot describe.
            guard let workers = try? await admin.describeGroup(pool.groupID, timeout: .seconds(10)).members.count,
                workers > count
            else { continue }
            let name = names.kafkaName(of: topic)
            findings.append(
                Finding(
                    .warning,
                    "The pool \(pool) has \(workers) workers, but \(name) has \(count) partitions, so a worker is idle.",
                    nextStep: PartitionGrowth.nextStep(topic: name, count: Int32(clamping: workers))
                        + ". If a grain consumes this topic, do not add partitions. Use another pool instead."))
        }
        return findings
    }

    /// Compares the topics and the registry with the cluster's manifest, and reports stopped partitions.
    private static func integrity(_ configuration: ResolvedConfiguration) async -> [Finding] {
        var findings: [Finding] = []
        do {
            try await IntegrityMonitor.with(configuration) { monitor in
                // The topics are reported even if the registry cannot be reached.
                defer { findings = Self.findings(monitor.status, configuration.clusterNames) }
                try await monitor.check()
            }
        } catch {
            findings.append(Finding(.error, "Cannot check the cluster's data: \(error)"))
        }
        guard findings.isEmpty else { return findings }
        return [Finding(.ok, "No topic or schema is damaged, and no partition has stopped.")]
    }

    private static func findings(_ status: IntegrityMonitor.Status, _ names: ClusterNames) -> [Finding] {
        var findings = status.damage.map { $0.error(names) }.map { Finding(.error, $0.message, nextStep: $0.nextStep) }
        let stopped = status.manifest?.stoppedPartitions ?? [:]
        findings += stopped.sorted { $0.key < $1.key }.map { Finding(.error, $0.value) }
        if let changelog = status.manifest?.topics[Topics.state], changelog.id == nil {
            findings.append(
                Finding(
                    .warning, "Topic IDs are not available, so a recreated topic is detected only by its offsets.",
                    nextStep: "Use Kafka 2.8 and librdkafka 2.3 or later, as `make release` does."))
        }
        return findings
    }

    /// Checks the Kafka user's permissions and Kafka's transaction support by performing the operations that a silo
    /// needs.
    private static func checkPermissions(
        kafka: KafkaConfiguration, admin: Admin, replicationFactor: Int16, logger: Logger
    ) async -> [Finding] {
        let topic = "orchestra.doctor"
        var step = "create a topic"
        do {
            let hour = ["retention.ms": "3600000"]
            if try await admin.partitionCounts(of: [topic], timeout: .seconds(10)).isEmpty {
                try await admin.create(
                    [
                        TopicSpecification(
                            name: topic, partitions: 1, replicationFactor: replicationFactor, configuration: hour)
                    ],
                    timeout: .seconds(20))
            }
            step = "begin a transaction"
            let producer = try TransactionalProducer(kafka, transactionalID: "orchestra.silo.doctor", logger: logger)
            try await producer.initialize(timeout: .seconds(20))
            step = "commit a record"
            try await producer.commit([ProducerRecord(topic: topic, partition: 0, key: nil, value: [1])])
            await producer.close()
            step = "read a record"
            let consumer = try PartitionConsumer(kafka, isolation: .readCommitted, logger: logger)
            let records = try await consumer.open([TopicPartition(topic: topic, partition: 0): .beginning])
            _ = try await records.next(maximumRecords: 1)
            await consumer.close()
            return [Finding(.ok, "The Kafka user can create topics, commit transactions and read records.")]
        } catch {
            return [
                Finding(
                    .error, "The Kafka user cannot \(step): \(error.message)",
                    nextStep:
                        "Grant the permission. docs/operations/security.md lists the permissions that each role needs.")
            ]
        }
    }
}

/// The result of one check.
struct Finding {
    enum Severity: String { case ok = "ok    ", warning = "warn  ", error = "error " }

    var severity: Severity
    var text: String

    init(_ severity: Severity, _ message: String, nextStep: String? = nil) {
        self.severity = severity
        text = "\(severity.rawValue)  \(message)" + (nextStep.map { "\n        → \($0)" } ?? "")
    }
}
