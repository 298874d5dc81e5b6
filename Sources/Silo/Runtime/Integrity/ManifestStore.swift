import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// Reads and writes the ``ClusterManifest``, and takes snapshots of the topics that it describes.
///
/// One task at a time may use a store.
actor ManifestStore {
    /// The timeout of each request. It is short because a node that shuts down waits for the request in progress.
    static let timeout = Duration.seconds(3)
    private static let partition = TopicPartition(topic: Topics.manifest, partition: 0)

    let admin: Admin
    private let consumer: PartitionConsumer
    /// The producer, or `nil` in a read-only store.
    private let producer: Producer?
    private let logger: Logger
    private var reading: (stream: RecordStream, topicID: String?, next: Int64)?
    /// The contents of the topic, as far as it has been read.
    private(set) var stored = ClusterManifest()

    init(_ kafka: KafkaConfiguration, isWritable: Bool, logger: Logger) throws(KafkaError) {
        var kafka = kafka
        kafka.clientID += ".manifest"
        kafka.properties["message.timeout.ms"] = "\(ManifestStore.timeout.wholeMilliseconds)"
        kafka.properties["statistics.interval.ms"] = "0"
        admin = try Admin(kafka, logger: logger)
        consumer = try PartitionConsumer(kafka, isolation: .readUncommitted, wait: .seconds(1), logger: logger)
        producer = isWritable ? try Producer(kafka, logger: logger) : nil
        self.logger = logger
    }

    func close() async {
        await reading.take()?.stream.close()
        await producer?.close(timeout: .zero)
        await consumer.close()
        await admin.close()
    }

    // MARK: The manifest

    /// Reads the manifest up to its current end. The manifest is empty if its topic does not exist.
    func read() async throws -> ClusterManifest {
        guard let topic = try await admin.describe([Topics.manifest], timeout: Self.timeout)[Topics.manifest] else {
            await reset()
            return stored
        }
        let end = try await admin.watermarks(of: Self.partition, timeout: Self.timeout).high
        if let reading, reading.topicID != topic.id || reading.next > end { await reset() }
        do {
            while reading?.next ?? 0 < end {
                if reading == nil { reading = (try await consumer.open([Self.partition: .beginning]), topic.id, 0) }
                for event in try await nextEvents() { apply(event) }
            }
        } catch {
            await reset()
            throw error
        }
        return stored
    }

    private func reset() async {
        await reading.take()?.stream.close()
        stored = ClusterManifest()
    }

    private func nextEvents() async throws -> [RecordStreamEvent] {
        guard let stream = reading?.stream else { return [] }
        // The consumer itself would wait forever.
        let events = try await withTimeout(.seconds(10)) { try await stream.next(maximumRecords: 1_024) }
        if let events { return events }
        try Task.checkCancellation()
        throw KafkaError(kind: .timedOut, name: "_TIMED_OUT", message: "Reading \(Topics.manifest) timed out.")
    }

    private func apply(_ event: RecordStreamEvent) {
        switch event {
        case .endOfPartition(_, let next): reading?.next = next
        case .record(let record):
            reading?.next = record.offset + 1
            do {
                try stored.apply(key: String(decoding: record.key ?? [], as: UTF8.self), value: record.value)
            } catch {
                logger.warning(
                    "Skipping a manifest record that cannot be decoded",
                    metadata: ["offset": "\(record.offset)", "error": "\(error)"])
            }
        }
    }

    /// Writes the entries in which `manifest` differs from the result of the last ``read()``.
    func write(_ manifest: ClusterManifest) async throws {
        let records = try manifest.changes(from: stored).map { key, value in
            ProducerRecord(topic: Topics.manifest, partition: 0, key: Bytes(key.utf8), value: value)
        }
        for result in await producer?.send(records) ?? [] { _ = try result.get() }
    }

    // MARK: Topics

    /// Describes the changelog and the input topics.
    ///
    /// Offsets are left out while a partition has no leader. Policies are left out if this user may not read them.
    func snapshot(for manifest: ClusterManifest, inputs: [String]) async throws(KafkaError) -> TopicSnapshot {
        var snapshot = TopicSnapshot()
        let names = [Topics.state, Topics.manifest, Topics.agentTasks] + inputs
        let topics = try await admin.describe(names, timeout: Self.timeout)
        snapshot.topics = topics
        for topic in [Topics.state, Topics.manifest] where topics[topic] != nil {
            do throws(KafkaError) {
                let settings = try await admin.configuration(of: topic, ["cleanup.policy"], timeout: Self.timeout)
                snapshot.policies[topic] = settings["cleanup.policy"]
            } catch {
                guard error.kind == .fatal || error.kind == .unknownTopic else { throw error }
            }
        }
        func offsets(at boundary: Admin.Boundary, of names: [String]) async -> [TopicPartition: Int64] {
            let partitions = names.flatMap { name in
                let count = min(topics[name]?.partitionCount ?? 0, manifest.layout?.partitionCount ?? .max)
                return (0..<max(count, 0)).map { TopicPartition(topic: name, partition: $0) }
            }
            return (try? await admin.offsets(at: boundary, of: partitions, timeout: Self.timeout)) ?? [:]
        }
        // Tasks are read before the changelog, because another silo may start to serve in between.
        let tasks = manifest.topics[Topics.state] == nil ? await offsets(at: .end, of: [Topics.agentTasks]) : [:]
        snapshot.ends = await offsets(at: .end, of: [Topics.state] + inputs)
        snapshot.starts = await offsets(at: .start, of: [Topics.state])
        let changelog = snapshot.ends.filter { $0.key.topic == Topics.state }.values
        let hasNoState = topics[Topics.state] == nil || !changelog.isEmpty && changelog.allSatisfy { $0 == 0 }
        snapshot.hasTasksWithoutState = hasNoState && tasks.values.contains { $0 > 0 }
        return snapshot
    }
}
