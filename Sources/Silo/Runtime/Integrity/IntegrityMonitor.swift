package import Logging
import OrchestraAvro
package import OrchestraAvroRegistry
import OrchestraCore
import OrchestraGrains
package import OrchestraKafka
import Synchronization

/// Checks Kafka and the schema registry against the ``ClusterManifest``.
///
/// Silos, gateways and `doctor` each have a monitor, so they all detect the same ``Damage`` independently. Only silos
/// and the `recover` command write the manifest. A check that cannot reach Kafka or the registry changes nothing. An
/// outage is not damage, and it does not clear damage that was found earlier.
package final class IntegrityMonitor: Sendable {
    /// The result of the latest checks.
    package struct Status: Sendable {
        /// The manifest, or `nil` until Kafka has been checked.
        package var manifest: ClusterManifest?
        var topicDamage: [Damage] = []
        var registryDamage: [Damage] = []
        /// The manifest's revision at the first check.
        var firstRevision: Int64?

        package var damage: [Damage] { topicDamage + registryDamage }
        /// Whether an operator has accepted a loss since the first check.
        var needsRestart: Bool { manifest?.revision != firstRevision }
    }

    private static let topicInterval = Duration.seconds(2)
    private static let registryInterval = Duration.seconds(5)
    /// End offsets are recorded at every fifth check.
    private static let checksPerCheckpoint = 5

    let store: ManifestStore
    let registry: SchemaRegistryClient
    let names: ClusterNames
    private let ownInputs: [String]?
    private let logger: Logger
    private let state = Mutex(Status())

    /// Creates a monitor.
    ///
    /// - Parameters:
    ///   - kafka: The connection settings for Kafka.
    ///   - registry: The schema registry to check.
    ///   - inputs: The topics that grains consume. By default they are read from the manifest.
    ///   - isWritable: Whether the monitor may change the manifest.
    ///   - logger: The logger that reports damage.
    /// - Throws: ``KafkaError`` with `badConfiguration` if the Kafka configuration is invalid.
    package init(
        _ kafka: KafkaConfiguration, registry: SchemaRegistryClient, inputs: [String]? = nil, isWritable: Bool = false,
        logger: Logger
    ) throws(KafkaError) {
        store = try ManifestStore(kafka, isWritable: isWritable, logger: logger)
        self.registry = registry
        names = kafka.names
        ownInputs = inputs
        self.logger = logger
    }

    package func close() async { await store.close() }

    package var status: Status { state.withLock { $0 } }

    /// The damage that was found, as one error.
    var damage: OrchestraError? { Damage.error(status.damage, names) }

    /// The reason that the cluster should not accept new work, or `nil` if it is intact and no partition has stopped.
    package var unavailableReason: String? {
        if let damage { return damage.wholeMessage }
        if status.needsRestart { return "This node is about to restart." }
        guard let manifest = status.manifest else { return "The broker has not responded to the topic check yet." }
        return manifest.stoppedPartitions.min { $0.key < $1.key }?.value
    }

    func inputs(of manifest: ClusterManifest) -> [String] { ownInputs ?? manifest.layout?.inputs ?? [] }

    // MARK: Checks

    /// Checks the topics and the registry once, and updates ``status``.
    ///
    /// - Throws: If Kafka or the registry cannot be reached.
    package func check() async throws {
        try await checkTopics()
        try await checkRegistry()
    }

    @discardableResult
    private func checkTopics() async throws -> (ClusterManifest, TopicSnapshot) {
        var inspection = try await inspectTopics()
        let isTopicNewlyMissing = inspection.damage.contains {
            if case .missing = $0 { !status.topicDamage.contains($0) } else { false }
        }
        if isTopicNewlyMissing {
            // A broker may not know yet about a topic that was just created, so a missing topic is confirmed first.
            try await Task.sleep(for: .milliseconds(500))
            inspection = try await inspectTopics()
        }
        let (manifest, snapshot, found) = inspection
        // The first result includes the registry, so that a gateway is never ready before both have been checked.
        if status.manifest == nil { await checkRegistryOrLog(against: manifest) }
        update {
            $0.manifest = manifest
            $0.topicDamage = found
        }
        return (manifest, snapshot)
    }

    private func inspectTopics() async throws -> (manifest: ClusterManifest, snapshot: TopicSnapshot, damage: [Damage])
    {
        var manifest = try await store.read()
        // If the manifest was deleted, the copy in memory is still valid.
        if manifest.layout == nil, let known = status.manifest, known.layout != nil { manifest = known }
        let snapshot = try await store.snapshot(for: manifest, inputs: inputs(of: manifest))
        return (manifest, snapshot, manifest.damage(in: snapshot, inputs: inputs(of: manifest)))
    }

    private func checkRegistry(against manifest: ClusterManifest? = nil) async throws {
        guard let manifest = manifest ?? status.manifest else { return }
        var lost: [Int32] = []
        for schema in manifest.schemas.values where try await !registry.contains(schema) { lost.append(schema.id) }
        update { $0.registryDamage = lost.isEmpty ? [] : [.registryReplaced(ids: lost.sorted())] }
    }

    /// Checks the registry. A failure is only logged, because a node with cached schemas can serve without it.
    private func checkRegistryOrLog(against manifest: ClusterManifest? = nil) async {
        do {
            try await checkRegistry(against: manifest)
        } catch {
            // Unlike an outage, rejected credentials disable this check until an operator acts.
            let isRejected = (error as? OrchestraError)?.code == .badConfiguration
            logger.log(
                level: isRejected ? .warning : .debug, "The schema registry could not be checked",
                metadata: ["error": "\(error)"])
        }
    }

    private func update(_ change: (inout Status) -> Void) {
        let (before, after) = state.withLock { status in
            let before = status.damage
            change(&status)
            status.firstRevision = status.firstRevision ?? status.manifest?.revision
            return (before, status.damage)
        }
        for damage in after where !before.contains(damage) {
            let error = damage.error(names)
            logger.critical("Refusing to serve: \(error.message)", metadata: ["next": "\(error.nextStep ?? "")"])
        }
        if after.isEmpty, !before.isEmpty { logger.notice("The topics and the schema registry are intact again") }
    }

    /// Repeats the checks until the task is cancelled.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` when an operator has accepted a loss. The node must then
    ///   restart, because its Kafka clients and its state in memory refer to the old topic.
    package func run() async throws { try await run { _, _ in } }

    /// Repeats the checks, and calls `afterCheck` after each successful check of the topics.
    private func run(afterCheck: (ClusterManifest, TopicSnapshot) async throws -> Void) async throws {
        try await withThrowingTaskGroup(of: Void.self) { group in
            defer { group.cancelAll() }
            group.addTask {
                // The registry has its own loop, so that a slow registry cannot delay the check of the topics.
                while (try? await Task.sleep(for: IntegrityMonitor.registryInterval)) != nil {
                    await self.checkRegistryOrLog()
                }
            }
            while !Task.isCancelled {
                do {
                    let (manifest, snapshot) = try await checkTopics()
                    if status.needsRestart { break }
                    try await afterCheck(manifest, snapshot)
                } catch {
                    // The Kafka clients already log outages.
                    let isForbidden = (error as? KafkaError)?.isForbidden ?? false
                    logger.log(
                        level: isForbidden ? .warning : .debug, "The topics could not be checked",
                        metadata: ["error": "\(error)"])
                }
                // Check more often while the cluster cannot serve, so that a repair is noticed quickly.
                try? await Task.sleep(
                    for: unavailableReason == nil ? IntegrityMonitor.topicInterval : .milliseconds(500))
            }
            guard Task.isCancelled else {
                throw OrchestraError(
                    .unavailable, "An operator has accepted the loss of records, so this node must restart.",
                    nextStep: "Start the node again.")
            }
        }
    }

    // MARK: Silos

    /// Checks everything before a silo creates topics or registers schemas, either of which would hide damage.
    ///
    /// - Returns: The recorded partition count, or `nil` for a new cluster.
    /// - Throws: ``OrchestraError`` with `badConfiguration` if there is damage.
    func requireIntact() async throws -> Int32? {
        let (manifest, snapshot) = try await checkTopics()
        guard !manifest.isRestoring else {
            throw OrchestraError(
                .badConfiguration, "The restore of a backup into this cluster has not completed.",
                nextStep: "Wait for it to complete. If it was interrupted, restore the backup into new, empty topics.")
        }
        try await recordTruncations(in: snapshot, manifest)
        if damage == nil { try await checkRegistry() }
        if let damage { throw damage }
        return manifest.layout?.partitionCount
    }

    private func recordTruncations(in snapshot: TopicSnapshot, _ manifest: ClusterManifest) async throws {
        var changed = manifest
        changed.recordTruncations(in: snapshot)
        // Do not rewrite a deleted manifest here, because an operator may have deleted all topics on purpose.
        if changed != manifest, await store.stored.layout != nil { try await store.write(changed) }
    }

    /// Records the topics and schemas that a silo is about to use.
    func recordStart(partitionCount: Int32) async throws {
        var (manifest, snapshot) = try await checkTopics()
        if let damage { throw damage }
        let inputs = inputs(of: manifest)
        if let absent = ([Topics.state] + inputs).first(where: { snapshot.topics[$0] == nil }) {
            throw OrchestraError(.unavailable, "The broker does not list the new topic \(absent) yet.")
        }
        if snapshot.topics[Topics.state]?.id == nil {
            logger.warning(
                "Topic ids are not available, so a recreated topic is detected only by its offsets",
                metadata: ["next": "Use Kafka 2.8 and librdkafka 2.3 or later, as `make release` does."])
        }
        manifest.layout = ClusterManifest.Layout(partitionCount: partitionCount, inputs: inputs)
        manifest.record(snapshot, inputs: inputs)
        manifest.schemas.merge(registry.registered.map { ($0.id, $0) }) { recorded, _ in recorded }
        try await store.write(manifest)
        update { $0.manifest = manifest }
    }

    /// Repeats the checks for a silo until the task is cancelled. Suspends its partitions while there is damage, and
    /// keeps the manifest up to date.
    ///
    /// - Throws: The error of ``run()``.
    func run(guarding partitions: SiloPartitions, replicationFactor: Int16) async throws {
        var checks = 0
        try await run { manifest, snapshot in
            var manifest = manifest
            if let damage {
                await partitions.suspend(damage)
                return try await recordTruncations(in: snapshot, manifest)
            }
            await partitions.resume()
            if snapshot.topics[Topics.manifest] == nil {
                try await store.admin.create(
                    [Topics.manifestSpecification(replicationFactor: replicationFactor)], timeout: ManifestStore.timeout
                )
            }
            checks += 1
            if checks % IntegrityMonitor.checksPerCheckpoint == 0 {
                manifest.record(snapshot, inputs: inputs(of: manifest))
            }
            for report in await partitions.reports {
                if report.state == "\(PartitionLifecycle.State.serving)" {
                    manifest.stoppedPartitions[report.partition] = nil
                } else if report.isAssigned, let failure = report.failure {
                    manifest.stoppedPartitions[report.partition] = failure
                }
            }
            try await store.write(manifest)
        }
    }

    /// Records the final end offsets of a silo that has stopped. Does nothing if there is damage or Kafka is
    /// unavailable.
    func recordStop() async {
        guard damage == nil, case (var manifest, let snapshot, [])? = try? await inspectTopics(),
            snapshot.topics[Topics.manifest] != nil
        else { return }
        manifest.record(snapshot, inputs: inputs(of: manifest))
        do {
            try await store.write(manifest)
        } catch {
            logger.info("Could not record the final offsets in the manifest", metadata: ["error": "\(error)"])
        }
    }

    /// Checks one partition before it is served, because the periodic check may be seconds old.
    ///
    /// - Returns: The manifest that the partition was checked against.
    /// - Throws: ``KafkaError`` with `retriable` if there is damage. The periodic check then suspends the
    ///   partitions.
    func verify(partition: Int32, using log: KafkaSiloLog) async throws(KafkaError) -> ClusterManifest {
        guard let manifest = status.manifest, !status.needsRestart else {
            throw KafkaError(kind: .retriable, name: "_STATE", message: "The silo is about to restart.")
        }
        let changelog = TopicPartition(topic: Topics.state, partition: partition)
        var snapshot = TopicSnapshot()
        snapshot.topics = try await log.describe([Topics.state] + inputs(of: manifest))
        if snapshot.topics[Topics.state] != nil {
            let range = try await log.watermarks(of: changelog)
            snapshot.starts = [changelog: range.low]
            snapshot.ends = [changelog: range.high]
        }
        guard let error = Damage.error(manifest.damage(in: snapshot, inputs: inputs(of: manifest)), names) else {
            return manifest
        }
        throw KafkaError(kind: .retriable, name: "_STATE", message: error.message, nextStep: error.nextStep)
    }
}
