import OrchestraCore
import OrchestraGrains
import OrchestraRecords
import OrchestraWorkflows

/// The memories of one scope.
///
/// A memory is stored without an embedding, so storing it needs no model. Workers add the embeddings before a recall.
struct MemoryBank: ErasableGrain, Codable {
    static let type: GrainType = "memory-bank"
    static let hasSeveralUsers = true
    static let access = AccessPolicy<Self>([
        .command(Remember.self, if: { try authorize($1) }),
        .command(Edit.self, if: { try authorize($1) }),
        .command(Forget.self, if: { try authorize($1) }),
        .query(List.self, if: { try authorize($1) }),
    ])
    static let options = GrainOptions(essentialCommands: [Forget.name, EraseData.name])
    private static let maximumCount = 5_000
    /// The maximum total size of the profile, in bytes. Its oldest memories become ordinary ones to make room.
    private static let maximumProfileSize = 2_500

    struct Record: Codable, Sendable {
        var memory: Memory
        var vector: QuantizedVector?
    }

    struct Summary: Codable, Sendable {
        /// The digest of the text, which ignores case and white space.
        var digest: String
        var createdAt: Int64
        /// Whether the record has a vector from the bank's ``model``.
        var isEmbedded: Bool?
        /// The digests of the conversation and of the user that the memory came from.
        var sources: [String]?
    }

    struct Fact: Codable, Sendable {
        var id: String
        var text: String
    }

    /// Identifies the embedding model whose vectors are stored.
    struct Model: Codable, Sendable, Hashable {
        var id: String
        var dimensions: Int
    }

    typealias Log = RecordLog<Record, Summary>

    private var log = Log()
    private var profile: [Fact] = []
    private var model: Model?

    var listing: GrainListing? {
        log.slots.first.map { .erasable(at: Timestamp(millisecondsSinceEpoch: $0.summary.createdAt)) }
    }

    struct Remember: GrainCommand {
        typealias Reply = Memory
        var text: String
        var isInProfile: Bool
        var source: Memory.Source?
    }

    struct Edit: GrainCommand {
        typealias Reply = Memory
        var id: String
        var text: String?
        var isInProfile: Bool?
    }

    struct Forget: GrainCommand {
        typealias Reply = NoReply
        /// The memory to delete, or `nil` for all.
        var id: String?
    }

    /// Stores embeddings. An embedding is ignored if its memory has been edited or deleted in the meantime.
    struct Embed: GrainCommand {
        typealias Reply = NoReply

        struct Item: Codable, Sendable {
            var id: String
            var digest: String
            var vector: QuantizedVector
        }

        var model: Model
        var items: [Item]
    }

    /// Returns the memories that were created before a given one, newest first.
    struct List: GrainQuery {
        typealias Reply = [Memory]
        var limit: Int
        var createdAt: Timestamp?
        var id: String?
    }

    struct GetProfile: GrainQuery { typealias Reply = [Fact] }

    /// Returns the revision, and up to 32 of the latest memories that have no vector from a model.
    struct GetIndexStatus: GrainQuery {
        struct Reply: Codable, Sendable {
            var revision: Int
            var unembedded: [Fact]
        }

        var model: Model?
    }

    static let handlers = Handlers<Self> {
        Log.list
        Command(Remember.self) { bank, command, turn in
            var memory = try await bank.remember(command, &turn)
            // The reply to a tool is recorded for a day, where a deletion could not reach the text.
            if command.source != nil { memory.text = "" }
            return memory
        }
        Command(EraseData.self) { bank, erasure, turn in
            try bank.erase(erasure.source, &turn)
            return NoReply()
        }
        Command(Edit.self) { bank, edit, turn in try await bank.edit(edit, &turn) }
        Command(Forget.self) { bank, forget, turn in
            if let id = forget.id {
                guard bank.log.slot(id) != nil else { throw notFound(id) }
                try bank.log.remove(id, &turn)
            } else {
                bank.log.removeAll(&turn)
            }
            bank.profile.removeAll { forget.id == nil || $0.id == forget.id }
            return NoReply()
        }
        Command(Embed.self) { bank, embed, turn in
            try await bank.store(embed, &turn)
            return NoReply()
        }
        Query(List.self, reading: Log.list) { bank, query, context in
            let end = (query.createdAt?.millisecondsSinceEpoch ?? .max, query.id ?? "")
            return try bank.log.slots.filter { ($0.summary.createdAt, $0.id) < end }
                .sorted { ($0.summary.createdAt, $0.id) > ($1.summary.createdAt, $1.id) }
                .prefix(min(max(query.limit, 1), 200))
                .map {
                    bank.withProfileStatus(
                        try MessageCoding.decode(Record.self, from: context.elements[$0.position]).memory)
                }
        }
        Query(GetProfile.self) { bank, _ in bank.profile }
        Query(GetIndexStatus.self, reading: Log.list) { bank, query, context in
            let memories = try (query.model.map(bank.slotsToEmbed) ?? []).map {
                try MessageCoding.decode(Record.self, from: context.elements[$0.position]).memory
            }
            return .init(
                revision: bank.log.revision, unembedded: memories.map { Fact(id: $0.id, text: $0.text) })
        }
        Query(ReadRecords<Record>.self, reading: Log.list) { bank, query, context in
            var page = try bank.log.page(query, context.elements)
            let embedded = Set(bank.log.slots.filter { $0.summary.isEmbedded == true }.map(\.id))
            for index in page.records.indices where !embedded.contains(page.records[index].memory.id) {
                page.records[index].vector = nil
            }
            return page
        }
        Reminder(Log.reminder) { bank, turn in try bank.log.compact(&turn) }
    }

    /// Lets users work with their own memories, and administrators with those of the agents and the tenant.
    private static func authorize(_ request: AccessRequest) throws(OrchestraError) {
        let name = Tenant(owning: request.key).localName(of: request.key)
        guard name.utf8.starts(with: MemoryScope.userPrefix.utf8) else { return try request.require(anyOf: [.manage]) }
        guard name == MemoryScope.user.key(for: request.caller) else {
            throw OrchestraError(.forbidden, "These memories belong to another user.")
        }
        try request.require(anyOf: [.run])
    }

    /// Returns up to 32 of the latest memories that need a vector from a model and have room for it.
    private func slotsToEmbed(with wanted: Model) -> [Log.Slot] {
        // A vector has one byte for each dimension, in Base64. A record of that size may have a vector to replace.
        let vectorSize = wanted.dimensions * 4 / 3
        var room = Log.maximumSize - log.size
        var chosen: [Log.Slot] = []
        for slot in log.slots.reversed() where wanted != model || slot.summary.isEmbedded != true {
            if room >= vectorSize + 100 {
                room -= vectorSize + 100
            } else if slot.size < vectorSize {
                continue
            }
            chosen.append(slot)
            if chosen.count == 32 { break }
        }
        return chosen.reversed()
    }

    static func digest(of text: String) -> String {
        String(
            shortDigest(of: text.lowercased().split(whereSeparator: \.isWhitespace).joined(separator: " ")).prefix(20))
    }

    private mutating func remember(_ command: Remember, _ turn: inout Turn) async throws -> Memory {
        let text = try MemoryBank.validated(command.text)
        let digest = MemoryBank.digest(of: text)
        if let known = log.slots.first(where: { $0.summary.digest == digest }) {
            return try await edit(Edit(id: known.id, isInProfile: command.isInProfile ? true : nil), &turn)
        }
        guard log.slots.count < MemoryBank.maximumCount else { throw MemoryBank.full }
        // The id is short, because models must repeat it. An edited memory may still have the id of this text.
        var id = String(digest.prefix(10))
        while log.slot(id) != nil { id = String(shortDigest(of: id).prefix(10)) }
        let memory = Memory(
            id: id, text: text, isInProfile: command.isInProfile, source: command.source, createdAt: turn.now,
            updatedAt: turn.now)
        let conversation = command.source?.conversationID
        if let conversation { try turn.register(asDependentOf: conversation) }
        let sources = [conversation, turn.identity.ownerID].compactMap { $0.map(MemoryBank.digest(ofSource:)) }
        return try put(Record(memory: memory), sources: sources, &turn)
    }

    private static func digest(ofSource id: String) -> String { String(shortDigest(of: id).prefix(12)) }

    private mutating func erase(_ source: EraseData.Source, _ turn: inout Turn) throws {
        let sources: [String]
        switch source {
        case .workflow(let id): sources = [MemoryBank.digest(ofSource: id)]
        case .user(let owners): sources = owners.map(MemoryBank.digest(ofSource:))
        case .everything:
            // The revision must keep increasing, because workers cache their indexes by it.
            if log.revision > 0 { log.removeAll(&turn) }
            return profile.removeAll()
        }
        for slot in log.slots where slot.summary.sources?.contains(where: sources.contains) == true {
            try log.remove(slot.id, &turn)
            profile.removeAll { $0.id == slot.id }
        }
        // The deletion of a user is complete when this command returns.
        if case .user = source { try log.compact(&turn) }
    }

    private mutating func edit(_ edit: Edit, _ turn: inout Turn) async throws -> Memory {
        guard var record = try await log.record(edit.id, turn) else { throw MemoryBank.notFound(edit.id) }
        let old = withProfileStatus(record.memory)
        record.memory.text = try edit.text.map(MemoryBank.validated) ?? old.text
        record.memory.isInProfile = edit.isInProfile ?? old.isInProfile
        guard record.memory != old else { return old }
        let digest = MemoryBank.digest(of: record.memory.text)
        if let other = log.slots.first(where: { $0.summary.digest == digest && $0.id != edit.id }) {
            throw OrchestraError(
                .conflict, "The memory \(other.id) already has this text.", nextStep: "Delete one of them.")
        }
        if record.memory.text != old.text || log.slot(edit.id)?.summary.isEmbedded != true { record.vector = nil }
        record.memory.updatedAt = turn.now
        return try put(record, sources: log.slot(edit.id)?.summary.sources, &turn)
    }

    private mutating func put(_ record: Record, sources: [String]?, _ turn: inout Turn) throws -> Memory {
        let memory = record.memory
        let summary = Summary(
            digest: MemoryBank.digest(of: memory.text), createdAt: memory.createdAt.millisecondsSinceEpoch,
            isEmbedded: record.vector == nil ? nil : true, sources: sources)
        guard try log.put(record, id: memory.id, summary: summary, turn: &turn) else { throw MemoryBank.full }
        profile.removeAll { $0.id == memory.id }
        if memory.isInProfile { profile.append(Fact(id: memory.id, text: memory.text)) }
        while profile.reduce(0, { $0 + $1.text.utf8.count + 20 }) > MemoryBank.maximumProfileSize {
            profile.removeFirst()
        }
        return memory
    }

    private mutating func store(_ embed: Embed, _ turn: inout Turn) async throws {
        if model != embed.model { log.updateSummaries { $0.isEmbedded = nil } }
        model = embed.model
        for item in embed.items {
            guard var summary = log.slot(item.id)?.summary, summary.digest == item.digest, summary.isEmbedded != true,
                var record = try await log.record(item.id, turn)
            else { continue }
            record.vector = item.vector
            summary.isEmbedded = true
            guard try log.put(record, id: item.id, summary: summary, turn: &turn) else { throw MemoryBank.full }
        }
    }

    /// Returns a stored memory with an up-to-date `isInProfile`. Eviction from the profile does not rewrite the record.
    private func withProfileStatus(_ stored: Memory) -> Memory {
        var memory = stored
        memory.isInProfile = profile.contains { $0.id == stored.id }
        return memory
    }

    private static func validated(_ original: String) throws(OrchestraError) -> String {
        let text = original.trimmingWhiteSpace()
        guard (1...Memory.maximumTextSize).contains(text.utf8.count) else {
            throw OrchestraError(
                .invalidArgument,
                "A memory must have 1 to \(Memory.maximumTextSize) bytes, but this one has \(text.utf8.count).",
                nextStep: "Store one short fact in each memory.")
        }
        return text
    }

    private static func notFound(_ id: String) -> OrchestraError {
        OrchestraError(.notFound, "There is no memory with the id \"\(id.prefix(100))\".")
    }

    private static let full = OrchestraError(
        .quotaExceeded,
        "A memory scope can hold at most \(maximumCount) memories, and 8 MiB including their embeddings.",
        nextStep: "Delete memories that are no longer needed.")
}
