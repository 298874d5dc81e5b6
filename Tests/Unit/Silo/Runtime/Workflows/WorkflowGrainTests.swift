import OrchestraKafka
import OrchestraRecords
import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests the workflow grain in a running partition.
@Suite(.timeLimit(.minutes(5))) struct WorkflowGrainTests {
    struct TwoSteps: Workflow {
        static let name = "two-steps"
        var text: String

        func run(_ context: WorkflowContext) async throws -> String {
            let notes = try await context.runAgent(named: "reader", text, step: "notes", timeout: .seconds(60))
            return try await context.runAgent(named: "writer", notes, step: "summary", timeout: .seconds(120))
        }
    }

    private func bench() throws -> PartitionBench {
        try PartitionBench(
            grains: [WorkflowGrain.self], workflows: [Summarize.self, TwoSteps.self])
    }

    private func start(
        _ bench: PartitionBench, _ workflow: String, id: String = "w", key: String? = nil, input: String = "the text"
    ) throws {
        let event = WorkflowStartEvent(
            workflowId: id, workflow: workflow, input: input, inputDigest: "digest", acceptedAt: bench.clock.wall,
            gateway: "gateway-1", traceParent: "trace")
        bench.log.append(
            ProducerRecord(
                topic: Topics.workflowStartEvents, partition: 0, key: Bytes((key ?? id).utf8),
                value: try bench.codec.encode(event)))
    }

    private func finish(
        _ bench: PartitionBench, task: String, workflow: String = "w", outcome: AgentOutcome = .succeeded,
        output: String = "done",
        error: String? = nil, attempts: Int32 = 1, retryAfter: Duration? = nil, code: OrchestraError.Code? = nil
    ) throws {
        let now = bench.clock.wall
        let result = AgentResult(
            taskId: try bench.taskID(task), workflowId: workflow, agent: "reader", worker: "agent-1", outcome: outcome,
            output: output,
            functions: [FunctionOutput(plugin: "Text", function: "Statistics", output: "3 words")], error: error,
            model: "local", attempts: attempts, startedAt: now, finishedAt: now,
            retryAfterMilliseconds: retryAfter?.wholeMilliseconds, errorCode: code?.rawValue)
        bench.log.append(
            ProducerRecord(
                topic: Topics.agentResults, partition: 0, key: Bytes(workflow.utf8),
                value: try bench.codec.encode(result)))
    }

    private func tasks(_ bench: PartitionBench, of pool: AgentPool = .default) throws -> [AgentTask] {
        try bench.log.records(pool.topic).map {
            try bench.codec.read(AgentTask.self, $0)
        }
    }

    /// Returns the delay before the workflow retries its task, or `nil` if no retry is scheduled.
    private func pause(_ bench: PartitionBench) throws -> Duration? {
        try WorkflowBench(bench).state.execution.pendingSteps.first?.retryAt?.duration(since: bench.clock.wall)
    }

    private func isAwaited(_ bench: PartitionBench, _ task: AgentTask) async throws -> Bool {
        try await OrchestraClient(handler: bench).grain(WorkflowGrain.self, key: "w")
            .query(AwaitsTask(task: task.taskId, attempts: task.attempts)).value
    }

    private func status(_ bench: PartitionBench, newerThan: UInt64? = nil) async throws -> WorkflowSnapshot {
        try await OrchestraClient(handler: bench).grain(WorkflowGrain.self, key: "w").query(
            GetStatus(), newerThan: newerThan
        )
        .value
    }

    @Test func untilFinishedQueryWaitsForCompletion() async throws {
        let bench = try bench()
        try start(bench, "summarize")
        try await bench.serve { bench in
            try await bench.idle()
            let workflow = try OrchestraClient(handler: bench).grain(WorkflowGrain.self, key: "w")
            await expectCode(.deadlineExceeded) {
                _ = try await workflow.query(GetStatus(untilFinished: true), timeout: .milliseconds(50))
            }
            async let end = workflow.query(GetStatus(untilFinished: true))
            try await eventually("the query waits") { bench.waitingQueries == 1 }
            try finish(bench, task: try tasks(bench)[0].taskId)
            #expect(try await end.value.status == .completed)
            #expect(try await workflow.query(GetStatus(untilFinished: true)).value.status == .completed)
        }
    }

    @Test func theDocumentIsTheSnapshotAsJSON() async throws {
        let bench = try bench()
        try start(bench, "summarize")
        try await bench.serve { bench in
            try await bench.idle()
            let workflow = try OrchestraClient(handler: bench).grain(WorkflowGrain.self, key: "w")
            let running = try await workflow.query(GetDocument(untilFinished: false)).value
            #expect(String(decoding: running.bytes, as: UTF8.self).contains(#""status":"running","result":null"#))
            async let end = workflow.query(GetDocument(untilFinished: true))
            try await eventually("the query waits") { bench.waitingQueries == 1 }
            try finish(bench, task: try tasks(bench)[0].taskId)
            let document = try await end.value
            let snapshot = try await status(bench)
            let text = String(decoding: document.bytes, as: UTF8.self)
            #expect(text.contains(#""status":"completed""#) && text.contains(#""output":"done""#), "\(text)")
            #expect(snapshot.output == "done")
            #expect(
                text.contains(#""functions":[{"step":0,"plugin":"Text","function":"Statistics","output":"3 words"}]"#))
            #expect(
                text.contains(#""steps":[{"name":"summary","kind":"agent","target":"summarizer","status":"completed""#))
        }
    }

    @Test func runsStepsSequentially() async throws {
        let bench = try bench()
        try start(bench, "two-steps")
        try await bench.serve { bench in
            try await bench.idle()
            #expect(try await status(bench).status == .running)
            let first = try #require(try tasks(bench).first)
            #expect(
                (first.stepID, first.agent, first.input, first.traceParent) == ("w/0", "reader", "the text", "trace"))
            #expect(first.deadline == bench.clock.wall.advanced(by: .seconds(60)))
            try finish(bench, task: "w/0", output: "notes")
            try await bench.idle()
            let second = try #require(try tasks(bench).last)
            #expect((second.stepID, second.agent, second.input) == ("w/1", "writer", "notes"))
            try finish(bench, task: "w/1", output: "summary")
            try await bench.idle()
            let snapshot = try await status(bench)
            #expect(snapshot.status == .completed)
            #expect((snapshot.workflowID, snapshot.output, snapshot.model) == ("w", "summary", "local"))
            #expect(snapshot.inputDigest == "digest")
        }
        #expect(try tasks(bench).count == 2)
    }

    @Test func repeatedAndStrayEventsHaveNoEffect() async throws {
        let bench = try bench()
        try finish(bench, task: "w/0", output: "before it began")
        try await bench.serve { bench in
            try await bench.idle()
            try start(bench, "two-steps")
            try start(bench, "two-steps")
            try await bench.idle()
            try finish(bench, task: "w/7", output: "another task")
            for _ in 0..<3 { try finish(bench, task: "w/0", output: "notes") }
            for _ in 0..<3 { try finish(bench, task: "w/1", output: "summary") }
            try start(bench, "summarize")
            try await bench.idle()
            #expect(try await status(bench).output == "summary")
        }
        #expect(try tasks(bench).map(\.stepID) == ["w/0", "w/1"])
        #expect(try bench.deadLetters.isEmpty)
    }

    /// This happens during a deployment, when the gateways are upgraded before the silos.
    @Test func unknownWorkflowIsSuspended() async throws {
        let bench = try bench()
        try start(bench, "juggle")
        try await bench.serve { bench in
            try await bench.idle()
            let snapshot = try await status(bench)
            #expect(snapshot.status == .suspended)
            #expect(snapshot.error?.contains("This application has no workflow named \"juggle\"") == true)
        }
        #expect(try tasks(bench).isEmpty)
    }

    @Test func aFailedResultFailsTheWorkflow() async throws {
        let bench = try bench()
        try start(bench, "summarize")
        try await bench.serve { bench in
            try await bench.idle()
            try finish(bench, task: "w/0", outcome: .failed, error: "the model is on strike")
            try await bench.idle()
            let snapshot = try await status(bench)
            #expect((snapshot.status, snapshot.error, snapshot.output) == (.failed, "the model is on strike", nil))
        }
    }

    @Test func aMissedDeadlineFailsTheWorkflow() async throws {
        let bench = try bench()
        try start(bench, "two-steps")
        try await bench.serve { bench in
            try await bench.idle()
            bench.clock.advance(.seconds(61))
            try await eventually("the deadline has passed") { try await status(bench).status == .failed }
            #expect(try await status(bench).error?.contains("timed out waiting for agent \"reader\"") == true)
            try finish(bench, task: "w/0")
            try await bench.idle()
            #expect(try await status(bench).status == .failed, "a late result is dropped")
        }
    }

    /// A worker can read a task as soon as Kafka commits it. The silo learns of the commit slightly later, and until
    /// then responds from its previous state.
    @Test func aTaskThatTheStateDoesNotKnowYetIsAwaited() async throws {
        let bench = try bench()
        try await bench.serve { bench in
            let isAwaited = { (task: String) in
                try await OrchestraClient(handler: bench).grain(WorkflowGrain.self, key: "w")
                    .query(AwaitsTask(task: bench.taskID(task), attempts: 0)).value
            }
            #expect(try await isAwaited("w/0"), "the workflow may be starting")
            try start(bench, "two-steps")
            try await bench.idle()
            #expect(try await isAwaited("w/0"))
            #expect(try await isAwaited("w/1"), "the step may be about to be scheduled")
            try finish(bench, task: "w/0", output: "notes")
            try await bench.idle()
            #expect(try await !isAwaited("w/0"))
            #expect(try await isAwaited("w/1"))
        }
    }

    @Test func resultsFindWorkflowsWhoseIdsAreNotASCII() async throws {
        let bench = try bench()
        try start(bench, "summarize", id: "Müller 🧾")
        try await bench.serve { bench in
            try await bench.idle()
            try finish(bench, task: try #require(try tasks(bench).first).taskId, workflow: "Müller 🧾")
            try await bench.idle()
            let workflow = try OrchestraClient(handler: bench).grain(WorkflowGrain.self, key: "Müller 🧾")
            #expect(try await workflow.query(GetStatus()).value.status == .completed)
        }
    }

    @Test func taskIsRetriedWhenModelIsUnavailable() async throws {
        let bench = try bench()
        try start(bench, "two-steps")
        try await bench.serve { bench in
            try await bench.idle()
            let first = try #require(try tasks(bench).first)
            #expect(try await isAwaited(bench, first))
            // Send the result twice, as happens when a worker is killed before it commits.
            for _ in 0..<2 {
                try finish(bench, task: "w/0", outcome: .failed, error: "away", attempts: 3, retryAfter: .zero)
            }
            try await bench.idle()
            #expect(try await !isAwaited(bench, first))
            let snapshot = try await status(bench)
            #expect((snapshot.status, snapshot.output) == (.running, nil))
            #expect(snapshot.error?.hasSuffix("is being retried: away") == true, "\(snapshot.error ?? "")")
            #expect(try tasks(bench).count == 1, "the retry is delayed")
            #expect(try pause(bench) == .seconds(3))
            bench.clock.advance(.seconds(3))
            try await eventually("the task is retried") { try tasks(bench).count == 2 }
            let second = try tasks(bench)[1]
            #expect((second.stepID, second.agent, second.input, second.attempts) == ("w/0", "reader", "the text", 3))
            #expect(second.deadline == first.deadline)
            #expect(try await isAwaited(bench, second))
            try finish(bench, task: "w/0", outcome: .failed, error: "away", attempts: 3, retryAfter: .zero)
            try await bench.idle()
            #expect(try pause(bench) == nil, "a late duplicate schedules no retry")
            try finish(bench, task: "w/0", output: "notes", attempts: 4)
            try await bench.idle()
            #expect(try tasks(bench).map(\.stepID) == ["w/0", "w/0", "w/1"])
            try finish(bench, task: "w/1", output: "summary")
            try await bench.idle()
            #expect(try await status(bench).output == "summary")
        }
        #expect(try bench.deadLetters.isEmpty)
    }

    @Test func retryHonorsRetryAfter() async throws {
        let bench = try bench()
        try start(bench, "two-steps")
        try await bench.serve { bench in
            try await bench.idle()
            try finish(bench, task: "w/0", outcome: .failed, error: "busy", attempts: 1, retryAfter: .seconds(40))
            try await bench.idle()
            #expect(try pause(bench) == .seconds(40))
            bench.clock.advance(.seconds(40))
            try await eventually("the task is retried") { try tasks(bench).count == 2 }
        }
    }

    @Test func aPostponedTaskIsPublishedAgainWithoutUsingAnAttempt() async throws {
        let bench = try bench()
        try start(bench, "two-steps")
        try await bench.serve { bench in
            try await bench.idle()
            for _ in 0..<2 {
                try finish(bench, task: "w/0", outcome: .failed, retryAfter: .seconds(10), code: .taskPostponed)
            }
            try await bench.idle()
            bench.clock.advance(.seconds(10))
            try await eventually("the task is published again") { try tasks(bench).count == 2 }
            let published = try tasks(bench)
            #expect(published.map(\.postponements) == [0, 1])
            #expect(published[1].attemptsLeft == published[0].attemptsLeft)
            try finish(bench, task: "w/0", attempts: 2)
            try await bench.idle()
            let workflow = try OrchestraClient(handler: bench).grain(WorkflowGrain.self, key: "w")
            let document = try await workflow.query(GetDocument(untilFinished: false)).value
            #expect(try JSONValue(parsing: document.bytes)["steps"]?.arrayValue?.first?["attempts"] == 1)
        }
    }

    @Test func taskWithLargestInputCanBeRetried() async throws {
        for size in [1 << 20, 3 << 19] {
            let bench = try bench()
            try start(bench, "summarize", input: String(repeating: "x", count: size))
            try await bench.serve { bench in
                try await bench.idle()
                try finish(bench, task: "w/0", outcome: .failed, error: "away", retryAfter: .zero)
                try await bench.idle()
                #expect(try await status(bench).status == .running)
                bench.clock.advance(.seconds(1))
                try await eventually("the task is retried") { try tasks(bench).count == 2 }
            }
            #expect(try tasks(bench).allSatisfy { $0.input.utf8.count == size })
            #expect(try bench.deadLetters.isEmpty)
        }
    }

    @Test func timeoutErrorIncludesLastFailure() async throws {
        let bench = try bench()
        try start(bench, "two-steps")
        try await bench.serve { bench in
            try await bench.idle()
            for attempt: Int32 in 1...2 {
                try finish(
                    bench, task: "w/0", outcome: .failed, error: "met \(attempt)", attempts: attempt, retryAfter: .zero)
                try await bench.idle()
                bench.clock.advance(.seconds(15))
                try await eventually("the task is retried") { try tasks(bench).count == Int(attempt) + 1 }
            }
            // The retry delay exceeds the remaining time, so the step fails at its deadline instead of now.
            try finish(bench, task: "w/0", outcome: .failed, error: "met 3", attempts: 3, retryAfter: .seconds(3_600))
            try await bench.idle()
            #expect(try await status(bench).status == .running)
            bench.clock.advance(.seconds(31))
            try await eventually("the deadline has passed") { try await status(bench).status == .failed }
            #expect(
                try await status(bench).error
                    == "The step \"notes\" timed out waiting for agent \"reader\". Attempt 3 failed: met 3")
        }
        #expect(try tasks(bench).count == 3)
    }

    @Test func aStepGoesToThePoolOfItsAgent() async throws {
        struct Paint: Workflow {
            static let name = "paint"
            var motif: String
            func run(_ context: WorkflowContext) async throws -> String {
                try await context.runAgent(named: "painter", motif, step: "painting")
            }
        }
        let bench = try PartitionBench(
            grains: [WorkflowGrain.self], workflows: [Paint.self], agentPools: ["painter": "gpu"])
        try start(bench, "paint")
        try await bench.serveUntilIdle()
        #expect(try tasks(bench).isEmpty)
        #expect(try tasks(bench, of: "gpu").map(\.agent) == ["painter"])
        #expect(AgentPool("gpu").topic == "agent-tasks.gpu")
    }

    @Test func cancelsWorkflow() async throws {
        let bench = try bench()
        try start(bench, "summarize")
        try await bench.serve { bench in
            try await bench.idle()
            let workflow = try OrchestraClient(handler: bench).grain(WorkflowGrain.self, key: "w")
            #expect(try await workflow.send(CancelWorkflow(reason: "no longer needed")).status == .cancelled)
            try finish(bench, task: "w/0")
            try await bench.idle()
            let snapshot = try await status(bench)
            #expect((snapshot.status, snapshot.error) == (.cancelled, "no longer needed"))
            let missing = try OrchestraClient(handler: bench).grain(WorkflowGrain.self, key: "missing")
            await expectCode(.notFound) { _ = try await missing.send(CancelWorkflow()) }
        }
    }

    /// The start event is in the log when the workflow is accepted, but the silo reads it slightly later.
    @Test func aWorkflowCanBeCancelledFromTheMomentItIsAccepted() async throws {
        let bench = try bench()
        try await bench.serve { bench in
            try await bench.idle()
            bench.log.setOperationHook { try? await Task.sleep(for: .milliseconds(50)) }
            try start(bench, "summarize")
            let workflow = try OrchestraClient(handler: bench).grain(WorkflowGrain.self, key: "w")
            #expect(try await workflow.send(CancelWorkflow()).status == .cancelled)
        }
    }

    @Test func finishedWorkflowsAreDeletedAfterTheirRetention() async throws {
        let bench = try bench()
        try start(bench, "summarize")
        try await bench.serve { bench in
            try await bench.idle()
            try finish(bench, task: "w/0")
            try await bench.idle()
            bench.clock.advance(.seconds(7 * 86_400 - 10))
            #expect(try await status(bench).status == .completed)
            bench.clock.advance(.seconds(20))
            let id = try GrainID(type: "workflow", key: "w")
            try await eventually("the workflow is deleted") { bench.committed(id) == nil }
            await expectCode(.notFound) { _ = try await status(bench) }
            // The workflow ID can now be reused.
            try start(bench, "summarize")
            try await bench.idle()
            #expect(try await status(bench).status == .running)
        }
        #expect(try tasks(bench).count == 2)
    }

    @Test func keyThatDiffersFromWorkflowIDIsDeadLettered() async throws {
        let bench = try bench()
        try start(bench, "summarize", id: "w", key: "other")
        try await bench.serveUntilIdle()
        #expect(try bench.deadLetters.map(\.code) == ["invalidArgument"])
    }

    @Test func oversizedOutputFailsWorkflowImmediately() async throws {
        let bench = try bench()
        try start(bench, "summarize")
        try await bench.serve { bench in
            try await bench.idle()
            try finish(bench, task: "w/0", output: String(repeating: "x", count: 1_100_000))
            try await bench.idle()
            let snapshot = try await status(bench)
            #expect(snapshot.status == .failed)
            #expect(snapshot.error?.contains("The workflow's output has 1100000 bytes") == true)
        }
    }

    @Test func rejectsInvalidDefinitions() {
        struct Nameless: Workflow {
            static let name = ""
            func run(_ context: WorkflowContext) async throws -> NoReply { NoReply() }
        }
        for workflows: [any Workflow.Type] in [[Summarize.self, Summarize.self], [Nameless.self]] {
            let error = #expect(throws: OrchestraError.self) { try WorkflowCatalog(workflows, retention: .seconds(1)) }
            #expect(error?.code == .badConfiguration)
        }
    }
}
