import OrchestraCore
import OrchestraGrains
import Synchronization

/// The default vector store, which needs no setup and serves collections of up to about 100,000 chunks.
///
/// A collection's documents are spread over 256 grains, so they are as durable as all other state. Each worker indexes
/// the grains that it needs in its own memory, and reloads one only after it has changed. A search compares the query
/// with every vector. Vectors are stored with 8 bits for each component, so similarities are accurate to about 0.01.
public struct EmbeddedVectorStore: VectorStore {
    private static let bucketCount: Int32 = 256
    /// The size above which the documents for one bucket are sent in several commands, in bytes.
    private static let commandSize = 256 << 10

    /// The store's name, which is `embedded`.
    public let name = "embedded"
    private let cache: SegmentCache
    /// A search keeps its segments even if the cache evicts them, so a tenant loads one collection at a time.
    private let loadQueues = TenantQueues(concurrency: 1)

    /// Creates a store.
    ///
    /// - Parameter cacheSize: The memory for indexes on each worker, in bytes. It should hold all collections that are
    ///   in frequent use. A tenant cannot search a collection whose index is larger. The default is 1 GiB.
    public init(cacheSize: Int = 1 << 30) { cache = SegmentCache(capacity: cacheSize) }

    public func write(_ documents: [VectorDocument], to collection: VectorCollection) async throws {
        let groups = Dictionary(grouping: documents) { EmbeddedVectorStore.bucket(of: $0.id) }
        try await change(Array(groups.keys), in: collection) { number, bucket in
            var pending: [StoredDocument] = []
            var size: Int = 0
            for document in groups[number, default: []].map(StoredDocument.init) {
                let bytes = try MessageCoding.encode(document).count
                if !pending.isEmpty, size + bytes > EmbeddedVectorStore.commandSize {
                    _ = try await bucket.send(DocumentBucket.Write(documents: pending))
                    pending = []
                    size = 0
                }
                pending.append(document)
                size += bytes
            }
            return try await bucket.send(DocumentBucket.Write(documents: pending))
        }
    }

    public func delete(_ ids: [String], from collection: VectorCollection) async throws {
        let groups = Dictionary(grouping: ids, by: EmbeddedVectorStore.bucket)
        try await change(Array(groups.keys), in: collection) { number, bucket in
            try await bucket.send(DocumentBucket.Delete(ids: groups[number, default: []]))
        }
    }

    public func deleteAll(in collection: VectorCollection) async throws {
        try await change(collection.usedBuckets().map(\.number), in: collection) { _, bucket in
            try await bucket.send(DocumentBucket.Delete(ids: nil))
        }
    }

    public func read(_ id: String, from collection: VectorCollection) async throws -> VectorDocument? {
        let bucket = try collection.bucket(EmbeddedVectorStore.bucket(of: id))
        return try await bucket.query(ReadRecords<StoredDocument>(id: id)).value.records.first.map {
            VectorDocument(
                id: $0.id, version: $0.version, metadata: $0.metadata, chunks: $0.chunks.map(\.withoutVector))
        }
    }

    public func versions(of ids: [String], in collection: VectorCollection) async throws -> [String: String] {
        let slots = try await Array(Dictionary(grouping: ids, by: EmbeddedVectorStore.bucket)).concurrentMap { group in
            try await collection.bucket(group.key).query(DocumentBucket.Describe(ids: group.value)).value
        }
        return Dictionary(slots.joined().map { ($0.id, $0.summary.version) }) { first, _ in first }
    }

    public func list(_ collection: VectorCollection, after cursor: String?) async throws -> VectorListing {
        var remaining = try await collection.usedBuckets().map(\.number).drop { $0 <= cursor.flatMap(Int.init) ?? -1 }
        var page = VectorListing(entries: [], next: nil)
        while page.entries.count < 100, let number = remaining.popFirst() {
            page.entries += try await collection.bucket(number).query(DocumentBucket.Describe()).value.map {
                VectorListing.Entry(id: $0.id, version: $0.summary.version, chunkCount: $0.summary.chunkCount)
            }
            page.next = remaining.isEmpty ? nil : "\(number)"
        }
        return page
    }

    @concurrent
    public func search(_ query: VectorQuery, in collection: VectorCollection) async throws -> [VectorMatch] {
        let buckets = try await collection.usedBuckets()
        if let segments = try loadedSegments(of: buckets, in: collection) { return segments.search(query) }
        let tenant = collection.tenant.flatMap { Tenant($0) } ?? .none
        let segments = try await loadQueues.run(for: tenant) {
            try await loadSegments(of: buckets, in: collection, sizeLimit: tenant == .none ? .max : cache.capacity)
        }
        return segments.search(query)
    }

    /// Returns the segments of some buckets, or `nil` unless the cache has all of them.
    private func loadedSegments(of buckets: [BucketDirectory.Status], in collection: VectorCollection) throws
        -> [SearchSegment]?
    {
        let segments = try buckets.compactMap { status in
            cache.loadedSegment(try collection.bucket(status.number).id.key, revision: status.revision)
        }
        return segments.count == buckets.count ? segments : nil
    }

    /// Returns the segments of some buckets, and loads those that the cache lacks.
    ///
    /// - Throws: `OrchestraError` with `tooLarge` as soon as the segments exceed `sizeLimit` bytes.
    private func loadSegments(of buckets: [BucketDirectory.Status], in collection: VectorCollection, sizeLimit: Int)
        async throws -> [SearchSegment]
    {
        let totalSize = Atomic(0)
        return try await buckets.concurrentMap(width: 4) { status in
            let bucket = try collection.bucket(status.number)
            let segment = try await cache.segment(bucket.id.key, revision: status.revision) {
                SearchSegment(
                    try await bucket.records(StoredDocument.self, id: \.id), dimensions: collection.dimensions)
            }
            guard totalSize.add(segment.size, ordering: .relaxed).newValue <= sizeLimit else {
                throw OrchestraError(
                    .tooLarge, "The index of the collection \"\(collection.name)\" needs more than \(sizeLimit) bytes.",
                    nextStep: "Remove documents, raise the store's cacheSize, or use the PostgreSQL store.")
            }
            return segment
        }
    }

    private static func bucket(of id: String) -> Int { Int(partition(forKey: id.utf8, count: bucketCount)) }

    /// Changes buckets, and waits until the directory has their revisions, so that the next search sees the changes.
    private func change(
        _ numbers: [Int], in collection: VectorCollection,
        _ send: @escaping @Sendable (Int, GrainReference<DocumentBucket>) async throws -> BucketDirectory.Status
    ) async throws {
        let statuses = try await numbers.concurrentMap { try await send($0, collection.bucket($0)) }
        if !statuses.isEmpty { _ = try await collection.directory().send(BucketDirectory.Update(buckets: statuses)) }
    }
}

extension VectorCollection {
    private var key: String { (tenant.map { "~\($0)~" } ?? "") + "knowledge/\(name)" }

    fileprivate func directory() throws -> GrainReference<BucketDirectory> {
        try cluster.acrossTenants.grain(BucketDirectory.self, key: key)
    }

    fileprivate func usedBuckets() async throws -> [BucketDirectory.Status] {
        try await directory().query(BucketDirectory.Read()).value
    }

    fileprivate func bucket(_ number: Int) throws -> GrainReference<DocumentBucket> {
        try cluster.acrossTenants.grain(DocumentBucket.self, key: "\(key)/\(number)")
    }
}

extension StoredDocument {
    fileprivate init(_ document: VectorDocument) {
        self.init(
            id: document.id, version: document.version, metadata: document.metadata,
            chunks: document.chunks.map {
                Chunk(
                    title: $0.title, text: $0.text, line: $0.line,
                    vector: $0.vector.isEmpty ? nil : QuantizedVector($0.vector))
            })
    }
}
