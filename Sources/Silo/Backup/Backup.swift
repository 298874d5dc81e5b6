import OrchestraAvro
import OrchestraAvroRegistry
package import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraRecords
package import OrchestraSilo
import OrchestraWorkflows

/// Writes a consistent snapshot of a cluster to a file.
///
/// The snapshot is a *cut*: an offset in each partition, such that every transaction lies entirely before or entirely
/// after it. The file has the latest record of each changelog key at the cut, and the inputs and tasks before it that
/// were not processed yet.
///
/// # Finding a cut
///
/// Every transaction with outputs also writes to the changelog. These observations, in this order, prove a cut:
///
/// 1. Read the changelog's end offsets, and wait until no transaction before them is open.
/// 2. Do the same for the other topics.
/// 3. Read the changelog's end offsets again, and find them unchanged.
///
/// A transaction with a changelog record before the cut was decided in step 1, so step 2 includes its outputs. A
/// transaction with an output before the cut was decided in step 2, so step 3 would have seen its changelog records.
/// Silos pause their batches for these steps. The pause only makes success likely, and the proof does not rely on it.
///
/// # Compaction
///
/// Compaction can remove a record before the cut because of a record after it. The backup therefore copies most of the
/// changelog first, and copies the remainder within `min.compaction.lag.ms` of the cut. It cuts again if it is too
/// slow.
///
/// The records first go to a temporary file. Only the ``LiveRecords`` are then copied from there to the backup.
package final class Backup {
    private typealias Offsets = [TopicPartition: Int64]

    private static let attempts = 30
    private static let pause = Duration.seconds(2)

    private let storage: ClusterStorage
    private let silos: (any GrainCallHandler)?
    private let writer: BackupWriter
    /// The temporary file with all records up to the cut.
    private let spool: BackupWriter
    private var liveRecords = LiveRecords()
    private let progress: (_ bytes: Int) -> Void
    private let admin: Admin
    /// A client whose end offsets stop at the first open transaction.
    private let stableAdmin: Admin
    private let consumer: PartitionConsumer

    private var summary = BackupSummary(takenAt: .now, partitionCount: 0)
    /// The offsets up to which the changelog has been copied.
    private var copied: Offsets = [:]
    private var progressRecords: [Int32: Bytes] = [:]
    /// The progress of each partition at the cut, once the changelog has been copied.
    private var progressAtCut: [Int32: PartitionProgress] = [:]
    private var blobRecords: [GrainID: Bytes] = [:]
    /// The ids of the blobs that unprocessed records mention.
    private var pendingBlobs: Set<String> = []
    /// A topic on which each schema id occurs.
    private var schemaTopics: [Int32: String] = [:]

    /// Writes a backup.
    ///
    /// - Parameters:
    ///   - manifest: The cluster's manifest, which must have been checked for damage.
    ///   - silos: A connection to a silo, or `nil` if the silos are stopped.
    ///   - progress: Receives the size so far of the temporary file, and then of the backup.
    package static func write(
        to path: String, from storage: ClusterStorage, manifest: () async throws -> ClusterManifest,
        silos: (any GrainCallHandler)?, progress: @escaping (_ bytes: Int) -> Void
    ) async throws -> BackupSummary {
        let backup = try Backup(path: path, storage: storage, silos: silos, progress: progress)
        let result: Result<BackupSummary, any Error>
        do { result = .success(try await backup.run(manifest)) } catch { result = .failure(error) }
        await backup.consumer.close()
        await backup.admin.close()
        await backup.stableAdmin.close()
        return try result.get()
    }

    private init(
        path: String, storage: ClusterStorage, silos: (any GrainCallHandler)?, progress: @escaping (Int) -> Void
    ) throws {
        self.storage = storage
        self.silos = silos
        self.progress = progress
        writer = try BackupWriter(path: path)
        spool = try BackupWriter(path: path)
        admin = try Admin(storage.kafka, logger: storage.logger)
        stableAdmin = try Admin(storage.kafka, isolation: .readCommitted, logger: storage.logger)
        consumer = try PartitionConsumer(storage.kafka, isolation: .readCommitted, logger: storage.logger)
    }

    private func run(_ manifest: () async throws -> ClusterManifest) async throws -> BackupSummary {
        let found = try await manifest()
        guard !found.isRestoring else {
            throw OrchestraError(.conflict, "The restore of a backup into this cluster has not completed.")
        }
        guard let layout = found.layout else {
            throw OrchestraError(
                .notFound, "No cluster has stored data at \(storage.kafka.bootstrapServers).",
                nextStep: "Check kafka.bootstrap.servers, cluster.name and kafka.prefix.")
        }
        summary.version = try await ClusterMark.check(storage.kafka, logger: storage.logger)
        let counts = try await admin.allPartitionCounts(timeout: ClusterStorage.timeout)
        let taskTopics = counts.keys.filter(AgentPool.isTaskTopic)
        if let topic = taskTopics.first(where: layout.inputs.contains) {
            throw OrchestraError(
                .unimplemented, "A cluster in which a grain consumes the task topic \(topic) cannot be backed up.")
        }
        summary.partitionCount = layout.partitionCount
        summary.topics = (layout.inputs + taskTopics + [Topics.deadLetters]).sorted()
        let (cut, completed) = try await copyChangelog(partitionCount: layout.partitionCount, taskTopics: taskTopics)
        var starts = try await offsets(at: .start, of: Array(cut.keys), admin: admin).merging(
            completed, uniquingKeysWith: max)
        for (partition, value) in progressRecords {
            let progress = try await storage.codec.decode(PartitionProgress.self, from: value)
            progressAtCut[partition] = progress
            for (topic, next) in progress.earliestOffsets {
                let place = TopicPartition(topic: topic, partition: partition)
                starts[place] = starts[place].map { max($0, next) }
            }
        }
        try await copy(from: starts, to: cut)
        try await copyLiveRecords()
        try await copyBlobs()
        try await describeSchemas(manifest().schemas)
        try writer.finish(with: summary)
        progress(writer.size)
        return summary
    }

    // MARK: The cut

    /// Copies the changelog up to a cut.
    ///
    /// - Returns: The cut in the other topics, and the offsets before which all tasks have their results in the cut.
    private func copyChangelog(partitionCount: Int32, taskTopics: [String]) async throws -> (
        cut: Offsets, completed: Offsets
    ) {
        let changelog = (0..<partitionCount).map { TopicPartition(topic: Topics.state, partition: $0) }
        let settings = try await admin.configuration(
            of: Topics.state, [Topics.minimumCompactionLagName, Topics.tombstoneRetentionName],
            timeout: ClusterStorage.timeout)
        let lag = Duration.milliseconds(
            min(settings[Topics.minimumCompactionLagName].flatMap { Int64($0) } ?? 0, 3_600_000))
        let start = ContinuousClock.now
        let tombstoneRetention = try Topics.tombstoneRetention(in: settings)
        var lastError: (any Error)?
        for _ in 0..<Backup.attempts {
            try await copyChangelog(to: offsets(at: .end, of: changelog, admin: stableAdmin))
            // A worker commits an offset after Kafka has its task's result, so this must precede the cut.
            let completed = try await committedOffsets(of: taskTopics)
            let counts = try await admin.partitionCounts(of: summary.topics, timeout: ClusterStorage.timeout)
            let others = counts.flatMap { topic, count in
                (0..<count).map { TopicPartition(topic: topic, partition: $0) }
            }
            let cutAt = ContinuousClock.now
            await pauseSilos(for: Backup.pause)
            var cut: (changelog: Offsets, others: Offsets)?
            do {
                cut = try await findCut(changelog, others, until: cutAt + Backup.pause)
                lastError = nil
            } catch {
                // The silos must be resumed, and the next attempt may succeed.
                lastError = error
            }
            summary.takenAt = .now
            await pauseSilos(for: .zero)
            guard let cut else { continue }
            try await copyChangelog(to: cut.changelog)
            guard ContinuousClock.now - start < tombstoneRetention * 9 / 10 else {
                throw OrchestraError(
                    .deadlineExceeded,
                    "Copying the changelog took so long that deletions may have been compacted away.",
                    nextStep: "Raise \(Topics.tombstoneRetentionName) of the topic \(Topics.state).")
            }
            let isUnchanged = try await offsets(at: .end, of: changelog, admin: admin) == cut.changelog
            if isUnchanged || ContinuousClock.now - cutAt < lag / 2 { return (cut.others, completed) }
        }
        if let lastError { throw lastError }
        throw OrchestraError(
            .unavailable,
            "The cluster kept changing, so no consistent snapshot was found in \(Backup.attempts) attempts.",
            nextStep:
                "Pass a running silo with --silo, and check that the silos reach each other. The topic \(Topics.state) "
                + "needs a \(Topics.minimumCompactionLagName) of at least 10000.")
    }

    private func findCut(
        _ changelog: [TopicPartition], _ others: [TopicPartition], until deadline: ContinuousClock.Instant
    ) async throws -> (changelog: Offsets, others: Offsets)? {
        while ContinuousClock.now < deadline {
            guard let ends = try await decidedEnds(of: changelog, until: deadline),
                let otherEnds = try await decidedEnds(of: others, until: deadline)
            else { return nil }
            if try await offsets(at: .end, of: changelog, admin: admin) == ends { return (ends, otherEnds) }
        }
        return nil
    }

    /// Returns the current end offsets when no transaction before them is open any more, or `nil` after the deadline.
    private func decidedEnds(of partitions: [TopicPartition], until deadline: ContinuousClock.Instant) async throws
        -> Offsets?
    {
        let ends = try await offsets(at: .end, of: partitions, admin: admin)
        while ContinuousClock.now < deadline {
            if try await offsets(at: .end, of: partitions, admin: stableAdmin).allSatisfy({ $1 >= ends[$0] ?? 0 }) {
                return ends
            }
            // An offset request does not wait for open transactions to end, so the backup polls.
            try await Task.sleep(for: .milliseconds(5))
        }
        return nil
    }

    private func pauseSilos(for duration: Duration) async {
        let message = SiloMessage.pause(PauseRequest(milliseconds: Int(duration.wholeMilliseconds)))
        // A pause only makes it likelier that a cut is found, and it ends by itself.
        _ = try? await silos?.handle(message.request(timeLeft: .seconds(1)))
    }

    private func offsets(at boundary: Admin.Boundary, of partitions: [TopicPartition], admin: Admin) async throws
        -> Offsets
    {
        let offsets = try await admin.offsets(at: boundary, of: partitions, timeout: ClusterStorage.timeout)
        if let missing = partitions.first(where: { offsets[$0] == nil }) {
            throw OrchestraError(.unavailable, "The partition \(missing) is unavailable.", nextStep: "Try again.")
        }
        return offsets
    }

    private func committedOffsets(of taskTopics: [String]) async throws -> Offsets {
        var offsets: Offsets = [:]
        for pool in taskTopics.compactMap(AgentPool.init(topic:)) {
            let group = try await admin.describeGroup(pool.groupID, timeout: ClusterStorage.timeout)
            offsets.merge(group.offsets.filter { $0.key.topic == pool.topic }, uniquingKeysWith: max)
        }
        return offsets
    }

    // MARK: Copying

    private func copyChangelog(to ends: Offsets) async throws {
        try await copy(from: copied, to: ends)
        copied.merge(ends, uniquingKeysWith: max)
    }

    /// Copies the committed records between two offsets of each partition. A missing start means the beginning.
    private func copy(from starts: Offsets, to ends: Offsets) async throws {
        // One partition at a time, so that none is read far beyond its end.
        for (place, end) in ends.sorted(by: { $0.key < $1.key }) where starts[place] ?? 0 < end {
            let stream = try await consumer.open([place: starts[place].map(StartOffset.offset) ?? .beginning])
            do {
                try await copy(stream, upTo: end)
            } catch {
                await stream.close()
                throw error
            }
            await stream.close()
        }
    }

    private func copy(_ stream: RecordStream, upTo end: Int64) async throws {
        while true {
            for event in try await stream.next(maximumRecords: 1_000) {
                switch event {
                case .endOfPartition(_, let next): if next >= end { return }
                case .record(let record):
                    guard record.offset < end else { return }
                    try add(record)
                }
            }
            progress(spool.size)
        }
    }

    private func add(_ record: ConsumedRecord) throws {
        let topic = record.topicPartition.topic
        let partition = record.topicPartition.partition
        // The copy starts at the tenant that is furthest behind, so it passes processed records of the others.
        if progressAtCut[partition]?.hasProcessed(record) == true { return }
        if topic == Topics.state {
            switch ChangelogKey(record.key ?? []) {
            case .claim: return
            case .progress: progressRecords[partition] = record.value
            case .grain(let grain) where grain.type == BlobRecord.type: blobRecords[grain] = record.value
            default: break
            }
        }
        let copy = ProducerRecord(
            topic: topic, partition: partition, key: record.key, value: record.value, headers: record.headers)
        liveRecords.note(copy)
        try spool.add(.record(copy))
    }

    private func copyLiveRecords() async throws {
        let reader = try spool.readBack()
        while let entries = try reader.nextBlock() {
            for case .record(let record) in entries {
                guard try await liveRecords.keeps(record, codec: storage.codec) else { continue }
                if let id = record.value?.schemaID { schemaTopics[id] = record.topic }
                if record.topic != Topics.state { pendingBlobs.formUnion(BlobID.all(in: record.value ?? [])) }
                summary.recordCount += 1
                try writer.add(.record(record))
            }
            progress(writer.size)
        }
    }

    private func copyBlobs() async throws {
        for (grain, value) in blobRecords {
            guard let state = try EncodedState(await storage.codec.decode(GrainStateRecord.self, from: value)),
                let object = try MessageCoding.decode(BlobRecord.self, from: state.bytes).storedObject
            else { continue }
            // A released blob only waits for its deletion, unless a record that refers to it again is on its way.
            let id = Tenant(owning: grain.key).localName(of: grain.key)
            guard object.use != .released || pendingBlobs.contains(id) else { continue }
            guard let contents = try await storage.blobs.read(object.key) else {
                // A blob without references may never have been written, or may have expired since the cut.
                guard object.use == .referenced else { continue }
                throw OrchestraError(
                    .notFound, "The blob \(object.key) is not in \(storage.blobs).",
                    nextStep: "Run this command with the same blobs.* settings as the silos.")
            }
            summary.blobCount += 1
            try writer.add(.blob(key: object.key, contents: contents[...]))
            progress(writer.size)
        }
    }

    /// Records the schemas that silos have registered, and those with which other programs have written records.
    private func describeSchemas(_ registered: [Int32: RegisteredSchema]) async throws {
        var schemas = registered.mapValues { schema in
            RegisteredSchema(
                id: schema.id, subject: String(schema.subject.trimmingPrefix(storage.kafka.names.prefix)),
                text: schema.text)
        }
        for (id, topic) in schemaTopics where schemas[id] == nil {
            do throws(OrchestraError) {
                let text = try await storage.codec.registry.schema(id: id).text
                schemas[id] = RegisteredSchema(id: id, subject: "\(topic)-value", text: text)
            } catch {
                // Any program can write bytes that only look like a schema id.
                guard error.code == .notFound, topic != Topics.state else { throw error }
            }
        }
        summary.schemas = schemas.values.sorted { $0.id < $1.id }
    }
}
