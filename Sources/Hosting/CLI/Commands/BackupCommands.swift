import ArgumentParser
import Foundation
import Logging
import OrchestraAssembly
import OrchestraAvroRegistry
import OrchestraBackup
import OrchestraCore
import OrchestraGrains
import OrchestraHTTPClient
import OrchestraKafka
import OrchestraNode
import OrchestraSilo
import ServiceLifecycle

/// `orchestra backup`: writes a consistent snapshot of a cluster to a file.
struct BackupCommand: ApplicationCommand {
    static let configuration = CommandConfiguration(
        commandName: "backup", abstract: "Write a consistent snapshot of a cluster to a file.",
        discussion: """
            The cluster can keep running. Its silos delay commits for a moment. Run the command with the same settings
            for Kafka, the registry and blobs as the silos. The file is not encrypted.

              \(commandName) backup monday.backup
              \(commandName) backup monday.backup --kafka kafka:9092 --registry http://registry:8081 --silo silo-0:7600
            """)

    @Argument(help: ArgumentHelp("The file to create.", valueName: "file"))
    var path: String

    @OptionGroup var cluster: SiloOptions
    @OptionGroup(title: "Connections") var connections: ConnectionOptions

    func run(_ application: AssembledApplication) async throws {
        let configuration = try cluster.options.load(connections.flags)
        let directory = DataDirectory(path: configuration[ConfigurationKeys.dataDirectory])
        let isRunning = cluster.silo != nil || ClusterState.ifRunning(on: directory) != nil
        let silos = isRunning ? try await cluster.connect() : nil
        guard
            isRunning || configuration.optional(ConfigurationKeys.kafkaBootstrapServers) != nil
                || FileManager.default.fileExists(atPath: directory.brokerDirectory)
        else {
            throw OrchestraError(
                .notFound, "There is no cluster in \(directory.path).", nextStep: "Pass --data-dir or --kafka.")
        }
        let summary = try await ClusterStorage.with(configuration, of: application) { storage, kafka, registry in
            try await Backup.write(
                to: path, from: storage, manifest: { try await IntegrityMonitor.intactManifest(kafka, registry) },
                silos: silos
            ) { if isatty(STDERR_FILENO) == 1 { Console.replaceLine(with: "\($0 >> 20) MiB written") } }
        }
        ProgressBar().clear()
        Console.print("Wrote \(path) with \(summary.contents).")
    }
}

/// `orchestra restore`: loads a backup into an empty cluster.
struct RestoreCommand: ApplicationCommand {
    static let configuration = CommandConfiguration(
        commandName: "restore", abstract: "Load a backup into an empty cluster.",
        discussion: """
            The new cluster may have another broker, registry or partition count. Start its nodes after the restore.
            Work that ran after the backup runs again, so stop the old cluster first.

              \(commandName) restore monday.backup --data-dir restored
              \(commandName) restore monday.backup --kafka kafka:9092 --registry http://registry:8081 --set silo.partitions=64
            """)

    @Argument(help: ArgumentHelp("A file that `backup` has written.", valueName: "file"))
    var path: String

    @Flag(help: "Only check that the file is intact.")
    var check = false

    @OptionGroup(title: "Configuration") var options: ConfigurationOptions
    @OptionGroup(title: "Connections") var connections: ConnectionOptions

    func run(_ application: AssembledApplication) async throws {
        let configuration = try options.load(connections.flags)
        let summary = try Restore.verify(path)
        guard !check else { return Console.print("\(path) is intact. It has \(summary.contents).") }
        let partitionCount = configuration[ConfigurationKeys.siloPartitions]
        let layout = Restore.Layout(
            partitionCount: Int32(partitionCount),
            replicationFactor: Int16(configuration[ConfigurationKeys.topicReplication]),
            purgeTime: configuration.optional(ConfigurationKeys.purgeTime) ?? Topics.defaultPurgeTime)
        var bar = ProgressBar()
        defer { bar.clear() }
        let blobStore = try await ClusterStorage.with(configuration, of: application) { storage, _, _ in
            try await Restore.load(path, summary, into: storage, layout: layout) {
                bar.show($0 >> 10, of: $1 >> 10, "KiB")
            }
            return "\(storage.blobs)"
        }
        bar.clear()
        Console.print("Restored \(summary.contents). Start the nodes with silo.partitions=\(partitionCount).")
        if summary.blobCount > 0 { Console.print("The blobs are in \(blobStore). The nodes must use the same store.") }
    }
}

extension BackupSummary {
    fileprivate var contents: String {
        "\(recordCount) records and \(blobCount) blobs from \(partitionCount) partitions, as of \(Date(takenAt).formatted(.iso8601))"
    }
}

extension ClusterStorage {
    fileprivate static let quiet = Logger(label: "backup") { _ in SwiftLogNoOpLogHandler() }

    /// Runs `body` with the configured storage. The local broker or registry runs in this process if it is needed and
    /// `up` is not running.
    fileprivate static func with<Value>(
        _ configuration: ResolvedConfiguration, of application: AssembledApplication,
        _ body: (ClusterStorage, KafkaConfiguration, SchemaRegistryClient) async throws -> Value
    ) async throws -> Value {
        let context = NodeContext(role: "backup", configuration: configuration, logger: quiet)
        let running = ClusterState.ifRunning(on: context.directory)
        var servers = configuration.optional(ConfigurationKeys.kafkaBootstrapServers) ?? running?.kafka
        var url = configuration.optional(ConfigurationKeys.registryURL) ?? running?.registry
        return try await withThrowingTaskGroup(of: Void.self) { group in
            let broker =
                servers != nil && url != nil
                ? nil
                : try application.temporaryBroker(
                    in: context.directory, runsKafka: servers == nil, runsRegistry: url == nil)
            let services = ServiceGroup(services: broker.map { [$0] } ?? [], logger: quiet)
            if let broker {
                group.addTask { try await services.run() }
                let addresses = try await broker.ready()
                servers = servers ?? addresses["kafka"]
                url = url ?? addresses["registry"]
            }
            var kafka = context.kafka
            kafka.bootstrapServers = servers ?? kafka.bootstrapServers
            let http = HTTPClient()
            let registry = SchemaRegistryClient(configuration, http: http, url: url)
            let storage = ClusterStorage(
                kafka: kafka, registry: registry, blobs: configuration.makeBlobStore(), logger: quiet)
            let result: Result<Value, any Error>
            do { result = .success(try await body(storage, kafka, registry)) } catch { result = .failure(error) }
            await http.close()
            await services.triggerGracefulShutdown()
            try await group.waitForAll()
            return try result.get()
        }
    }
}

extension IntegrityMonitor {
    /// Returns the cluster's manifest, or throws the damage that its topics or schemas have.
    fileprivate static func intactManifest(_ kafka: KafkaConfiguration, _ registry: SchemaRegistryClient) async throws
        -> ClusterManifest
    {
        let monitor = try IntegrityMonitor(
            kafka, registry: registry, isWritable: false,
            logger: ClusterStorage.quiet)
        do { try await monitor.check() } catch {
            await monitor.close()
            throw error
        }
        await monitor.close()
        if let damage = monitor.status.damage.first { throw damage.error(kafka.names) }
        return monitor.status.manifest ?? ClusterManifest()
    }
}
