import DequeModule
import OrchestraKafka
import OrchestraRecords
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo

/// Tests the batches that a backlog forms.
@Suite struct BacklogBatchTests {
    private let tenant = Tenant(owning: "~slow~a")
    private let start = ContinuousClock.now

    private func time(_ milliseconds: Int64) -> Timestamp { Timestamp(millisecondsSinceEpoch: milliseconds) }

    /// Returns records whose times are equal to their offsets.
    private func events(count: Int64) -> [RecordStreamEvent] {
        (0..<count).map { offset in
            .record(
                ConsumedRecord(
                    topicPartition: TopicPartition(topic: "orders", partition: 0), offset: offset,
                    timestamp: time(offset), key: Bytes("~slow~a".utf8), value: []))
        }
    }

    private func makeBacklog(recordCount: Int64) -> TenantBacklog {
        var records = BacklogRecords(of: tenant, at: ["orders": 0], limits: GrainLimits())
        records.read(events(count: recordCount), from: ["orders": 0])
        return TenantBacklog(records, limits: GrainLimits())
    }

    private func reminder(dueAt milliseconds: Int64) throws -> TimerEntry {
        TimerEntry(dueAt: time(milliseconds), subject: .timer(try GrainID(type: "counter", key: "~slow~a"), name: "r"))
    }

    /// Forms a batch and removes its records, as its commit would. A command is always waiting if `hasCall` is `true`.
    private func takeBatch(from backlog: inout TenantBacklog, sharedOffset: Int64, hasCall: Bool = false) throws
        -> Batch?
    {
        var mailbox = CallMailbox(maximumCount: 10, maximumBytes: 10_000)
        if hasCall {
            let request = GrainCallRequest(
                requestID: "1", grain: try GrainID(type: "counter", key: "~slow~a"), kind: .command, method: "Add",
                payload: [], timeLeft: .seconds(1))
            try mailbox.add(PendingCall(request, deadline: start))
        }
        let conditions = TenantBacklog.Conditions(
            sharedOffsets: ["orders": sharedOffset], mayConsumeRecords: true, mayFireTimers: true,
            timersWaitForRecords: true)
        let batch = backlog.nextBatch(conditions, mailbox: &mailbox)
        backlog.records.remove(batch?.events ?? [])
        return batch
    }

    /// Otherwise the reminder could time out a step whose result is among those records.
    @Test func aReminderWaitsForEarlierRecords() throws {
        var backlog = makeBacklog(recordCount: 0)
        backlog.timers = [try reminder(dueAt: 600)]
        #expect(try takeBatch(from: &backlog, sharedOffset: 1_000) == nil, "the records are still in Kafka")
        backlog.records.read(events(count: 1_000), from: ["orders": 0])
        #expect(try takeBatch(from: &backlog, sharedOffset: 1_000)?.timers.count == 0)
        #expect(try takeBatch(from: &backlog, sharedOffset: 1_000)?.timers.count == 1)
    }

    /// A backlog stays in isolation after its records have run, because few reminders do.
    @Test(arguments: [false, true])
    func aSlowBatchMakesTheNextOnesSmaller(isAfterCrashes: Bool) throws {
        var backlog = makeBacklog(recordCount: 2_000)
        if isAfterCrashes {
            backlog.beginIsolation()
            for _ in 0..<GrainLimits().maximumBatchRecords { _ = try takeBatch(from: &backlog, sharedOffset: 1_000) }
        }
        let slow = try #require(try takeBatch(from: &backlog, sharedOffset: 1_000))
        backlog.turns = .running(slow, since: start)
        backlog.finishTurns(jobs: [], at: start + .seconds(100))
        backlog.turns = .idle
        #expect(
            try (0..<3).map { _ in try takeBatch(from: &backlog, sharedOffset: 1_000)?.recordCount } == [5, 10, 20])
    }

    @Test func everyKindOfInputGetsItsTurnInIsolation() throws {
        var backlog = makeBacklog(recordCount: 1_000)
        backlog.timers = [try reminder(dueAt: 0)]
        backlog.beginIsolation()
        let batches = try (0..<3).compactMap { _ in try takeBatch(from: &backlog, sharedOffset: 1_000, hasCall: true) }
        #expect(
            batches.map { [$0.calls.count, $0.recordCount, $0.timers.count] } == [[1, 0, 0], [0, 1, 0], [0, 0, 1]])
        #expect(batches.map(\.isSuspect) == [false, true, true])
    }

    @Test func aBacklogKeepsItsOffsetInATopicThatTheSiloDoesNotHandle() {
        var partition = Partition(0, knownTypes: [], limits: GrainLimits())
        let offsets = ["slow": ["orders": Int64(5), "retired": 100]]
        partition.install(
            partition.state, at: ["orders": 5, "retired": 5_000], backlogPositions: offsets, ends: ["orders": 5])
        _ = partition.next(at: Now(instant: start, wall: time(0)))
        #expect(partition.nextBacklogRead() == nil)
        #expect(partition.backlogs.offsets(after: Batch()) == offsets)
    }

    @Test func aDrainCommitsTheRestOfASplitBatch() {
        var partition = Partition(0, knownTypes: [], limits: GrainLimits())
        for event: PartitionLifecycle.Event in [.start, .assigned, .revoked, .joined, .claimed, .restored] {
            _ = partition.lifecycle.handle(event)
        }
        partition.drain()
        partition.split(Batch(), leavingBehind: [tenant], finishedJobs: [], at: start)
        guard partition.isDraining, case .run = partition.next(at: Now(instant: start, wall: time(0))) else {
            Issue.record("The rest of the batch has not run.")
            return
        }
    }
}
