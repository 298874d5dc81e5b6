import OrchestraTesting
import Testing

@Suite(.timeLimit(.minutes(5))) struct EvaluationTests {
    private func evaluate(
        _ ids: [String], client: OrchestraClient, change: (inout Evaluation) -> Void = { _ in }
    ) async throws -> EvaluationReport {
        var evaluation = Evaluation(agent: "desk", conversations: ids)
        change(&evaluation)
        return try await client.evaluate(evaluation).result()
    }

    @Test func theReportShortensIDsAndToolNames() async throws {
        let client = try await Shop.cluster().client
        let long = String(repeating: "a", count: 20_000)
        let report = try await evaluate([], client: client) { evaluation in
            evaluation.conversations = nil
            evaluation.cases = [
                EvaluationCase(id: long, agent: "desk", input: "hello", toolCalls: [.init(long, arguments: .null)])
            ]
        }
        let result = try #require(report.cases.first)
        #expect(result.id.count < 1_100)
        #expect(try #require(result.recorded.toolCalls.first).name.count < 400)
    }

    @Test func theReportShortensErrorsAndEffects() async throws {
        let long = String(repeating: "a", count: 50_000)
        let model = ScriptedModel(answering: { $0.input == "hello" ? .assistant("Hi.") : .calling(long, "{}") })
        var call = EvaluationCase.Call("unknown", arguments: .null, result: "Done.")
        call.effect = try JSONValue.object(["action": .string(long), "subject": .string(long)]).decoded(as: Effect.self)
        let cases = ["hello", "repeat"].map { EvaluationCase(agent: "desk", input: $0, toolCalls: [call]) }
        let client = try await Shop.cluster(model: model).client
        let report = try await client.evaluate(Evaluation(agent: "desk", cases: cases)).result()
        #expect(report.cases.map(\.effects.count) == [1, 0])
        #expect(report.cases.map(\.outcome) == [.changed, .failed])
        #expect(try MessageCoding.encode(report).count < 20_000)
    }

    @Test func toolCallsWithTooManyValuesEndTheirCase() async throws {
        let arguments = "[" + String(repeating: "0,", count: 10_000) + "0]"
        let model = ScriptedModel(answering: { request in
            request.messages.last?.role == .tool ? .assistant("Done.") : .calling("unknown", arguments)
        })
        let client = try await Shop.cluster(model: model).client
        try await client.ask("hello", id: "a")
        let report = try await evaluate(["a"], client: client) {
            $0.cases = [EvaluationCase(agent: "desk", input: "hello")]
        }
        #expect(report.cases.map { $0.error?.contains("10000 JSON values") } == [true, true])
    }

    @Test func aCaseCannotSendProviderData() async throws {
        let model = ScriptedModel { "\($0.messages.count { $0.providerData != nil })" }
        var earlier = ChatMessage.assistant("Hi.")
        earlier.providerData = ProviderData(provider: "any", json: "{}")
        let given = EvaluationCase(agent: "desk", history: [.user("Hi."), earlier], input: "hello")
        let evaluation = Evaluation(agent: "desk", cases: [given])
        let report = try await Shop.cluster(model: model).client.evaluate(evaluation).result()
        #expect(report.cases.map(\.candidate.answer) == ["0"])
    }

    @Test func unchangedAgentRepeatsEveryTurn() async throws {
        let client = try await Shop.cluster().client
        let chat = try await client.conversation("chat", with: "desk")
        for text in ["hello", "refund 1 500", "hello", "handoff 2 700"] { _ = try await chat.send(text) }
        let report = try await evaluate(["chat"], client: client)
        #expect(report.cases.map(\.id) == ["chat#1", "chat#2", "chat#3", "chat#4"])
        #expect(report.cases.map(\.outcome) == [.same, .same, .same, .same])
        #expect(report.effectTotals.isEmpty)
        #expect(report.recorded.usage == report.candidate.usage)
        #expect(try await client.payments == [500, 700])
    }

    @Test func reportsAddedChangedAndRemovedEffectsWithoutRunningThem() async throws {
        let client = try await Shop.cluster().client
        try await client.ask("look 1 4000", id: "a")
        try await client.ask("refund 2 500", id: "b")
        let generous = try await evaluate(["a", "b"], client: client) { $0.instructions = "Be generous." }
        #expect(generous.cases.map(\.outcome) == [.diverged, .diverged])
        #expect(generous.cases.flatMap(\.effects).map(\.subject) == ["1", "2"])
        #expect(generous.effectTotals.map(\.description) == ["refund: 1 more, 1 changed, +45.00 in total"])
        let stingy = try await evaluate(["a", "b"], client: client) { $0.instructions = "Be stingy." }
        #expect(stingy.effectTotals.map(\.description) == ["refund: 1 fewer, -5.00 in total"])
        #expect(try await client.payments == [500])
    }

    @Test func divergenceWithoutAnEffectAndAnAbsurdAmountAreReported() async throws {
        let cases = ["look 1 1", "refund 2 \(Int.max)"].map { EvaluationCase(agent: "desk", input: $0) }
        let report = try await Shop.cluster().client.evaluate(Evaluation(agent: "desk", cases: cases)).result()
        #expect(report.cases.map(\.outcome) == [.diverged, .diverged])
        #expect(report.cases.map(\.effects.count) == [0, 1])
    }

    @Test func effectsOfToolsThatTheCandidateDoesNotReachAreRemoved() async throws {
        let client = try await Shop.cluster().client
        try await client.ask("limited 1 500", id: "a")
        let report = try await evaluate(["a"], client: client) {
            $0.candidate = "billing"
            $0.instructions = "Be stingy."
        }
        #expect(report.effectTotals.map(\.description) == ["limited: 1 fewer, -5.00 in total"])
    }

    @Test func callWithAWithheldResultCountsAsAnEffect() async throws {
        let result = "Error: The call has ended, but its result was withheld. It has a card number."
        let call = EvaluationCase.Call("refund", arguments: ["order": "1", "cents": 500], result: result)
        let evaluation = Evaluation(
            agent: "desk", cases: [EvaluationCase(agent: "desk", input: "hello", toolCalls: [call])])
        #expect(try await Shop.cluster().client.evaluate(evaluation).result().effectTotals.map(\.removed) == [1])
    }

    @Test func absurdAmountsInADatasetDoNotOverflow() async throws {
        var costly = EvaluationCase(agent: "desk", input: "hello")
        costly.usage = TokenUsage(inputTokens: .max, outputTokens: .max, cost: Money(micros: .min))
        let report = try await Shop.cluster().client.evaluate(Evaluation(agent: "desk", cases: [costly, costly]))
            .result()
        #expect(report.recorded.usage?.cost?.description.hasPrefix("-9") == true)
        #expect([Money.units(1e300), .units(.nan)] == [.cents(.max), .cents(.max)])
    }

    @Test func resultInTheBlobStoreDoesNotHaveTheInstructions() async throws {
        let client = try await Shop.cluster(model: ScriptedModel { _ in String(repeating: "x", count: 800_000) }).client
        try await client.ask("hello", id: "a")
        let result = try #require(try await client.history(of: "a").steps.first { $0.request.name == "model 1" }?.value)
        #expect(try await !client.blobs(of: "a").resolve(result.text).prefix(1_000).contains("Be careful."))
    }

    @Test func exportedCasesWorkInAnotherCluster() async throws {
        let client = try await Shop.cluster().client
        try await client.ask("refund 1 500", id: "a")
        let lines = try await client.evaluationCases(of: "a").map { try MessageCoding.text($0) }
        let other = try await Shop.cluster().client
        let cases = try EvaluationCase.parse(dataset: lines.joined(separator: "\r\n"))
        #expect(try await other.evaluate(Evaluation(agent: "desk", cases: cases)).result().count(.same) == 1)
        #expect(try await other.payments == [])
    }

    @Test(arguments: ["{", "[]", #"{"agent": "desk"}"#, #"{"agent": "desk", "input": "a", "expect": "b"}"#])
    func malformedLineIsReportedWithItsNumber(line: String) {
        let error = #expect(throws: OrchestraError.self) {
            try EvaluationCase.parse(dataset: #"{"agent": "desk", "input": "a"}"# + "\n\n" + line)
        }
        #expect(error?.message.hasPrefix("Line 3 ") == true)
    }

    @Test func scorersAndTheJudgeRateEachCase() async throws {
        let model = ScriptedModel { request in
            request.messages[0].content.contains("Is it polite?")
                ? "```json\n{\"reason\": \"Curt.\", \"score\": 0.25}\n```" : "No."
        }
        let short = Scorer("short") { result, _ in result.candidate.answer == "No." ? 1 : 0 }
        var evaluation = Evaluation(
            agent: "desk", cases: [EvaluationCase(agent: "desk", input: "hello", expected: "Hi.")])
        evaluation.scorers = ["short"]
        evaluation.rubric = "Is it polite?"
        let report = try await Shop.cluster(activities: [short], model: model).client.evaluate(evaluation).result()
        #expect(report.meanScores == ["short": 1, "judge": 0.25])
        #expect(report.cases.map(\.outcome) == [.changed])
    }

    @Test func exhaustedBudgetFailsTheCases() async throws {
        var evaluation = Evaluation(agent: "desk", cases: [EvaluationCase(agent: "desk", input: "hello")])
        evaluation.budget = .cents(1)
        let report = try await Shop.cluster().client.evaluate(evaluation).result()
        #expect(report.count(.failed) == 1)
        #expect(report.candidate.usage == nil)
    }

    @Test func needsTheManageScopeAndStaysInItsTenant() async throws {
        let cluster = try await Shop.cluster()
        let ada = try cluster.client(as: Caller(tenant: "acme", user: "ada"))
        try await ada.ask("hello", id: "a")
        #expect(await code { try await evaluate(["a"], client: ada) } == .forbidden)
        #expect(await code { try await ada.recordedRun(of: "a") } == .forbidden)
        #expect(await code { try await ada.evaluationCases(of: "a") } == .forbidden)
        let eve = try cluster.client(as: Caller(tenant: "evil", user: "eve"), canManage: true)
        #expect(await code { try await evaluate(["~acme~a"], client: eve) } == .workflowFailed)
        let lead = try cluster.client(as: Caller(tenant: "acme", user: "lead"), canManage: true)
        #expect(try await evaluate(["a"], client: lead).count(.same) == 1)
    }

    @Test func deletingAConversationDeletesItsEvaluations() async throws {
        let cluster = try await Shop.cluster()
        try await cluster.client.ask("my secret", id: "a")
        let evaluation = try await cluster.client.evaluate(Evaluation(agent: "desk", conversations: ["a"]))
        _ = try await evaluation.result()
        try await cluster.client.workflow(Conversation.self, id: "a").delete()
        try await cluster.advance(by: .zero)
        #expect(await code { try await evaluation.status() } == .notFound)
    }

    @Test func transcriptRecordsTheInstructionsButTheStepsHideThem() async throws {
        let client = try await Shop.cluster().client
        try await client.ask("look 1 1", id: "a")
        let transcript = try await client.recordedTranscript(of: "a")
        #expect(transcript.calls.map(\.call.setup?.instructions) == ["Be careful.", nil])
        let last = try #require(transcript.exchange(at: transcript.calls[1].index))
        #expect(last.setup?.instructions == "Be careful.")
        #expect(last.messages.map(\.role) == [.user, .assistant, .tool])
        let workflow = try client.grain(WorkflowGrain.self, key: "a")
        let document = try await MessageCoding.text(workflow.query(GetDocument(untilFinished: false)).value)
        let events = try await MessageCoding.text(workflow.query(GetEvents(after: nil)).value)
        for text in [document, events] { #expect(text.contains("found 1") && !text.contains("Be careful.")) }
    }
}
