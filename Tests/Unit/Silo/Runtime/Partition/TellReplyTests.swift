import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests how the results of commands sent with `tell` reach the sender.
@Suite(.timeLimit(.minutes(5))) struct TellReplyTests {
    private func makeBench(
        log: MemoryLog = MemoryLog(), codec: MemoryCodec = MemoryCodec(),
        _ configure: (inout GrainLimits) -> Void = { _ in }
    ) throws -> PartitionBench {
        try PartitionBench(log: log, codec: codec, grains: [Counter.self, Teller.self], configure)
    }

    /// Returns the replies that the sender recorded. The second element is the request ID of the first reply.
    private func answers(_ bench: PartitionBench, _ key: String) async throws -> [String] {
        try await OrchestraClient(handler: bench).grain(Teller.self, key: key).query(Teller.PendingReplies()).value
    }

    private func told(_ bench: PartitionBench) throws -> [GrainCommandRecord] {
        try bench.log.records(Topics.commands).map { try bench.codec.read(GrainCommandRecord.self, $0) }
    }

    @Test(arguments: ["added", "added-slowly"])
    func replyReachesSenderOnce(handler: String) async throws {
        let bench = try makeBench()
        let key = "asks-\(handler)"
        try bench.order("add 5 sum \(handler)", key: key)
        try await bench.serve { bench in
            try await eventually("the reply arrives") { try await !answers(bench, key).isEmpty }
            try await bench.idle()
            let taken = try await answers(bench, key)
            #expect(taken.first == "counter/sum: \(handler == "added" ? "5" : "slowly 5")")
            #expect(taken.count == 2)
            #expect(Teller.probe.count(of: "told \(key) \(taken.last ?? "")") == 1, "the ID that tell returned")
        }
        #expect(try told(bench).map(\.kind) == [.command, .reply])
        #expect(try bench.deadLetters.isEmpty)
        // The reply is part of the transaction that consumes the command and changes the counter.
        let reply = try #require(
            bench.log.commits.first { batch in
                batch.records.contains { $0.topic == Topics.commands && $0.key == Bytes(key.utf8) }
            })
        #expect(reply.records.contains { $0.key == Bytes("counter/sum".utf8) })
        #expect(reply.offsets[TopicPartition(topic: Topics.commands, partition: 0)] != nil)
    }

    @Test func failureGoesToSenderInsteadOfDeadLetters() async throws {
        let bench = try makeBench()
        try bench.order("add -1 wrong", key: "blamed")
        try await bench.serve { bench in
            try await eventually("the failure arrives") { try await !answers(bench, "blamed").isEmpty }
            let answer = try #require(try await answers(bench, "blamed").first)
            #expect(answer == "counter/wrong: handlerFailed, counter/wrong: the handler refuses")
        }
        #expect(try told(bench).map(\.kind) == [.command, .failure])
        #expect(try bench.deadLetters.isEmpty)
    }

    @Test func unknownCommandsFail() async throws {
        let bench = try makeBench()
        try bench.order("missing", key: "one")
        try bench.order("fly", key: "two")
        try await bench.serve { bench in
            for key in ["one", "two"] {
                try await eventually("the failure arrives") { try await !answers(bench, key).isEmpty }
                #expect(try await answers(bench, key).first?.contains("unimplemented") == true)
            }
        }
        #expect(try bench.deadLetters.isEmpty)
    }

    @Test func aReplyTooLargeForARecordIsAFailure() async throws {
        let bench = try makeBench { $0.maximumRecordSize = 4_000 }
        try bench.order("recite 100 short", key: "listener")
        try await bench.serve { bench in
            try await eventually("the reply arrives") { try await !answers(bench, "listener").isEmpty }
            try bench.order("recite 5000 long", key: "listener")
            try await eventually("the failure arrives") { try await answers(bench, "listener").count == 3 }
            #expect(try await answers(bench, "listener").first == "teller/short: 100 letters")
            #expect(try await answers(bench, "listener").last?.contains("tooLarge") == true)
        }
    }

    @Test func replyRejectedByKafkaBecomesFailure() async throws {
        let bench = try makeBench()
        let codec = bench.codec
        bench.log.setPoison { record in
            record.topic == Topics.commands
                && (try? codec.read(GrainCommandRecord.self, record.value))?.kind == .reply
        }
        try bench.order("add 1 poisoned", key: "unlucky")
        try await bench.serve { bench in
            try await eventually("the failure arrives") { try await !answers(bench, "unlucky").isEmpty }
            #expect(try await answers(bench, "unlucky").first?.contains("tooLarge") == true)
            #expect(try await bench.total("poisoned") == 0)
        }
        #expect(try bench.deadLetters.isEmpty)
    }

    @Test func abortsAndRestartsCauseNoDuplicates() async throws {
        let log = MemoryLog()
        let codec = MemoryCodec()
        for round in 1...6 {
            let bench = try makeBench(log: log, codec: codec)
            try bench.order("add 1 kept-sum", key: "kept")
            try await bench.serve { bench in
                log.inject(.abort(name: "_TIMED_OUT"), .none, .abort(name: "_TIMED_OUT"))
                try await eventually("the command has run") { (try? await bench.total("kept-sum")) == round }
            }
        }
        let last = try makeBench(log: log, codec: codec)
        try await last.serve { bench in
            try await eventually("all replies arrive") { try await answers(bench, "kept").count == 7 }
            try await bench.idle()
            let taken = try await answers(bench, "kept").filter { $0.hasPrefix("counter") }
            #expect(taken == (1...6).map { "counter/kept-sum: \($0)" })
        }
        #expect(log.aborts > 0)
    }

    @Test func replyToDeletedGrainIsDeadLettered() async throws {
        let bench = try makeBench()
        try bench.order("add 1 late", key: "gone")
        try bench.order("complete", key: "gone")
        try await bench.serve { bench in
            try await eventually("a dead letter is written") { try !bench.deadLetters.isEmpty }
            try await bench.idle()
            #expect(try await bench.total("late") == 1, "the command itself has run")
        }
        let letter = try #require(try bench.deadLetters.first)
        #expect((letter.topic, letter.code) == (Topics.commands, "notFound"))
        #expect(letter.reason.contains("counter/late replied to teller/gone, whose state has been deleted"))
    }

    @Test func aReplyWithoutItsHandlerIsADeadLetter() async throws {
        let bench = try makeBench()
        try bench.order("add 1 x", key: "older")
        let now = Timestamp(millisecondsSinceEpoch: 0)
        let command = GrainCommandRecord(
            requestId: "r", grainType: "counter", grainKey: "x", method: "Add", payload: Bytes(#"{"amount":1}"#.utf8),
            sentBy: "teller/older", sentAt: now, replyTo: "dropped-in-this-version")
        bench.log.append(
            ProducerRecord(
                topic: Topics.commands, partition: 0, key: Bytes("x".utf8), value: try bench.codec.encode(command)))
        try await bench.serve { bench in
            try await eventually("a dead letter is written") { try !bench.deadLetters.isEmpty }
        }
        let letter = try #require(try bench.deadLetters.first)
        #expect(letter.code == "unimplemented")
        #expect(letter.reason.contains("Grain type teller has no handler OnReply(dropped-in-this-version)"))
    }

    @Test func aReplyHandlerThatThrowsIsADeadLetterAfterThreeAttempts() async throws {
        let bench = try makeBench()
        try bench.order("add 1 y refused", key: "thrower")
        try await bench.serve { bench in
            try await eventually("a dead letter is written") { try !bench.deadLetters.isEmpty }
        }
        #expect(Teller.probe.count(of: "refused thrower") == 3)
        #expect(try bench.deadLetters.map(\.code) == ["handlerFailed"])
        #expect(try told(bench).map(\.kind) == [.command, .reply], "a reply never gets a reply")
    }

    @Test(arguments: [
        ("add 1 x nowhere", "unimplemented", #"OnReply("nowhere", to: Add.self)"#),
        ("add 1 x recited", "badConfiguration", "handles replies to Recite, not to Add"),
        ("complete-and-tell", "invalidArgument", "deletes its state and requests a reply"),
    ])
    func invalidTellFailsTurn(order: String, code: String, words: String) async throws {
        let bench = try makeBench()
        try bench.order(order, key: "misuse")
        try await bench.serveUntilIdle()
        let letter = try #require(try bench.deadLetters.first)
        #expect(letter.code == code)
        #expect(letter.reason.contains(words), "\(letter.reason)")
        #expect(try told(bench).isEmpty)
    }

    @Test func malformedRepliesAreDeadLettered() async throws {
        let bench = try makeBench()
        try bench.order("add 1 x", key: "victim")
        let now = Timestamp(millisecondsSinceEpoch: 0)
        var hostile = [GrainCommandRecord]()
        for (method, payload, sender, kind) in [
            ("added", "\"no number\"", "counter/x", CommandRecordKind.reply), ("added", "{", "counter/x", .failure),
            ("added", "1", "no grain", .reply),
        ] {
            hostile.append(
                GrainCommandRecord(
                    requestId: "r", grainType: "teller", grainKey: "victim", method: method,
                    payload: Bytes(payload.utf8), sentBy: sender, sentAt: now, kind: kind, replyTo: "added"))
        }
        for record in hostile {
            bench.log.append(
                ProducerRecord(
                    topic: Topics.commands, partition: 0, key: Bytes("victim".utf8),
                    value: try bench.codec.encode(record)))
        }
        try await bench.serve { bench in
            try await eventually("three dead letters are written") { try bench.deadLetters.count == 3 }
            try await eventually("the valid reply arrives") { try await answers(bench, "victim").count == 2 }
            try await bench.idle()
        }
        #expect(try told(bench).count == hostile.count + 2, "a reply never gets a reply")
    }
}
