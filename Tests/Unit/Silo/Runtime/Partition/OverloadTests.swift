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

/// Tests that large replies and slow turns do not cause other callers to lose work.
@Suite(.timeLimit(.minutes(5))) struct OverloadTests {
    @Test func largeRepliesAreSpreadOverRecordsThatKafkaAccepts() throws {
        let limits = GrainLimits()
        let now = Timestamp(millisecondsSinceEpoch: 1)
        let grain = try GrainID(type: "counter", key: "c")
        let large = Bytes(repeating: 7, count: 700_000)
        var log = ReplyLog()
        // The second commit reuses the keys of the expired pages and allocates additional ones.
        for count in [10, 30] {
            let replies = (0..<count).map { CompletedReply(requestID: "\($0)", reply: large, lifetime: .window) }
            let vacancies = log.vacancies
            let pages = RecordedReplies.pages([(grain, replies)], at: now, limits: limits)
                .map { ReplyPage(vacancies.key($0.index, $0.ids), $0.replies) }
            #expect(pages.allSatisfy { $0.footprint < limits.maximumRecordSize })
            #expect(Set(pages.map(\.key)) == Set(pages.indices.map { .replies(place: Int64($0), .chosen) }))
            for page in pages { log.add(page) }
            var open = ReplyLog.OpenPages()
            for reply in replies {
                let memory = log.recall(reply.requestID, "Add", of: grain, at: now, forgotten: now, open: &open)
                #expect(memory != nil)
            }
            for page in pages { log.forget(page.key) }
        }
    }

    @Test(arguments: [(1, WorkflowStatus.running), (5, .failed)])
    func aStartThatTimesOutIsNotLost(timeouts: Int, expected: WorkflowStatus) async throws {
        let bench = try PartitionBench(grains: [WorkflowGrain.self])
        let context = bench.runtime.context
        let event = WorkflowStartEvent(workflowId: "w", workflow: "summarize", input: "text", acceptedAt: .now)
        let record = ConsumedRecord(
            topicPartition: TopicPartition(topic: Topics.workflowStartEvents, partition: 0), offset: 0,
            timestamp: .now, key: Bytes("w".utf8), value: try bench.codec.encode(event))
        var prepared = PreparedBatch(context.catalog)
        prepared.add(record, try await context.catalog.disposition(of: record, at: context.origin), poisonError: nil)
        let (grain, inputs) = try #require(prepared.grouped().first)
        var job = GrainJob(
            grain: grain, kind: try #require(context.catalog.kinds[grain.type]), committed: nil, live: nil,
            inputs: inputs, now: .now, sequence: 1, calls: TurnCalls(handler: bench, now: { .now }))
        for _ in 0..<timeouts { job.abandonTurn() }
        await job.run { _ in }
        #expect((job.commit()?.live as? WorkflowGrain)?.storedState.status == expected)
    }

    @Test func aLateCommandDoesNotDecodeItsGrain() throws {
        let bench = try PartitionBench(grains: [Counter.self])
        let catalog = bench.runtime.context.catalog
        let grain = try GrainID(type: Counter.type, key: "~slow~a")
        let request = GrainCallRequest(
            requestID: "late", grain: grain, kind: .command, method: Add.name,
            payload: try MessageCoding.encode(Add(amount: 1)), timeLeft: .seconds(30))
        var batch = Batch()
        batch.calls = [PendingCall(request, deadline: .now + .seconds(30))]
        var prepared = PreparedBatch(catalog)
        prepared.addCallsAndTimers(of: batch)
        let calls = TurnCalls(handler: bench, now: { .now })
        _ = calls.timeShares.admitsCommand(of: Tenant(owning: grain.key)) { .now - .seconds(5) }
        // Decoding this state would quarantine the grain.
        let record = GrainStateRecord(version: 1, committedAt: .now, codec: .json, state: Bytes("not JSON".utf8))
        var job = GrainJob(
            grain: grain, kind: try #require(catalog.kinds[grain.type]), committed: .readable(record), live: nil,
            inputs: try #require(prepared.grouped().first).inputs, now: .now, sequence: 2, calls: calls)
        _ = job.runImmediately()
        guard case .rejected(let error) = job.verdicts.first else { throw TestFailure("The command was not refused.") }
        #expect(error.code == .unavailable)
    }

    @Test(arguments: [("~slow~a", 2), ("without a tenant", 5)])
    func aBatchStartsATenantsCommandsForALimitedTime(key: String, expectedCount: Int) async throws {
        let bench = try PartitionBench()
        let catalog = bench.runtime.context.catalog
        var batch = Batch()
        batch.calls = try (0..<5).map { number in
            let request = GrainCallRequest(
                requestID: "\(number)", grain: try GrainID(type: Counter.type, key: key), kind: .command,
                method: Add.name, payload: try MessageCoding.encode(Add(amount: 1)), timeLeft: .seconds(30))
            return PendingCall(request, deadline: .now + .seconds(30))
        }
        var prepared = PreparedBatch(catalog)
        prepared.addCallsAndTimers(of: batch)
        let (grain, inputs) = try #require(prepared.grouped().first)
        let clock = Mutex(ContinuousClock.now)
        var job = GrainJob(
            grain: grain, kind: try #require(catalog.kinds[grain.type]), committed: nil, live: nil, inputs: inputs,
            now: .now, sequence: 1, calls: TurnCalls(handler: bench, now: { clock.withLock { $0 } }))
        await job.run(
            beforeTurn: { _ in
                clock.withLock { $0 += .milliseconds(600) }
                return nil
            }, sleeping: { _ in })
        #expect(job.replies.count == expectedCount)
    }

    @Test func rejectsOverlongCronExpression() {
        let cron = String(repeating: "*,", count: 500_000) + "* 0 1 1 *"
        #expect(throws: OrchestraError.self) { try CronTimes(cron, timeZone: nil) }
    }
}
