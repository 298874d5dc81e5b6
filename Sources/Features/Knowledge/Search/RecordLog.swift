import OrchestraCore
import OrchestraGrains

/// Records that a grain can replace and delete by id, although they are stored in an append-only list.
///
/// The grain's state has one small slot for each record. An old record stays in the list until the list is
/// compacted, which happens within a minute of a replacement and within a second of a deletion.
struct RecordLog<Record: Codable & Sendable, Summary: Codable & Sendable>: Codable, Sendable {
    struct Slot: Codable, Sendable {
        var id: String
        var position: Int
        var size: Int
        var summary: Summary
    }

    static var list: DurableList<Record> { DurableList("records") }
    /// The name of the reminder whose handler must call ``compact(_:)``.
    static var reminder: String { "compact" }
    /// The maximum total size of the records, in bytes. Compaction must be able to rewrite them in one turn.
    static var maximumSize: Int { 8 << 20 }

    /// The slots, in the order of their positions.
    private(set) var slots: [Slot] = []
    /// A number that increases with every change of the records.
    private(set) var revision = 0
    /// A number that increases when compaction changes the positions.
    private var generation = 0
    private var obsoleteBytes = 0
    /// The time for which the next compaction is scheduled.
    private var compactionTime: Timestamp?

    /// The total size of the records, in bytes.
    var size: Int { slots.reduce(0) { $0 + $1.size } }

    func slot(_ id: String) -> Slot? { slots.first { $0.id.hasSameBytes(as: id) } }

    /// Returns a record, or `nil` if it does not exist.
    func record(_ id: String, _ turn: Turn) async throws -> Record? {
        guard let slot = slot(id) else { return nil }
        return try await turn.elements(of: RecordLog.list, from: slot.position, limit: 1).elements.first
    }

    /// Stores a record, unless the records would exceed their maximum size.
    ///
    /// - Returns: Whether the record was stored.
    mutating func put(_ record: Record, id: String, summary: Summary, turn: inout Turn) throws -> Bool {
        let bytes = try MessageCoding.encode(record)
        guard size - (slot(id)?.size ?? 0) + bytes.count <= RecordLog.maximumSize else { return false }
        try remove(id, compactingWithin: .minutes(1), &turn)
        let position = try turn.append(bytes, toList: RecordLog.list.name)
        slots.append(Slot(id: id, position: position, size: bytes.count, summary: summary))
        revision += 1
        return true
    }

    mutating func remove(_ id: String, _ turn: inout Turn) throws {
        // A backup must not have a deleted record. The delay lets one compaction cover many deletions.
        try remove(id, compactingWithin: .seconds(1), &turn)
    }

    private mutating func remove(_ id: String, compactingWithin delay: Duration, _ turn: inout Turn) throws {
        guard let index = slots.firstIndex(where: { $0.id.hasSameBytes(as: id) }) else { return }
        obsoleteBytes += slots.remove(at: index).size
        revision += 1
        let time = obsoleteBytes > RecordLog.maximumSize ? turn.now : turn.now + delay
        if let compactionTime, compactionTime <= time { return }
        compactionTime = time
        try turn.schedule(RecordLog.reminder, at: time)
    }

    mutating func updateSummaries(_ update: (inout Summary) -> Void) {
        for index in slots.indices { update(&slots[index].summary) }
        revision += 1
    }

    mutating func removeAll(_ turn: inout Turn) {
        turn.removeAll(from: RecordLog.list)
        slots = []
        obsoleteBytes = 0
        revision = revision + 1
        generation = generation + 1
    }

    /// Rewrites the list without the records that were replaced or deleted.
    mutating func compact(_ turn: inout Turn) throws {
        compactionTime = nil
        guard obsoleteBytes > 0 else { return }
        let kept = slots.flatMap {
            turn.readElements(ofList: RecordLog.list.name, from: $0.position, limit: 1).elements
        }
        turn.removeAll(from: RecordLog.list)
        for (index, bytes) in kept.enumerated() {
            slots[index].position = try turn.append(bytes, toList: RecordLog.list.name)
        }
        obsoleteBytes = 0
        generation = generation + 1
    }

    /// Answers a ``ReadRecords`` query. `elements` is the whole list.
    func page(_ query: ReadRecords<Record>, _ elements: [Bytes]) throws -> ReadRecords<Record>.Reply {
        var page = ReadRecords<Record>.Reply(generation: generation)
        var size = 0
        for slot in slots where slot.position >= query.position && (query.id?.hasSameBytes(as: slot.id) ?? true) {
            size += slot.size
            guard size <= 1 << 20 || page.records.isEmpty else {
                page.next = slot.position
                break
            }
            page.records.append(try MessageCoding.decode(Record.self, from: elements[slot.position]))
        }
        return page
    }
}

/// The query for a page of a ``RecordLog``.
struct ReadRecords<Record: Codable & Sendable>: GrainQuery {
    static var name: String { "ReadRecords" }

    struct Reply: Codable, Sendable {
        var generation: Int
        var records: [Record] = []
        var next: Int?
    }

    var position = 0
    /// The only record to read, or `nil` to read all.
    var id: String?
}

extension GrainReference {
    /// Reads all records of the grain's ``RecordLog``. The result includes every change made before the call.
    func records<Record>(_: Record.Type, id: (Record) -> String) async throws(OrchestraError) -> [Record]
    where Record: Codable & Sendable {
        var records: [Record] = []
        var position: Int? = 0
        var generation: Int? = nil
        while let next = position {
            let page = try await query(ReadRecords<Record>(position: next)).value
            if page.generation == generation ?? page.generation {
                records = records + page.records
                position = page.next
                generation = page.generation
            } else {
                records = []
                position = 0
                generation = nil
            }
        }
        // A record that was replaced between two pages appears twice.
        var seen: Set<[UInt8]> = []
        return records.reversed().filter { seen.insert(Array(id($0).utf8)).inserted }.reversed()
    }
}
