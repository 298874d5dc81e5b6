import Foundation
import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// Performs the steps of a ``KnowledgeUpdate`` on a worker. Every action is idempotent.
///
/// A file is stored as *parts* with the ids `NAME#0`, `NAME#1` and so on. A part's version is a digest of its contents,
/// so a retry or a later update embeds only the parts that are missing or have changed. The version of the first part
/// starts with the number of parts, from which the cleanup finds the parts that a shorter file has left behind.
struct KnowledgeIndexer {
    /// The number of chunks that are embedded before they are written, which bounds the work that a crash loses.
    private static let writeSize = 128

    /// The documents to remove. Each path is the name of a document or of a folder, and an empty path is everything.
    struct Removal: Codable, Sendable {
        var paths: [String]
        var except: [String]
    }

    enum Action: Codable, Sendable {
        /// Creates the collection, or checks that its model is unchanged.
        case prepare
        case index(documents: OffloadedValue<[KnowledgeDocument]>)
        /// Removes documents and leftover parts, and counts the rest.
        case clean(removal: OffloadedValue<Removal>?)
        /// Empties the inactive index, and returns its description.
        case prepareCopy
        /// Embeds one page of the collection into the inactive index.
        case copy(to: KnowledgeInfo, after: String?)
        /// Switches to the inactive index, and empties the previous one.
        case activate(target: KnowledgeInfo)
        case delete
    }

    struct Input: Codable, Sendable {
        var collection: String
        var action: Action
        var budget: Budget?
    }

    struct Outcome: Codable, Sendable {
        var report = KnowledgeUpdate.Report()
        var target: KnowledgeInfo?
        var next: String?
    }

    static let activity = Activity("orchestra.knowledge", concurrency: 8) { (input: Input, context) in
        let indexer = KnowledgeIndexer(
            collection: try context.cluster.knowledge(input.collection), kernel: context.kernel, budget: input.budget)
        do {
            return try await indexer.perform(input.action)
        } catch let error as OrchestraError {
            throw error.retryableIfTimedOut
        }
    }

    let collection: KnowledgeCollection
    let kernel: Kernel
    let budget: Budget?

    private var store: any VectorStore { kernel.retrievalServices.store }

    private func perform(_ action: Action) async throws -> Outcome {
        switch action {
        case .prepare:
            let current = try await describeWorker()
            let known = try await collection.catalog().query(KnowledgeCatalog.Find(name: collection.name)).value
            if let known, known.store == current.store {
                try collection.check(model: current.model, dimensions: current.dimensions, against: known)
            } else {
                // An external database may still have documents that an earlier cluster wrote under this name.
                try await store.deleteAll(in: collection.indexName(current))
                try await save(current)
            }
            return Outcome()
        case .index(let documents): return Outcome(report: try await index(documents.open(collection.cluster)))
        case .clean(let removal): return Outcome(report: try await clean(removal?.open(collection.cluster)))
        case .prepareCopy:
            var target = try await info()
            let worker = try await describeWorker()
            target.model = worker.model
            target.dimensions = worker.dimensions
            target.usesSecondIndex.toggle()
            try await store.deleteAll(in: collection.indexName(target))
            return Outcome(target: target)
        case .copy(let target, let cursor): return try await copy(to: target, after: cursor)
        case .activate(let target):
            try await save(target)
            try await store.deleteAll(in: collection.indexName(target.withOtherIndex))
            return Outcome()
        case .delete:
            guard let info = try await collection.catalog().query(KnowledgeCatalog.Find(name: collection.name)).value
            else { return Outcome() }
            for place in [info, info.withOtherIndex] { try await store.deleteAll(in: collection.indexName(place)) }
            _ = try await collection.catalog().send(KnowledgeCatalog.Remove(name: collection.name))
            return Outcome(report: .init(removed: info.documentCount))
        }
    }

    private func info() async throws -> KnowledgeInfo {
        let info = try await collection.existingInfo()
        try collection.check(store, against: info)
        return info
    }

    private func save(_ info: KnowledgeInfo) async throws {
        _ = try await collection.catalog().send(KnowledgeCatalog.Save(info: info))
    }

    /// Describes an empty collection with this worker's store and model. Only a request reveals the dimensions.
    private func describeWorker() async throws -> KnowledgeInfo {
        let model = kernel.embeddingModel?.defaultModel
        let dimensions = model == nil ? 0 : try await kernel.embed(["dimensions"], budget: budget).vectors[0].count
        return KnowledgeInfo(name: collection.name, model: model, dimensions: dimensions, store: store.name)
    }

    private func index(_ documents: [KnowledgeDocument]) async throws -> KnowledgeUpdate.Report {
        let info = try await info()
        let files = try await runBlocking { try documents.map(KnowledgeIndexer.parts) }
        let stored = try await store.versions(of: files.joined().map(\.id), in: collection.indexName(info))
        let changed = files.map { $0.filter { stored[$0.id] != $0.version } }
        var report = try await write(Array(changed.joined()), to: info)
        report.indexed = changed.count { !$0.isEmpty }
        report.unchanged = changed.count(where: \.isEmpty)
        return report
    }

    private static func parts(of document: KnowledgeDocument) throws -> [VectorDocument] {
        let chunker = try Chunker(document.text, name: document.name)
        var metadata = document.metadata
        for (key, value) in chunker.frontMatter.sorted(by: { $0.key < $1.key })
        where metadata[key] == nil
            && metadata.byteCount + [key: value].byteCount <= KnowledgeDocument.maximumMetadataSize
        {
            metadata[key] = value
        }
        let size = VectorDocument.maximumChunks
        let count = max((chunker.chunks.count + size - 1) / size, 1)
        return try (0..<count).map { part in
            let chunks = Array(chunker.chunks.dropFirst(part * size).prefix(size))
            let contents = try CanonicalJSON.encode(chunks) + CanonicalJSON.encode(metadata)
            let digest = shortDigest(of: String(decoding: contents, as: UTF8.self))
            return VectorDocument(
                id: "\(document.name.precomposedStringWithCanonicalMapping)#\(part)",
                version: part == 0 ? "\(count):\(digest)" : digest, metadata: metadata, chunks: chunks)
        }
    }

    /// Embeds and stores parts.
    private func write(_ parts: [VectorDocument], to info: KnowledgeInfo) async throws -> KnowledgeUpdate.Report {
        var report = KnowledgeUpdate.Report()
        var rest = parts[...]
        while !rest.isEmpty {
            var group: [VectorDocument] = []
            var texts: [String] = []
            while texts.count < KnowledgeIndexer.writeSize, let part = rest.popFirst() {
                group.append(part)
                texts += part.chunks.map(\.searchedText)
            }
            if !texts.isEmpty {
                let model = kernel.embeddingModel?.defaultModel
                let embeddings = model == nil ? Embeddings(vectors: []) : try await kernel.embed(texts, budget: budget)
                try collection.check(model: model, dimensions: embeddings.vectors.first?.count ?? 0, against: info)
                var vectors = embeddings.vectors[...]
                for part in group.indices {
                    for chunk in group[part].chunks.indices {
                        group[part].chunks[chunk].vector = vectors.popFirst() ?? []
                    }
                }
                report = report + .init(chunks: texts.count, usage: embeddings.usage)
            }
            try await store.write(group, to: collection.indexName(info))
        }
        return report
    }

    private func clean(_ removal: Removal?) async throws -> KnowledgeUpdate.Report {
        var info = try await info()
        var entries: [VectorListing.Entry] = []
        var cursor: String? = nil
        repeat {
            let page = try await store.list(collection.indexName(info), after: cursor)
            entries += page.entries
            cursor = page.next
        } while cursor != nil
        let paths = PathSet(removal?.paths ?? [])
        let exceptions = PathSet(removal?.except ?? [])
        var report = KnowledgeUpdate.Report()
        var obsolete = [String]()
        info.documentCount = 0
        info.chunkCount = 0
        for (name, parts) in Dictionary(grouping: entries, by: { KnowledgeIndexer.split($0.id).name }) {
            let first = parts.first { KnowledgeIndexer.split($0.id).part == 0 }
            let isRemoved = paths.contains(name) && !exceptions.contains(name)
            let count = isRemoved ? 0 : first.flatMap { Int($0.version.prefix { $0 != ":" }) } ?? 0
            if isRemoved { report.removed += 1 } else if count > 0 { info.documentCount += 1 }
            for part in parts {
                if KnowledgeIndexer.split(part.id).part < count {
                    info.chunkCount += part.chunkCount
                } else {
                    obsolete.append(part.id)
                }
            }
        }
        for start in stride(from: 0, to: obsolete.count, by: 1_000) {
            try await store.delete(Array(obsolete.dropFirst(start).prefix(1_000)), from: collection.indexName(info))
        }
        try await save(info)
        return report
    }

    private func copy(to target: KnowledgeInfo, after cursor: String?) async throws -> Outcome {
        let source = collection.indexName(try await info())
        let page = try await store.list(source, after: cursor)
        let copied = try await store.versions(of: page.entries.map(\.id), in: collection.indexName(target))
        var parts: [VectorDocument] = []
        for entry in page.entries where copied[entry.id] != entry.version {
            if let part = try await store.read(entry.id, from: source) { parts.append(part) }
        }
        var report = try await write(parts, to: target)
        report.chunks = page.entries.reduce(0) { $0 + $1.chunkCount }
        report.indexed = page.entries.count { KnowledgeIndexer.split($0.id).part == 0 }
        return Outcome(report: report, next: page.next)
    }

    /// Returns the file's name and the part's number in the id of a part.
    static func split(_ id: String) -> (name: String, part: Int) {
        let mark = id.utf8.lastIndex(of: UInt8(ascii: "#")) ?? id.endIndex
        return (String(Substring(id.utf8[..<mark])), Int(Substring(id.utf8[mark...].dropFirst())) ?? 0)
    }
}

/// Names of documents and folders.
private struct PathSet {
    private let paths: Set<Substring>

    init(_ paths: [String]) { self.paths = Set(paths.map { $0.hasSuffix("/") ? $0.dropLast() : $0[...] }) }

    /// Returns whether the set has a document or one of its folders.
    func contains(_ name: String) -> Bool {
        paths.contains("") || paths.contains(name[...])
            || name.indices.contains { name[$0] == "/" && paths.contains(name[..<$0]) }
    }
}

extension KnowledgeInfo {
    fileprivate var withOtherIndex: KnowledgeInfo {
        var info = self
        info.usesSecondIndex.toggle()
        return info
    }
}
