import Crypto
import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraRecords
import OrchestraSilo
import OrchestraWorkflows

/// Selects the records that a backup keeps, so that it has no data that was deleted before its cut.
///
/// Kafka compacts the changelog only from time to time, so a copy of it has earlier versions of every key. The backup
/// therefore passes over its records twice, in the same order: first to ``note(_:)``, and then to ``keeps(_:codec:)``.
struct LiveRecords {
    /// The position of the last record of each changelog key, unless that record is a tombstone. The key is a digest,
    /// which bounds the memory for each one.
    private var latest: [SHA256.Digest: Int] = [:]
    /// The ids of the workflows that have tasks or results in the backup, and of those among them that were deleted.
    private var workflowsWithTasks: Set<Bytes> = []
    private var deletedWorkflows: Set<Bytes> = []
    private var noted = 0
    private var selected = 0

    /// Passes over a record for the first time.
    mutating func note(_ record: ProducerRecord) {
        noted += 1
        if record.topic == Topics.state {
            latest[LiveRecords.digest(ofKeyOf: record)] = record.value == nil ? nil : noted
        } else if record.isTaskOrResult, let key = record.key {
            workflowsWithTasks.insert(key)
        }
    }

    /// Passes over a record for the second time, and returns whether it is live. The changelog must come first.
    mutating func keeps(_ record: ProducerRecord, codec: RecordCodec) async throws -> Bool {
        selected += 1
        if record.topic == Topics.deadLetters { return try await LiveRecords.keeps(deadLetter: record, codec: codec) }
        guard record.topic == Topics.state else {
            return !record.isTaskOrResult || !deletedWorkflows.contains(record.key ?? [])
        }
        guard latest[LiveRecords.digest(ofKeyOf: record)] == selected, let value = record.value else { return false }
        switch ChangelogKey(record.key ?? []) {
        // These replies can quote deleted data, and their calls will have timed out before any restore.
        case .replies(_, .generated): return false
        case .grain(let grain) where grain.type == WorkflowGrain.type:
            let id = Bytes(grain.key.utf8)
            guard workflowsWithTasks.contains(id) else { return true }
            let lists = try await codec.decode(GrainStateRecord.self, from: value).lists
            if !lists.contains(where: { $0.name == DurableList.journal.name }) { deletedWorkflows.insert(id) }
            return true
        default: return true
        }
    }

    /// Omits the dead letters of failed tasks and of built-in grains. They quote data that may have been deleted since.
    private static func keeps(deadLetter record: ProducerRecord, codec: RecordCodec) async throws -> Bool {
        if record.headers.contains(where: { $0.name == DeadLetters.builtInHeader }) { return false }
        do throws(AvroError) {
            return try await !codec.decode(DeadLetter.self, from: record.value ?? []).isOfFailedTask
        } catch {
            guard !error.isRetriable else { throw error.orchestraError }
            return true
        }
    }

    /// A partition's own records have the same keys in every partition.
    private static func digest(ofKeyOf record: ProducerRecord) -> SHA256.Digest {
        SHA256.hash(data: Array("\(record.partition)/".utf8) + (record.key ?? []))
    }
}

extension ProducerRecord {
    fileprivate var isTaskOrResult: Bool { AgentPool.isTaskTopic(topic) || topic == Topics.agentResults }
}
