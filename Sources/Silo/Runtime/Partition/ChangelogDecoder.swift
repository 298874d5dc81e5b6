import Logging
import OrchestraAvro
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraRecords
import OrchestraStateStore

/// Decodes a partition's changelog off the silo's executor.
struct ChangelogDecoder: Sendable {
    let context: PartitionContext
    let logger: Logger

    /// The maximum number of records in a page.
    private static let pageSize = 256

    /// Waits for the next records and decodes them.
    ///
    /// A cancelled task still decodes the records that it has fetched, unless it has to wait for the registry.
    func nextPage(of changelog: any RecordSource) async throws -> ChangelogPage {
        var page = ChangelogPage()
        for event in try await changelog.next(maximumRecords: ChangelogDecoder.pageSize) {
            page.bytes += event.size
            switch event {
            case .endOfPartition(_, let nextOffset):
                page.next = nextOffset
                page.isAtEnd = true
            case .record(let record):
                page.next = record.offset + 1
                page.isAtEnd = false
                page.count += 1
                if let item = try await decode(ChangelogKey(record.key ?? []), record.value, at: record.offset) {
                    page.changes.append(ChangelogChange(item, value: record.value))
                }
            }
        }
        return page
    }

    /// Decodes the partition's own records from a local store.
    func items(of records: [PartitionRecord]) async throws -> [RestoredItem] {
        var items: [RestoredItem] = []
        for record in records {
            if let item = try await decode(ChangelogKey(record.key), record.value, at: record.offset) {
                items.append(item)
            }
        }
        return items
    }

    /// Decodes a grain from a local store.
    func items(of grain: StoredGrain) async throws -> [RestoredItem] {
        var items: [RestoredItem?] = []
        if let record = grain.record { items.append(try await decode(.grain(grain.id), record, at: nil)) }
        for (key, value) in grain.pages {
            let list = ListID(grain: grain.id, name: key.list.name, life: key.list.life)
            items.append(try await decode(.elements(list, first: key.first), value, at: nil))
        }
        return items.compactMap(\.self)
    }

    /// Decodes a record. Returns `nil` for a record that this version ignores.
    private func decode(_ key: ChangelogKey, _ encoded: Bytes?, at offset: Int64?) async throws -> RestoredItem? {
        var record: String {
            offset.map { "\(Topics.state)[\(context.origin.partition)]@\($0)" } ?? "in the local store"
        }
        switch key {
        case .claim(let silo):
            var claim: PartitionClaim?
            if let value = encoded { claim = try await decodeOwn(PartitionClaim.self, from: value, record: record) }
            return .claim(silo: silo, claim, offset: offset ?? 0)
        case .progress:
            guard let value = encoded else { return nil }
            return .progress(try await decodeOwn(PartitionProgress.self, from: value, record: record))
        case .grain(let grain):
            guard let value = encoded else { return .grain(grain, nil) }
            do {
                return .grain(grain, .readable(try await fetched(GrainStateRecord.self, value)))
            } catch let error as AvroError {
                warn(of: grain, record, error)
                return .grain(grain, .unreadable(reason: "\(error)"))
            }
        case .replies:
            guard let value = encoded else { return .replies(key, nil) }
            return .replies(key, ReplyPage(key, try await decodeOwn(RecordedReplies.self, from: value, record: record)))
        case .elements(let list, let first):
            guard let value = encoded else { return .elements(list, first: first, nil) }
            return .elements(
                list, first: first, try await decodeOwn(ListElements.self, from: value, record: record).elements)
        case .unknown(let key):
            logger.warning(
                "Ignoring a changelog key that is unknown to this version",
                metadata: ["key": "\(String(decoding: key, as: UTF8.self))", "record": "\(record)"])
            return nil
        }
    }

    private func warn(of grain: GrainID, _ record: String, _ error: AvroError) {
        logger.error(
            "A grain's state cannot be read. The state is kept unchanged, and calls to the grain fail",
            metadata: ["grain": "\(grain)", "record": "\(record)", "error": "\(error)"])
    }

    /// Decodes one of the partition's own records, without which it cannot be served.
    private func decodeOwn<R: AvroRecord>(_: R.Type, from value: Bytes, record: @autoclosure () -> String) async throws
        -> R
    {
        do {
            return try await fetched(R.self, value)
        } catch let error as AvroError {
            throw OrchestraError(
                .quarantined, "The record \(record()) is not a readable \(R.avroName).",
                nextStep: "Run a version that can read it.", cause: error)
        }
    }

    /// Decodes a record, and retries while the registry is unreachable.
    private func fetched<R: AvroRecord>(_: R.Type, _ value: Bytes) async throws -> R {
        if let known = try context.origin.codec.decodeIfKnown(R.self, from: value) { return known }
        return try await retry(clock: context.clocks) { () async throws -> R in
            try await context.origin.codec.decode(R.self, from: value)
        } delay: { error, backoff in
            guard (error as? AvroError)?.isRetriable == true else { return nil }
            logger.warning("Waiting for the schema registry, which is unreachable", metadata: ["error": "\(error)"])
            return backoff.next()
        }
    }
}
