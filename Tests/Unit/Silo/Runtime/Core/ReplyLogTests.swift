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

/// Tests that a duplicate request is applied only once, regardless of the requests in between.
@Suite(.timeLimit(.minutes(5))) struct ReplyLogTests {
    /// Returns a generated request ID whose call expires in ten seconds on the test clock.
    private func generatedID(_ bench: PartitionBench, _ number: UInt64, ahead: Duration = .zero) -> String {
        GeneratedRequestID.make(callEnds: bench.clock.wall.advanced(by: .seconds(10) + ahead), random: (0, number))
    }

    private func pages(_ bench: PartitionBench) -> Int { bench.runtime.withPartition { $0.state.replies.pageCount } }

    /// An invoice payment is retried after 15 seconds and 1,302 other deposits.
    @Test func callerChosenIDIsDeduplicatedAfterManyRequests() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let clock = TestClock()
        let first = try PartitionBench(log: log, codec: codec, clock: clock)
        try await first.serve { bench in
            let ada = try bench.grain("ada")
            #expect(try await ada.send(Add(amount: 1_000_000), requestID: "invoice-9") == 1_000_000)
            for number in 0..<1_302 { _ = try await ada.send(Add(amount: 1), requestID: "deposit-\(number)") }
            clock.advance(.seconds(15))
            #expect(try await ada.send(Add(amount: 1_000_000), requestID: "invoice-9") == 1_000_000, "the cached reply")
            #expect(try await bench.total("ada") == 1_001_302, "the payment is applied once")
        }
        let second = try PartitionBench(log: log, codec: codec, clock: clock)
        try await second.serve { (bench: PartitionBench) async throws in
            clock.advance(.seconds(86_000))
            #expect(try await bench.grain("ada").send(Add(amount: 1_000_000), requestID: "invoice-9") == 1_000_000)
            #expect(try await bench.total("ada") == 1_001_302, "deduplication survives a restart")
        }
    }

    @Test func grainAcceptsUnlimitedNumberOfCommands() async throws {
        let bench = try PartitionBench()
        try await bench.serve { bench in
            try await withThrowingTaskGroup(of: Void.self) { group in
                for _ in 0..<64 {
                    group.addTask {
                        let grain = try bench.grain("busy")
                        for _ in 0..<100 { _ = try await grain.send(Add(amount: 1)) }
                    }
                }
                try await group.waitForAll()
            }
            #expect(try await bench.total("busy") == 6_400)
        }
    }

    @Test func callerChosenIDExpiresAfterWindow() async throws {
        let bench = try PartitionBench()
        try await bench.serve { bench in
            let grain = try bench.grain("a")
            #expect(try await grain.send(Add(amount: 1), requestID: "r") == 1)
            _ = try await grain.send(Finish())
            bench.clock.advance(.seconds(86_399))
            #expect(try await grain.send(Add(amount: 1), requestID: "r") == 1, "the reply outlives the grain")
            #expect(try await bench.total("a") == 0)
            bench.clock.advance(.seconds(10))
            try await eventually("the reply has expired") { pages(bench) == 0 }
            #expect(try await grain.send(Add(amount: 5), requestID: "r") == 5)
            bench.clock.advance(.seconds(90_000))
            try await eventually("all replies expire without new input") { pages(bench) == 0 }
        }
    }

    /// New pages reuse the keys of expired pages, so the compacted changelog holds only as many pages as are live at
    /// one time.
    @Test func changelogKeyCountIsBounded() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let clock = TestClock()
        for round in 0..<2 {
            let bench = try PartitionBench(log: log, codec: codec, clock: clock)
            try await bench.serve { (bench: PartitionBench) async throws in
                for number in 0..<200 {
                    clock.advance(.seconds(1))
                    let id = generatedID(bench, UInt64(200 * round + number))
                    #expect(try await bench.grain("a").send(Add(amount: 1), requestID: id) == 200 * round + number + 1)
                }
            }
        }
        let keys = log.records(Topics.state).compactMap(\.key).filter {
            if case .replies = ChangelogKey($0) { true } else { false }
        }
        #expect(keys.count == 400)
        #expect(Set(keys).count < 60, "a reply is kept for 40 s and removed within 5 s after that")
    }

    /// A generated ID is stored only while its call can be retried. After that, the ID is rejected.
    @Test func generatedIDExpiresQuicklyAndIsNeverAppliedTwice() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let clock = TestClock()
        let first = try PartitionBench(log: log, codec: codec, clock: clock)
        let id = generatedID(first, 1)
        let older = GeneratedRequestID.make(callEnds: clock.wall.advanced(by: .seconds(9)), random: (0, 7))
        try await first.serve { bench in
            let grain = try bench.grain("a")
            #expect(try await grain.send(Add(amount: 1), requestID: id) == 1)
            clock.advance(.seconds(30))
            #expect(try await grain.send(Add(amount: 1), requestID: id) == 1)
            clock.advance(.seconds(20))
            try await eventually("the reply has expired") { pages(bench) == 0 }
            await expectCode(.deadlineExceeded) { _ = try await grain.send(Add(amount: 1), requestID: id) }
            #expect(try await grain.send(Add(amount: 1), requestID: generatedID(bench, 2)) == 2, "a new ID works")
        }
        let second = try PartitionBench(log: log, codec: codec, clock: clock)
        try await second.serve { bench in
            let grain = try bench.grain("a")
            await expectCode(.deadlineExceeded) { _ = try await grain.send(Add(amount: 1), requestID: id) }
            await expectCode(.deadlineExceeded) { _ = try await grain.send(Add(amount: 1), requestID: older) }
            #expect(try await bench.total("a") == 2)
        }
    }

    /// A caller whose clock is an hour ahead must not make other callers' requests look expired.
    @Test func callerClockSkewDoesNotAffectOtherCallers() async throws {
        let bench = try PartitionBench()
        try await bench.serve { bench in
            let grain = try bench.grain("a")
            let ahead = generatedID(bench, 1, ahead: .seconds(3_600))
            #expect(try await grain.send(Add(amount: 1), requestID: ahead) == 1)
            bench.clock.advance(.seconds(60))
            #expect(try await grain.send(Add(amount: 1), requestID: generatedID(bench, 2)) == 2)
            bench.clock.advance(.seconds(60))
            try await eventually("the second reply has expired") { pages(bench) == 1 }
            #expect(try await grain.send(Add(amount: 1), requestID: generatedID(bench, 3)) == 3)
            #expect(try await grain.send(Add(amount: 1), requestID: ahead) == 1)
        }
    }

    /// The duplicates arrive concurrently, so some of them share a batch.
    @Test func concurrentDuplicatesAreAppliedOnce() async throws {
        let bench = try PartitionBench()
        try await bench.serve { bench in
            try await withThrowingTaskGroup(of: Int.self) { group in
                for _ in 0..<50 {
                    group.addTask { try await bench.grain("a").send(Add(amount: 3), requestID: "once") }
                }
                for try await reply in group { #expect(reply == 3) }
            }
            #expect(try await bench.total("a") == 3)
        }
    }

    @Test func theGrainsRecordDoesNotGrowWithItsRequests() async throws {
        let bench = try PartitionBench()
        try await bench.serve { bench in
            for number in 0..<50 { _ = try await bench.grain("a").send(Add(amount: 1), requestID: "r\(number)") }
        }
        let sizes = bench.log.records(Topics.state).compactMap { record in
            if case .grain = ChangelogKey(record.key ?? []) { record.value?.count } else { nil }
        }
        #expect(sizes.count == 50)
        #expect(try #require(sizes.max()) <= #require(sizes.min()) + 4)
    }

    /// Without the page, the partition could apply a request twice.
    @Test func aDamagedPageStopsThePartition() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        let first = try PartitionBench(log: log, codec: codec)
        try await first.serve { bench in _ = try await bench.grain("a").send(Add(amount: 1), requestID: "r") }
        let key = ChangelogKey.replies(place: 0, .chosen)
        log.append(ProducerRecord(topic: Topics.state, partition: 0, key: key.bytes, value: [9, 9]))
        let second = try PartitionBench(log: log, codec: codec)
        await second.runtime.run()
        #expect(second.lifecycleState == .stopped)
        await expectCode(.unavailable) { _ = try await second.grain("a").send(Add(amount: 1), requestID: "r") }
    }

    @Test(arguments: [
        "\0requests/", "\0requests/1", "\0requests/x/counter/a", "\0requests/1/counter", "\0requests//", "\0replies/",
        "\0replies/1", "\0replies/x/chosen", "\0replies/1/other", "\0replies/1/chosen/2",
    ])
    func damagedKeysAreUnknown(_ text: String) {
        #expect(ChangelogKey(Bytes(text.utf8)) == .unknown(Bytes(text.utf8)))
    }

    @Test func keysRoundTrip() throws {
        for key in [ChangelogKey.replies(place: .max, .chosen), .replies(place: 0, .generated)] {
            #expect(ChangelogKey(key.bytes) == key)
        }
    }

    @Test func generatedIDsEncodeTheirDeadline() {
        let end = Timestamp(millisecondsSinceEpoch: 1_797_500_000_123)
        let id = GeneratedRequestID.make(callEnds: end, random: (.max, .max))
        #expect(id.utf8.count == 33 && GeneratedRequestID.end(of: id) == end)
        for chosen in ["", "~", "invoice-9", String(id.dropLast()), id + "0", id.uppercased(), "x" + id.dropFirst()] {
            #expect(GeneratedRequestID.end(of: chosen) == nil)
        }
    }
}
