import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraSilo

/// Loads a backup into an empty cluster, which may have another broker, registry or partition count.
///
/// Each record goes to the partition of its key, and gets the id that its schema has in the new registry. All
/// partitions start with the highest commit sequence and the latest time of the old ones, so versions and clocks never
/// go back. A record in the manifest keeps silos from starting until the restore is complete.
package final class Restore {
    /// The settings with which the topics are created.
    package struct Layout: Sendable {
        let partitionCount: Int32
        let replicationFactor: Int16
        let purgeTime: Duration

        package init(partitionCount: Int32, replicationFactor: Int16, purgeTime: Duration) {
            self.partitionCount = partitionCount
            self.replicationFactor = replicationFactor
            self.purgeTime = purgeTime
        }
    }

    private struct ReplySlot: Hashable {
        var partition: Int32
        var key: ChangelogKey
    }

    private let storage: ClusterStorage
    private let partitioner: Partitioner
    private let producer: Producer
    /// The new id of each schema, by its old id.
    private var schemaIDs: [Int32: Int32] = [:]
    private var restoredTopics: Set<String> = []
    private var progressRecords: [Int32: Bytes] = [:]
    /// A page has the replies of many grains, so the latest pages are divided among the partitions at the end.
    private var replyPages: [ReplySlot: Bytes] = [:]

    /// Checks that a backup is intact and that this version can restore it. It writes nothing.
    package static func verify(_ path: String) throws -> BackupSummary {
        let summary = try BackupReader.verify(path: path)
        guard CompatibilityVersion.isCompatible(with: summary.version) else {
            throw OrchestraError(
                .badConfiguration,
                "The backup has data format \(summary.version), but this version of Orchestra has format \(CompatibilityVersion.current).",
                nextStep: summary.version < CompatibilityVersion.firstRelease
                    ? "A development version has written it, so only that version can restore it."
                    : "Restore it with the version that wrote it, and then upgrade.")
        }
        return summary
    }

    /// Restores a backup.
    ///
    /// - Parameters:
    ///   - summary: The result of ``verify(_:)``.
    ///   - progress: Receives the number of bytes that have been restored, and the size of the file.
    package static func load(
        _ path: String, _ summary: BackupSummary, into storage: ClusterStorage, layout: Layout,
        progress: (_ bytes: Int, _ total: Int) -> Void
    ) async throws {
        let restore = try Restore(storage, layout)
        do {
            try await restore.run(
                reader: BackupReader(path: path), summary: summary, layout: layout, progress: progress)
        } catch {
            await restore.producer.close(timeout: .zero)
            throw error
        }
        await restore.producer.close(timeout: ClusterStorage.timeout)
    }

    private init(_ storage: ClusterStorage, _ layout: Layout) throws {
        self.storage = storage
        partitioner = try Partitioner(partitionCount: layout.partitionCount)
        producer = try Producer(storage.kafka, logger: storage.logger)
    }

    private func run(reader: BackupReader, summary: BackupSummary, layout: Layout, progress: (Int, Int) -> Void)
        async throws
    {
        let topics = Topics.specifications(
            partitionCount: layout.partitionCount, replicationFactor: layout.replicationFactor,
            streams: Set(summary.topics),
            purgeTime: layout.purgeTime)
        restoredTopics = Set(topics.map(\.name))
        try await Admin.with(storage.kafka, logger: storage.logger) { admin in
            try await requireEmpty(topics.map(\.name), admin)
            try await register(summary.schemas)
            try await admin.create(topics, timeout: ClusterStorage.timeout)
            try Topics.check(
                await admin.partitionCounts(of: topics.map(\.name), timeout: ClusterStorage.timeout),
                topics: topics.map(\.name),
                partitionCount: layout.partitionCount, names: storage.kafka.names)
        }
        try await send([manifestRecord(ClusterManifest.restoreKey, Bytes("true".utf8))])
        while let entries = try reader.nextBlock() {
            var records: [ProducerRecord] = []
            for entry in entries {
                switch entry {
                case .record(let record): if let moved = try await moved(record) { records.append(moved) }
                case .blob(let key, let contents): try await storage.blobs.write(Array(contents), to: key)
                case .summary: break
                }
            }
            try await send(records)
            progress(reader.position, reader.size)
        }
        try await send(partitionRecords())
        // The manifest must list the schemas of older builds, which no silo will register again.
        var manifest = ClusterManifest()
        for schema in storage.codec.registry.registered { manifest.schemas[schema.id] = schema }
        try await send(manifest.changes(from: ClusterManifest()).map(manifestRecord))
        try await send([manifestRecord(ClusterManifest.restoreKey, nil)])
    }

    private func requireEmpty(_ topics: [String], _ admin: Admin) async throws {
        let partitions = try await admin.partitionCounts(of: topics, timeout: ClusterStorage.timeout)
            .flatMap { topic, count in (0..<count).map { TopicPartition(topic: topic, partition: $0) } }
        let ends = try await admin.offsets(at: .end, of: partitions, timeout: ClusterStorage.timeout)
        guard let used = partitions.sorted().first(where: { ends[$0] != 0 }) else { return }
        throw OrchestraError(
            .conflict,
            "The topic \(storage.kafka.names.kafkaName(of: used.topic)) already has records, so nothing was restored.",
            nextStep:
                "A node or an earlier restore has written them. Use a new --data-dir for a local cluster. On Kafka, delete that topic, "
                + "or use another kafka.prefix if the topic has a prefix.")
    }

    private func register(_ schemas: [RegisteredSchema]) async throws {
        for schema in schemas {
            schemaIDs[schema.id] = try await storage.codec.registry.register(
                subject: storage.kafka.names.registryName(ofSubject: schema.subject),
                schema: AvroSchema(parsing: schema.text))
        }
        try await Silo.registerChangelogSchemas(storage.codec)
    }

    /// Returns a record as the new cluster needs it, or `nil` if it is written at the end.
    private func moved(_ original: ProducerRecord) async throws -> ProducerRecord? {
        var record = original
        record.value = record.value.map(withNewSchemaID)
        guard record.topic == Topics.state else {
            record.partition = partitioner.partition(forKey: record.key ?? [])
            if record.topic == Topics.deadLetters, let value = record.value {
                record.value = try await movedLetter(value, to: record.partition)
            }
            return record
        }
        switch ChangelogKey(record.key ?? []) {
        case .claim: return nil
        case .progress:
            progressRecords[record.partition] = record.value
            return nil
        case .replies(let place, let ids):
            replyPages[ReplySlot(partition: record.partition, key: .replies(place: place, ids))] = record.value
            return nil
        case .elements(let list, _): record.partition = partitioner.partition(of: list.grain)
        case .grain(let grain):
            record.partition = partitioner.partition(of: grain)
            guard let value = record.value else { break }
            var state = try await storage.codec.decode(GrainStateRecord.self, from: value)
            guard let old = state.schemaId, let new = schemaIDs[old], new != old else { break }
            state.schemaId = new
            record.value = try storage.codec.encode(state)
        case .unknown:
            throw OrchestraError(
                .unimplemented, "The backup has a kind of record that this version of Orchestra does not know.",
                nextStep: "Restore it into new topics with the version that wrote it.")
        }
        return record
    }

    private func withNewSchemaID(_ value: Bytes) -> Bytes {
        guard let id = value.schemaID.flatMap({ schemaIDs[$0] }) else { return value }
        return Bytes([0] + withUnsafeBytes(of: id.bigEndian) { Array($0) } + value.dropFirst(5))
    }

    /// Makes a replay use the dead letter's own copy of the record, because the new topic has another at that offset.
    private func movedLetter(_ value: Bytes, to partition: Int32) async throws -> Bytes {
        var letter: DeadLetter
        do { letter = try await storage.codec.decode(DeadLetter.self, from: value) } catch {
            guard !error.isRetriable else { throw error.orchestraError }
            return value
        }
        guard restoredTopics.contains(letter.topic) else { return value }
        letter.partition = partition
        letter.offset = -1
        letter.payload = letter.payload.map(withNewSchemaID)
        try await storage.codec.register(DeadLetter.self, subject: "\(Topics.deadLetters)-value")
        return try storage.codec.encode(letter)
    }

    /// Returns the progress record and the recorded replies of each new partition.
    private func partitionRecords() async throws -> [ProducerRecord] {
        var progress = PartitionProgress(sequence: 0, nextOffsets: [:], lastTime: Timestamp(millisecondsSinceEpoch: 0))
        for value in progressRecords.values {
            let old = try await storage.codec.decode(PartitionProgress.self, from: value)
            progress.sequence = max(progress.sequence, old.sequence)
            progress.lastTime = max(progress.lastTime, old.lastTime)
            progress.forgottenCallsEnd = max(progress.forgottenCallsEnd, old.forgottenCallsEnd)
        }
        var records: [ProducerRecord] = []
        var pageCounts: [Int32: [ChangelogKey.RequestIDs: Int64]] = [:]
        for (slot, value) in replyPages {
            guard case .replies(_, let ids) = slot.key else { continue }
            var page = try await storage.codec.decode(RecordedReplies.self, from: value)
            let groups = try Dictionary(grouping: page.grains) {
                partitioner.partition(of: try GrainID(parsing: $0.grain))
            }
            for (partition, grains) in groups {
                page.grains = grains
                let place = pageCounts[partition]?[ids] ?? 0
                pageCounts[partition, default: [:]][ids] = place + 1
                records.append(
                    changelogRecord(
                        key: .replies(place: place, ids), value: try storage.codec.encode(page), partition: partition))
            }
        }
        let value = try storage.codec.encode(progress)
        return records
            + (0..<partitioner.partitionCount).map { changelogRecord(key: .progress, value: value, partition: $0) }
    }

    private func changelogRecord(key: ChangelogKey, value: Bytes, partition: Int32) -> ProducerRecord {
        ProducerRecord(topic: Topics.state, partition: partition, key: key.bytes, value: value)
    }

    private func manifestRecord(_ key: String, _ value: Bytes?) -> ProducerRecord {
        ProducerRecord(topic: Topics.manifest, partition: 0, key: Bytes(key.utf8), value: value)
    }

    private func send(_ records: [ProducerRecord]) async throws {
        for start in stride(from: 0, to: records.count, by: 2_000) {
            for result in await producer.send(Array(records.dropFirst(start).prefix(2_000))) { _ = try result.get() }
        }
    }
}
