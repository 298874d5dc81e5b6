public import OrchestraAgents
import OrchestraAssembly
import OrchestraCore
public import OrchestraEvaluations
import OrchestraGrains
public import OrchestraWorkflows

extension ScriptedModel {
    /// Creates a model that repeats the responses of a recorded run.
    ///
    /// A request receives the response that followed the same user message in the same round. Any other request fails
    /// with an error that shows its message.
    public init(replaying run: RecordedRun) {
        let recording = Recording(run.responses)
        self.init(answering: { request in
            let (input, round) = RecordedRun.Response.position(after: request.messages)
            guard let response = recording.next(where: { ($0.input, $0.round) == (input, round) }) else {
                throw ModelError(
                    .invalidRequest, "The recording has no response \(round + 1) to \"\(input.prefix(200))\".")
            }
            return response.message
        })
    }
}

extension TestCluster {
    /// Starts a cluster whose model and activities repeat a recorded run. Call ``replay(_:)`` to run it.
    ///
    /// - Parameters:
    ///   - run: The fixture.
    ///   - application: The application. Its grains start without state.
    ///   - realActivities: The activities to run for real. All others that the recording has return their recorded
    ///     results, and the application's remaining activities fail. The default is none.
    ///   - runsTools: Whether tools run for real. By default, they return their recorded results.
    /// - Throws: `OrchestraError` with `badConfiguration` if the application would also fail to start in a real
    ///   cluster.
    public convenience init(
        replaying run: RecordedRun, in application: Application, running realActivities: [any AnyActivity] = [],
        runsTools: Bool = false
    ) async throws {
        let real = Set((realActivities + AssembledApplication.builtIn.activities).map(\.definition.name))
        let names = Set(run.activities.map(\.name) + application.activities.map(\.definition.name))
        let recording = Recording(run.activities)
        let doubles = names.subtracting(real).map { name in
            Activity(name) { (input: JSONValue, _) -> JSONValue in
                let result = recording.next { $0.name == name && (try? JSONValue(parsing: $0.input)) == input }
                guard let output = result?.output else {
                    let missing = "The recording has no result of \(name) for \(input.jsonText.prefix(200))."
                    throw OrchestraError(.invalidArgument, result?.error ?? missing)
                }
                return try JSONValue(parsing: output)
            }
        }
        var replayed = application
        replayed.activities = realActivities + doubles
        try await self.init(replayed, model: ScriptedModel(replaying: run))
        if !runsTools { world.faultInjector.answerTools(from: run.toolCalls) }
    }

    /// Starts a recorded run with its input, and repeats its messages, signals and approval decisions.
    ///
    /// - Parameter run: The fixture.
    /// - Returns: The workflow's output as text, or the conversation's last answer. Compare it with `run.output`.
    /// - Throws: `OrchestraError` with `workflowFailed` or `workflowSuspended` if the workflow ends in that way, or
    ///   with `agentFailed` if the conversation cannot answer its last message. It throws `deadlineExceeded` if the
    ///   workflow does not finish.
    @discardableResult
    public func replay(_ run: RecordedRun) async throws -> String {
        let id = "replay-" + Hexadecimal.random(byteCount: 4)
        let replay = Replay(run: run, cluster: self, workflow: try client.grain(WorkflowGrain.self, key: id))
        var start = StartWorkflow(run.workflow, run.input)
        start.isChecked = true
        _ = try await replay.workflow.send(start)
        let runID = try await replay.workflow.query(GetRunID()).value
        let conversation = ConversationReference(id: id, runID: runID, cluster: client)
        for (index, message) in run.messages.enumerated() {
            try await conversation.post(message, messageID: "\(index)")
            try await replay.continue { try await client.recordedTranscript(of: id).inputs.count > index }
        }
        if let last = run.messages.last {
            return try await conversation.send(last, messageID: "\(run.messages.count - 1)")
        }
        try await replay.continue { try await replay.workflow.query(GetStatus()).value.status != .running }
        // Any workflow type with a string output reads the result as text.
        return try await client.workflow(Summarize.self, id: id).result()
    }
}

/// Supplies the decisions and signals of a recorded run when the replayed workflow waits for them.
private struct Replay {
    /// Ends the replay of a workflow that sleeps in an endless loop.
    private static let maximumRounds = 10_000

    let run: RecordedRun
    let cluster: TestCluster
    let workflow: GrainReference<WorkflowGrain>
    private let decisions: Recording<RecordedRun.Decision>

    init(run: RecordedRun, cluster: TestCluster, workflow: GrainReference<WorkflowGrain>) {
        self.run = run
        self.cluster = cluster
        self.workflow = workflow
        decisions = Recording(run.decisions)
    }

    func `continue`(until isDone: () async throws -> Bool) async throws {
        var handled: Set<String> = []
        for _ in 0..<Replay.maximumRounds {
            try await cluster.advance(by: .zero)
            if try await isDone() { return }
            let count = handled.count
            for request in try await cluster.client.pendingApprovals().requests
            where handled.insert(request.id).inserted {
                try await decide(request)
            }
            let waiting = try await cluster.client.history(of: workflow.id.key).steps.filter {
                $0.value == nil && $0.failure == nil
            }
            // A poll does not wait, so its signal must be there before it.
            for signal in run.signals
            where (signal.step.hasSuffix(" (received)") || waiting.contains { $0.request.name == signal.step })
                && handled.insert("signal \(signal.step)").inserted
            {
                _ = try await workflow.send(DeliverSignal(signal.name, text: signal.value))
            }
            if handled.count == count, try await !cluster.world.advanceToNextTimer() { break }
        }
        throw OrchestraError(
            .deadlineExceeded, "The replayed workflow did not finish.",
            nextStep: "Check whether it waits for a signal that the fixture does not have, or loops forever.")
    }

    /// Repeats a decision. A request that had timed out, or that the recording does not have, times out.
    private func decide(_ request: ApprovalRequest) async throws {
        let arguments = try? JSONValue(parsing: request.details)
        let decision =
            decisions.next { $0.step == request.step && $0.details == request.details }
            ?? decisions.next { $0.step == nil && (try? JSONValue(parsing: $0.details)) == arguments }
        guard let approval = decision?.approval, !approval.isTimedOut else { return }
        try await cluster.client.submitApproval(request, approval)
    }
}
