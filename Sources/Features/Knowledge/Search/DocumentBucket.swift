import OrchestraCore
import OrchestraGrains

/// One of the shards of a collection in the ``EmbeddedVectorStore``.
struct DocumentBucket: BuiltInGrain, Codable {
    static let type: GrainType = "knowledge-bucket"
    static let access = AccessPolicy<Self>.closed
    static let options = GrainOptions(essentialCommands: [Delete.name])

    struct Summary: Codable, Sendable {
        var version: String
        var chunkCount: Int
    }

    typealias Log = RecordLog<StoredDocument, Summary>

    private var log = Log()

    struct Write: GrainCommand {
        typealias Reply = BucketDirectory.Status
        var documents: [StoredDocument]
    }

    struct Delete: GrainCommand {
        typealias Reply = BucketDirectory.Status
        /// The documents to delete, or `nil` for all.
        var ids: [String]?
    }

    struct Describe: GrainQuery {
        typealias Reply = [Log.Slot]
        /// The documents to describe, or `nil` for all.
        var ids: [String]?
    }

    static let handlers = Handlers<Self> {
        Log.list
        Command(Write.self) { bucket, write, turn in
            for document in write.documents {
                let summary = Summary(version: document.version, chunkCount: document.chunks.count)
                guard try bucket.log.put(document, id: document.id, summary: summary, turn: &turn) else {
                    throw OrchestraError(
                        .quotaExceeded, "The collection is too large for the embedded vector store.",
                        nextStep: "Split the collection, or use PostgresVectorStore.")
                }
            }
            return try bucket.announce(&turn)
        }
        Command(Delete.self) { bucket, delete, turn in
            if delete.ids == nil { bucket.log.removeAll(&turn) }
            for id in delete.ids ?? [] { try bucket.log.remove(id, &turn) }
            return try bucket.announce(&turn)
        }
        Query(Describe.self) { bucket, query in query.ids?.compactMap(bucket.log.slot) ?? bucket.log.slots }
        Query(ReadRecords<StoredDocument>.self, reading: Log.list) { bucket, query, context in
            try bucket.log.page(query, context.elements)
        }
        Reminder(Log.reminder) { bucket, turn in try bucket.log.compact(&turn) }
    }

    /// Tells the directory about a change, in case the writer crashes before it does so itself.
    ///
    /// A bucket's key is its directory's key, a slash and its number.
    private func announce(_ turn: inout Turn) throws -> BucketDirectory.Status {
        let slash = turn.key.lastIndex(of: "/") ?? turn.key.startIndex
        let status = BucketDirectory.Status(
            number: Int(turn.key[slash...].dropFirst()) ?? 0, revision: log.revision, isEmpty: log.slots.isEmpty)
        try turn.tell(
            BucketDirectory.Update(buckets: [status]), to: BucketDirectory.type, key: String(turn.key[..<slash]))
        return status
    }
}

/// The revisions of a collection's buckets. One query tells a worker which of its cached buckets are out of date.
struct BucketDirectory: BuiltInGrain, Codable {
    static let type: GrainType = "knowledge-directory"
    static let access = AccessPolicy<Self>.closed
    static let options = GrainOptions(essentialCommands: [Update.name])

    struct Status: Codable, Sendable {
        var number: Int
        var revision: Int
        var isEmpty: Bool
    }

    private var buckets: [Status] = []

    struct Update: GrainCommand {
        typealias Reply = NoReply
        var buckets: [Status]
    }

    /// Returns the buckets that have documents, in ascending order.
    struct Read: GrainQuery { typealias Reply = [Status] }

    static let handlers = Handlers<Self> {
        Command(Update.self) { directory, update, _ in
            for status in update.buckets {
                let index = directory.buckets.firstIndex { $0.number >= status.number } ?? directory.buckets.endIndex
                if directory.buckets.dropFirst(index).first?.number != status.number {
                    directory.buckets.insert(status, at: index)
                } else if directory.buckets[index].revision < status.revision {
                    directory.buckets[index] = status
                }
            }
            return NoReply()
        }
        Query(Read.self) { directory, _ in directory.buckets.filter { !$0.isEmpty } }
    }
}
