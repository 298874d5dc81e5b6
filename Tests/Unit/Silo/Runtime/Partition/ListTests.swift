import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests durable lists.
@Suite(.timeLimit(.minutes(5))) struct ListTests {
    /// Appends strings to a list, and reads them back within its turns.
    struct Diary: Grain, Codable {
        static let type: GrainType = "diary"
        static let days = DurableList<String>("days")

        var lastCount = 0

        struct Write: GrainCommand {
            typealias Reply = Int
            var texts: [String]
            var fails = false
        }

        struct ReadInTurn: GrainCommand {
            typealias Reply = [String]
            var first: Int
            var limit: Int
            var new: String?
        }

        struct End: GrainCommand {
            typealias Reply = NoReply
        }

        static let handlers = Handlers<Self> {
            days
            Command(Write.self) { diary, write, turn in
                for text in write.texts { try turn.append(text, to: days) }
                if write.fails { throw TestHandlerError() }
                diary.lastCount = turn.count(of: days)
                return diary.lastCount
            }
            Command(ReadInTurn.self) { _, read, turn in
                if let new = read.new { try turn.append(new, to: days) }
                return try await turn.elements(of: days, from: read.first, limit: read.limit).elements
            }
            Command(End.self) { _, _, turn in
                turn.deleteState()
                return NoReply()
            }
        }
    }

    private func diary(_ bench: PartitionBench) throws -> GrainReference<Diary> {
        try OrchestraClient(handler: bench).grain(Diary.self, key: "d")
    }

    private func makeBench(_ log: MemoryLog = MemoryLog(), _ codec: MemoryCodec = MemoryCodec()) throws
        -> PartitionBench
    {
        try PartitionBench(log: log, codec: codec, grains: [Diary.self])
    }

    @Test func standbyReplicatesListAndTakesOver() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let standby = try PartitionBench(
            log: log, codec: codec, grains: [Diary.self], nodeID: "silo-2", isAssigned: false)
        try await standby.serve { (standby: PartitionBench) async throws in
            try await makeBench(log, codec).serve { owner in
                for text in ["a", "b"] { _ = try await diary(owner).send(Diary.Write(texts: [text])) }
                let bytes = owner.runtime.withPartition { $0.state.lists.bytes }
                try await eventually("the standby has caught up") {
                    standby.runtime.withPartition { $0.state.lists.bytes } == bytes
                }
            }
            await standby.runtime.assign()
            #expect(try await diary(standby).send(Diary.ReadInTurn(first: 0, limit: 9, new: "c")) == ["a", "b", "c"])
        }
    }

    @Test func elementsArePagedAndSurviveRestart() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        try await makeBench(log, codec).serve { bench in
            let diary = try diary(bench)
            for day in 0..<25 {
                #expect(try await diary.send(Diary.Write(texts: ["\(day)a", "\(day)b"])) == 2 * day + 2)
            }
            await expectCode(.handlerFailed) { _ = try await diary.send(Diary.Write(texts: ["x"], fails: true)) }
        }
        let all = (0..<25).flatMap { ["\($0)a", "\($0)b"] }
        try await makeBench(log, codec).serve { bench in
            let diary = try diary(bench)
            var read: [String] = []
            var next: Int? = 0
            while let first = next {
                let page = try await diary.elements(of: Diary.days, from: first, limit: 7).page
                #expect(page.count == 50 && page.first == first)
                read += page.elements
                next = page.next
            }
            #expect(read == all)
            #expect(try await diary.elements(of: Diary.days, from: 49).page.elements == ["24b"])
            #expect(try await diary.elements(of: Diary.days, from: 50).page.elements.isEmpty)
            // A turn sees its own appends.
            #expect(try await diary.send(Diary.ReadInTurn(first: 48, limit: 9, new: "new")) == ["24a", "24b", "new"])
            #expect(try await diary.send(Diary.ReadInTurn(first: 50, limit: 9, new: "newer")) == ["new", "newer"])
            #expect(try await diary.send(Diary.ReadInTurn(first: 51, limit: 1, new: nil)) == ["newer"])
        }
    }

    /// A commit writes only the new elements.
    @Test func commitSizeIsIndependentOfListLength() async throws {
        let bench = try makeBench()
        try await bench.serve { bench in
            for _ in 0..<40 {
                _ = try await diary(bench).send(Diary.Write(texts: [String(repeating: "x", count: 500)]))
            }
        }
        let sizes = bench.log.records(Topics.state).suffix(4).compactMap { $0.value?.count }
        #expect(try #require(sizes.max()) < 700, "\(sizes)")
    }

    @Test func listIsDeletedWithGrain() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let bench = try makeBench(log, codec)
        try await bench.serve { bench in
            let diary = try diary(bench)
            for _ in 0..<5 { _ = try await diary.send(Diary.Write(texts: ["old"])) }
            _ = try await diary.send(Diary.End())
            #expect(try await diary.elements(of: Diary.days).page.count == 0)
            // A recreated grain has a new list, even while the old list is still being deleted.
            #expect(try await diary.send(Diary.Write(texts: ["new"])) == 1)
            try await eventually("the old elements are deleted") {
                bench.runtime.withPartition { $0.state.lists.lists.count } == 1
            }
        }
        var live: [Bytes: Bytes] = [:]
        for record in log.records(Topics.state) { live[record.key ?? []] = record.value }
        let kept = live.keys.filter { if case .elements = ChangelogKey($0) { true } else { false } }
        #expect(kept.count == 1)
        try await makeBench(log, codec).serve { (bench: PartitionBench) async throws in
            #expect(try await diary(bench).elements(of: Diary.days).page.elements == ["new"])
        }
    }

    /// The silo crashes after the commit that deletes the grain, but before the commits that delete its elements.
    @Test func nextOwnerDeletesOrphanedElements() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        try await makeBench(log, codec).serve { bench in
            _ = try await diary(bench).send(Diary.Write(texts: ["a", "b"]))
        }
        let grain = try GrainID(type: Diary.type, key: "d")
        log.append(ProducerRecord(topic: Topics.state, partition: 0, key: ChangelogKey.grain(grain).bytes, value: nil))
        try await makeBench(log, codec).serve { bench in
            try await eventually("the elements are deleted") {
                bench.runtime.withPartition { $0.state.lists.bytes } == 0
            }
            #expect(try await diary(bench).elements(of: Diary.days).page.count == 0)
        }
    }

    @Test func rejectsInvalidUse() async throws {
        try await makeBench().serve { bench in
            let diary = try diary(bench)
            let stranger = DurableList<String>("nights")
            await expectCode(.unimplemented) { _ = try await diary.elements(of: stranger) }
            let huge = String(repeating: "x", count: 5 << 20)
            await expectCode(.tooLarge) { _ = try await diary.send(Diary.Write(texts: [huge])) }
        }
        struct Twice: Grain, Codable {
            static let type: GrainType = "twice"
            static let handlers = Handlers<Self> {
                Diary.days
                Diary.days
            }
        }
        #expect(throws: OrchestraError.self) { try TypedKind(Twice.self) }
    }

    @Test func keysRoundTrip() throws {
        let list = ListID(grain: try GrainID(type: "counter", key: "a/b/\u{1F600}"), name: "notes", life: .max)
        let key = ChangelogKey.elements(list, first: 7)
        #expect(ChangelogKey(key.bytes) == key)
        for text in ["\0list/", "\0list/1/2/notes", "\0list/x/2/notes/counter/a", "\0list/1/2/notes/counter"] {
            #expect(ChangelogKey(Bytes(text.utf8)) == .unknown(Bytes(text.utf8)))
        }
    }
}
