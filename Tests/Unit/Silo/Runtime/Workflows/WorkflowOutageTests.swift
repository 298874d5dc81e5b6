import Foundation
import OrchestraKafka
import OrchestraPlacement
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests how workflows recover after their partition was unavailable.
@Suite(.timeLimit(.minutes(5))) struct WorkflowOutageTests {
    struct Payment: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            do {
                return try await context.runAgent(named: "cashier", "100", step: "pay", timeout: .seconds(60))
            } catch {
                return "compensated"
            }
        }
    }

    @Test func timelyResultIsAcceptedAfterOutage() async throws {
        let desk = try WorkflowBench(workflows: [Payment.self])
        try desk.start(Payment())
        try await desk.serve { try await $0.until { $0.waiting == ["pay"] } }
        try desk.answer("w/0", "paid")
        desk.bench.clock.advance(.minutes(10))
        // Delay reads, so that the reminder is due before the first record arrives.
        desk.bench.log.setOperationHook { try? await Task.sleep(for: .milliseconds(20)) }
        let later = try WorkflowBench(after: desk, workflows: [Payment.self])
        try await later.serve { later in
            try await later.until(\.isFinished)
            #expect(try later.state.output == "paid")
        }
    }

    /// A conversation waits for its response in the same way while its silo restarts.
    @Test func changeStreamRetriesWhileSiloIsUnavailable() async throws {
        let desk = try WorkflowBench(workflows: [Payment.self])
        try desk.start(Payment())
        try await desk.serve { desk in
            try await desk.until { $0.waiting == ["pay"] }
            let calls = TestCalls()
            let failures = Locked(1)
            calls.add(desk.bench.runtime, of: 0, desk.bench.partitioner)
            calls.before { _ throws(OrchestraError) in
                let isLost = failures.use { failures in
                    failures -= 1
                    return failures >= 0
                }
                if isLost { throw OrchestraError(.deadlineExceeded, "no silo answers") }
            }
            let workflow = try OrchestraClient(handler: calls).workflow(Payment.self, id: "w")
            var changes = workflow.changes.makeAsyncIterator()
            #expect(try await changes.next()?.status == .running)
        }
    }

    struct Bonus: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            let answer = try await context.requestApproval(
                "Pay it?", approvers: "directors", timeout: .hours(4), onTimeout: .approve, step: "bonus")
            return answer.isApproved ? "paid" : "declined"
        }
    }

    /// During the outage, an approver had no way to reject the request.
    @Test(arguments: [true, false])
    func approvalTimeoutIsExtendedAfterOutage(isDeclined: Bool) async throws {
        let desk = try WorkflowBench(workflows: [Bonus.self])
        try desk.start(Bonus())
        try await desk.serve { try await $0.until { $0.waiting == ["bonus"] } }
        desk.bench.clock.advance(.hours(5))
        let later = try WorkflowBench(after: desk, workflows: [Bonus.self])
        try await later.serve { later in
            try await later.until { _ in try later.state.execution.pendingSteps.first?.isExtended == true }
            let dueAt = try #require(try later.state.execution.pendingSteps.first).dueAt
            #expect(dueAt.duration(since: later.bench.clock.wall) == .hours(1), "the extension is capped at one hour")
            let document = try await later.workflow.query(GetDocument(untilFinished: false)).value
            #expect(!String(decoding: document.bytes, as: UTF8.self).contains("outage"), "nothing has failed")
            if isDeclined { _ = try await later.workflow.send(SubmitApproval(step: 0, Approval(isApproved: false))) }
            later.bench.clock.advance(.hours(2))
            #expect(try await later.finished().output == (isDeclined ? "declined" : "paid"))
        }
    }

    /// For example, an approver rejects a request during a handoff, just before the request times out.
    @Test func queuedCallsRunBeforeReminders() async throws {
        let bench = try PartitionBench()
        try bench.order("ring 1000", key: "a")
        try await bench.serveUntilIdle()
        let next = try PartitionBench(log: bench.log, codec: bench.codec, clock: bench.clock)
        let call = Task { try await next.grain("a").send(Add(amount: 1)) }
        try await eventually("the call waits") { !next.runtime.withPartition { $0.mailbox.isEmpty } }
        bench.clock.advance(.milliseconds(1_500))
        try await next.serve { next in
            #expect(try await call.value == 1)
            try await eventually("the reminder has fired") { try await next.total("a") == 1_001 }
        }
    }

    @Test func stepDoesNotTimeOutWhileResultWaitsForRegistry() async throws {
        let codec = MemoryCodec(needsFetching: true)
        let desk = WorkflowBench(
            try PartitionBench(codec: codec, grains: [Counter.self, WorkflowGrain.self], workflows: [Payment.self]))
        try desk.start(Payment())
        try await desk.serve { desk in
            try await eventually("the task is scheduled") { !desk.bench.log.records(Topics.agentTasks).isEmpty }
            codec.isReachable = false
            try desk.answer("w/0", "paid")
            try await eventually("the result waits") {
                desk.bench.runtime.withPartition { $0.recordsBlockedUntil } != nil
            }
            for _ in 0..<3 {
                let fetches = codec.fetches
                desk.bench.clock.advance(.minutes(1))
                try await eventually("the schema fetch is retried") { codec.fetches > fetches }
            }
            codec.isReachable = true
            desk.bench.clock.advance(.seconds(2))
            #expect(try await desk.finished().output == "paid")
        }
    }

    struct Naps: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            try await withThrowingTaskGroup(of: String.self) { group in
                for seconds in [120, 60] {
                    group.addTask {
                        try await context.sleep(for: .seconds(seconds), step: "\(seconds)")
                        return "\(seconds)"
                    }
                }
                return try await group.reduce(into: []) { $0.append($1) }.joined(separator: " ")
            }
        }
    }

    @Test func timersDueDuringOutageFireInOrder() async throws {
        let desk = try WorkflowBench(workflows: [Naps.self])
        try desk.start(Naps())
        try await desk.serve { desk in
            try await desk.until { $0.waiting == ["120", "60"] }
            desk.bench.clock.advance(.minutes(10))
            #expect(try await desk.finished().output == "60 120")
        }
    }

    struct Booking: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            do {
                return try await context.runAgent(named: "clerk", "book", step: "book")
            } catch {
                for word in ["release", "refund", "mail"] {
                    _ = try await context.runAgent(named: "clerk", word, step: word)
                }
                throw error
            }
        }
    }

    private func cancelBooking(_ desk: WorkflowBench) async throws {
        try await desk.until { $0.waiting == ["book"] }
        _ = try await desk.workflow.send(CancelWorkflow(reason: "rain"))
        try await desk.until { $0.waiting == ["release"] }
    }

    @Test func cancelledWorkflowCompensatesAfterOutage() async throws {
        let desk = try WorkflowBench(workflows: [Booking.self])
        try desk.start(Booking())
        try await desk.serve { desk in
            try await cancelBooking(desk)
        }
        desk.bench.clock.advance(.seconds(70))
        let later = try WorkflowBench(after: desk, workflows: [Booking.self])
        try await later.serve { later in
            try await later.work({ $0.input }) { $0.isFinished }
            #expect(try later.state.status == .cancelled)
            #expect(try later.tasks.map(\.input) == ["book", "release", "refund", "mail"])
        }
    }

    /// Otherwise the workflow would never finish on a partition that is always slow.
    @Test func cancellationGracePeriodIsExtendedOnlyOnce() async throws {
        let desk = try WorkflowBench(workflows: [Booking.self])
        try desk.start(Booking())
        try await desk.serve { desk in
            try await cancelBooking(desk)
            let cancelledAt = try desk.state.execution.cancelledAt
            desk.bench.clock.advance(.seconds(70))
            try await desk.until { _ in try desk.state.execution.cancelledAt != cancelledAt }
            #expect(try desk.state.status == .running)
            desk.bench.clock.advance(.seconds(70))
            try await desk.until { $0.status == .cancelled }
        }
    }

    // MARK: Workflows that crash silos

    /// Creates the next owner of a workflow's partition. The previous owner crashed while it processed the agent's
    /// result in isolation.
    ///
    /// The first step of `workflow` must be named "pay".
    private func successor(of workflow: some Workflow = Payment(), crashCount: Int32) async throws -> WorkflowBench {
        let workflows: [any Workflow.Type] = [type(of: workflow)]
        let desk = try WorkflowBench(workflows: workflows)
        try desk.start(workflow)
        try await desk.serve { try await $0.until { $0.waiting.first == "pay" } }
        try desk.answer("w/0", "paid")
        let log = desk.bench.log
        let codec = desk.bench.codec
        let clock = desk.bench.clock
        let last = log.records(Topics.state).last { $0.key == ChangelogKey.progress.bytes }
        var progress = try codec.read(PartitionProgress.self, last)
        progress.suspects = [
            SuspectInput(input: "\(Topics.agentResults)[0]@0", crashCount: crashCount, silo: "silo-1", generation: 1)
        ]
        let claim = PartitionClaim(
            silo: "silo-1", generation: 1, transactionalId: "silo-1", claimedAt: clock.wall, position: 0, crashCount: 0)
        for (key, value) in [
            (ChangelogKey.progress, try codec.encode(progress)), (.claim(silo: "silo-1"), try codec.encode(claim)),
        ] { log.append(ProducerRecord(topic: Topics.state, partition: 0, key: key.bytes, value: value)) }
        var succession = log.immediateFencing
        succession.ended = ["silo-1"]
        return WorkflowBench(
            try PartitionBench(
                log: log, codec: codec, clock: clock, grains: [Counter.self, WorkflowGrain.self], nodeID: "silo-2",
                succession: succession, workflows: workflows))
    }

    struct Delivery: Workflow {
        func run(_ context: WorkflowContext) async throws -> String {
            async let receipt = context.runAgent(named: "cashier", "100", step: "pay")
            async let address: String = context.waitForSignal("address", timeout: .hours(1))
            return try await "\(receipt), \(address)"
        }
    }

    /// Regression test: the workflow used to be checked every minute, and each check caused a commit.
    @Test func suspendedWorkflowWithSignalStaysIdleUntilResumed() async throws {
        let later = try await successor(of: Delivery(), crashCount: 2)
        try await later.serve { later in
            try await later.until { $0.status == .suspended }
            _ = try await later.workflow.send(DeliverSignal("address", "Rome"))
            later.bench.clock.advance(.hours(2))
            try await eventually("no reminder is scheduled") {
                try later.bench.committed(GrainID(type: WorkflowGrain.type, key: "w"))?.timers.isEmpty == true
            }
            _ = try await later.workflow.send(ResumeWorkflow())
            #expect(try await later.finished().output == "paid, Rome")
        }
    }

    /// For example, the workflow function traps when it receives the agent's result.
    @Test func workflowThatCrashesSilosIsSuspendedWithoutDataLoss() async throws {
        let later = try await successor(crashCount: 2)
        try await later.serve { later in
            try await later.until { $0.status == .suspended }
            #expect(
                try await later.status().error?.contains("Every silo that ran the workflow's function has crashed")
                    == true)
            later.bench.clock.advance(.minutes(10))
            try await later.bench.idle()
            #expect(try await later.status().status == .suspended, "there is no automatic retry")
            _ = try await later.workflow.send(ResumeWorkflow())
            #expect(try await later.finished().output == "paid")
        }
        #expect(try later.bench.deadLetters.isEmpty)
    }

    @Test func poisonMessageThatCannotBeJournaledIsDeadLettered() async throws {
        let later = try await successor(crashCount: 2)
        let workflow = Bytes("workflow/w".utf8)
        later.bench.log.setPoison { $0.key == workflow && $0.value != nil }
        try await later.serve { try await $0.bench.idle() }
        #expect(try later.bench.deadLetters.map(\.code) == ["tooLarge"])
    }

    /// The crashes continued without the workflow function running, so the function is not their cause.
    @Test func inputThatCrashesSiloWithoutFunctionIsDeadLettered() async throws {
        let later = try await successor(crashCount: 4)
        try await later.serve { later in
            try await later.bench.idle()
            #expect(try await later.status().status == .running)
        }
        #expect(try later.bench.deadLetters.map(\.topic) == [Topics.agentResults])
    }

    struct Thinker: Workflow {
        static let mayContinue = Locked(false)

        func run(_ context: WorkflowContext) async throws -> String {
            while !Self.mayContinue.value { usleep(1_000) }
            return "thought"
        }
    }

    /// The function traps after the turn has stopped waiting for it, so each turn commits before the silo crashes.
    @Test func functionThatCrashesSilosAfterDelayIsSuspended() async throws {
        let desk = try WorkflowBench(workflows: [Thinker.self])
        try desk.start(Thinker())
        try await desk.serve { desk in
            defer { Thinker.mayContinue.use { $0 = true } }
            for count in 1...5 {
                try await desk.until { _ in
                    // The function may have to wait for a thread, in which case a reminder checks it again.
                    desk.bench.clock.advance(.milliseconds(3))
                    return try desk.state.execution.longRuns == Int32(count)
                }
                // Simulate a takeover by the next silo.
                desk.evict()
                desk.bench.clock.advance(.minutes(1))
            }
            try await desk.until { $0.status == .suspended }
            #expect(try await desk.status().error?.contains("started 5 times and never became idle") == true)
            desk.bench.clock.advance(.minutes(10))
            try await desk.bench.idle()
            #expect(try await desk.status().status == .suspended, "there is no automatic retry")
            Thinker.mayContinue.use { $0 = true }
            _ = try await desk.workflow.send(ResumeWorkflow())
            #expect(try await desk.finished().output == "thought")
        }
    }

    private static let now = Timestamp(millisecondsSinceEpoch: 1_000_000)
    private static let place = TopicPartition(topic: "orders", partition: 0)

    private static func order(_ offset: Int64) -> RecordStreamEvent {
        .record(ConsumedRecord(topicPartition: place, offset: offset, timestamp: now, key: [], value: []))
    }

    /// Creates a partition whose previous owners crashed soon after starting. One order must be processed before its
    /// reminders.
    ///
    /// `suspects` lists the reminders that those owners were running in isolation when they crashed.
    private func inherited(timers: [String], suspects: [TimerEntry] = []) throws -> Partition {
        let now = Self.now
        var partition = Partition(0, knownTypes: [Counter.type], limits: GrainLimits())
        let claim = PartitionClaim(
            silo: "silo-1", generation: 1, transactionalId: "silo-1", claimedAt: now, position: 3, crashCount: 1)
        let record = GrainStateRecord(
            version: 1, committedAt: now, codec: .json, state: [],
            timers: timers.map { GrainTimer(name: $0, dueAt: now) })
        var progress = PartitionProgress(sequence: 9, nextOffsets: ["orders": 7], lastTime: now + .seconds(2))
        progress.suspects = suspects.compactMap { timer in
            var batch = Batch()
            batch.timers = [timer]
            return batch.inputName.map { SuspectInput(input: $0, crashCount: 0, silo: "silo-1", generation: 1) }
        }
        for item: RestoredItem in [
            .progress(progress), .claim(silo: "silo-1", claim, offset: 1),
            .grain(try GrainID(type: "counter", key: "a"), .readable(record)),
        ] { partition.state.restore(item) }
        var succession = MemoryLog().immediateFencing
        succession.ended = ["silo-1"]
        #expect(partition.countCrashes(succession) == 2)

        var own = claim
        own.silo = "silo-2"
        own.crashCount = 2
        partition.state.restore(.claim(silo: "silo-2", own, offset: 2))
        var restored = partition.takeState()
        restored.finishRestore()
        partition.install(restored, at: ["orders": 7], ends: ["orders": 8])
        _ = try partition.beginService(as: "silo-2")
        return partition
    }

    /// Records are processed before the reminder, so the owners made progress before they crashed.
    @Test func reminderThatCrashesOwnersRunsInIsolation() throws {
        var partition = try inherited(timers: ["ring"])
        let moment = Now(instant: .now, wall: Self.now + .seconds(5))
        guard case .wait = partition.next(at: moment) else {
            Issue.record("the reminder did not wait for the earlier record")
            return
        }
        // Kafka never reports the end of a topic that is written continuously. A reported end also stops at the first
        // open transaction, which another program may hold open for a long time.
        for event in [
            RecordStreamEvent.endOfPartition(Self.place, nextOffset: 8), .endOfPartition(Self.place, nextOffset: 7),
            Self.order(7),
        ] {
            var partition = partition
            partition.enqueue([event])
            guard case .run(let first) = partition.next(at: moment) else {
                Issue.record("\(event) was not processed")
                continue
            }
            #expect(first.timers.isEmpty)
            _ = partition.publishPositions(of: first, at: moment.instant)
            guard case .run(let second) = partition.next(at: moment) else {
                Issue.record("the reminder did not fire after \(event)")
                continue
            }
            #expect(second.isSuspect && second.timers.count == 1)
        }
    }

    /// Thousands of reminders may be due after an outage. Here, three are due repeatedly while orders keep arriving.
    ///
    /// - Parameter hasSuspect: Whether an owner crashed on a reminder that was later rescheduled, and so never recurs.
    @Test(arguments: [false, true]) func isolatedRemindersDoNotStarveRecords(_ hasSuspect: Bool) throws {
        let moved = TimerEntry(
            dueAt: Self.now - .seconds(1), subject: .timer(try GrainID(type: "counter", key: "a"), name: "d"))
        var partition = try inherited(timers: ["a", "b", "c"], suspects: hasSuspect ? [moved] : [])
        let moment = Now(instant: .now, wall: Self.now + .seconds(5))
        let origin = BatchOrigin(
            partition: 0, partitioner: try Partitioner(partitionCount: 1), nodeID: "silo-2", limits: GrainLimits(),
            codec: MemoryCodec())
        var timers: [Int] = []
        for offset: Int64 in 7..<227 {
            partition.enqueue([Self.order(offset)])
            guard case .run(let batch) = partition.next(at: moment) else {
                Issue.record("no batch ran after \(timers)")
                return
            }
            timers.append(batch.timers.count)
            #expect(batch.recordCount > 0 || batch.timers.count == 1 && batch.isSuspect)
            let progress = PartitionProgress(
                sequence: offset, nextOffsets: batch.positions(from: partition.processedOffsets), lastTime: moment.wall,
                suspects: partition.state.progress?.suspects ?? [])
            var output = BatchOutput(progress: progress, replies: partition.state.replies.vacancies)
            try output.assemble(
                [], PreparedBatch(GrainCatalog([], codec: origin.codec, limits: origin.limits)), consumed: 1,
                origin: origin)
            _ = partition.publish(output, of: batch)
        }
        #expect(timers == (0..<200).map { $0 % 2 } + Array(repeating: 3, count: 20))
    }
}
