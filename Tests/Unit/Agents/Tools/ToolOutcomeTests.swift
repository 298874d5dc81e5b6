import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraAgents
@testable import OrchestraWorkflows

/// Every tool call ends with a typed outcome, which does not depend on the text of its result.
@Suite(.timeLimit(.minutes(5))) struct ToolOutcomeTests {
    struct Say: Tool {
        static let description = "Returns a text."
        var text: String

        func policy() -> ToolPolicy { .readOnly }

        func run(_ context: ToolContext) throws -> String {
            guard !text.isEmpty else { throw ToolError("The text is empty.") }
            return text
        }
    }

    /// Pays into an account, and then loses the connection unless the account has two payments.
    struct Wire: Tool {
        static let description = "Wires money."
        var account: String
        var isIdempotent: Bool?
        var failsToReconcile: Bool?

        static let budget = Budget(name: "wires", limit: .cents(100))

        func policy() -> ToolPolicy {
            let policy: ToolPolicy =
                isIdempotent == true ? .idempotent("wire", subject: account) : .once("wire", subject: account)
            return policy.costing(.cents(100), from: Wire.budget, overBudgetApprovers: "finance", timeout: .hours(1))
        }

        func run(_ context: ToolContext) async throws -> String {
            let grain = try context.cluster.grain(Bank.Account.self, key: account)
            _ = try await grain.send(Bank.Account.Pay(cents: 100))
            if isIdempotent != true, try await grain.query(Bank.Account.Read()).value.payments.count == 2 {
                return "wired"
            }
            throw OrchestraError(.outcomeUnknown, "The bank closed the connection.")
        }

        func reconcile(_ context: ToolContext) async throws -> EffectOutcome<String> {
            if failsToReconcile == true { throw ToolError("The bank's search is switched off.") }
            return .unknown
        }
    }

    /// Loses the connection in its first run, and is refused in every later one.
    struct Book: Tool {
        static let description = "Books a room."
        var room: String?
        var throwsToolError: Bool?

        func policy() -> ToolPolicy { room.map { .idempotent("book", subject: $0) } ?? .idempotentPerCall }

        func run(_ context: ToolContext) async throws -> String {
            let grain = try context.cluster.grain(Bank.Account.self, key: "bookings")
            _ = try await grain.send(Bank.Account.Pay(cents: 1))
            if try await grain.query(Bank.Account.Read()).value.payments.count > 1 {
                throw throwsToolError == true ? ToolError("Slow down.") : OrchestraError(.conflict, "It is taken.")
            }
            throw OrchestraError(.outcomeUnknown, "The hotel closed the connection.")
        }
    }

    /// Loses the connection. After that, its policy needs an approval.
    struct Reserve: Tool {
        static let description = "Reserves a seat."
        static let hasRun = Mutex(false)
        var seat: String?

        func policy() -> ToolPolicy {
            guard Reserve.hasRun.withLock({ $0 }) else { return .idempotentPerCall }
            return .idempotentPerCall.requiringApproval(
                from: "finance", timeout: .hours(1))
        }

        func run(_ context: ToolContext) throws -> String {
            Reserve.hasRun.withLock { $0 = true }
            throw OrchestraError(.outcomeUnknown, "The theater closed the connection.")
        }
    }

    /// Returns a result that is just too small for the blob store.
    struct Dump: Tool {
        static let description = "Returns a long text."
        var page: Int

        func policy() -> ToolPolicy { .readOnly }
        func run(_ context: ToolContext) -> String { String(repeating: "x", count: 650_000) }
    }

    /// Returns the ids of more than half of the blobs that a workflow may mention.
    struct Upload: Tool {
        static let description = "Uploads files."
        var batch: Int

        func policy() -> ToolPolicy { .idempotentPerCall }

        func run(_ context: ToolContext) -> String {
            let padding = String(repeating: "0", count: 58)
            return (10_000..<16_000).map { "blob_\(padding)\(batch)\($0)" }.joined(separator: " ")
        }
    }

    private static let tools: [AgentTool] = [
        .tool(Book.self, isPublic: true),
        .tool(Say.self, isPublic: true), .tool(Wire.self, isPublic: true), .tool(Bank.Pay.self, isPublic: true),
    ]

    private func makeCluster(middleware: [Middleware] = []) async throws -> TestCluster {
        try await Bank.cluster(agents: [Agent("clerk", instructions: "", tools: Self.tools, middleware: middleware)])
    }

    private func ask(_ text: String, in cluster: TestCluster) async throws -> WorkflowHandle<Conversation> {
        try await cluster.client.start(Conversation(with: "clerk", input: text))
    }

    private func outcomes(of id: String, in cluster: TestCluster) async throws -> [ToolOutcome] {
        try await cluster.advance(by: .zero)
        return try await cluster.client.transcript(of: id).compactMap(\.toolOutcome)
    }

    private func directOutcome(of tool: String, _ arguments: String) async throws -> ToolOutcome {
        let cluster = try await makeCluster()
        let call = try await cluster.client.start(ToolUse(tool, of: "clerk", arguments: arguments))
        _ = try? await call.result()
        return ToolOutcome(of: try await call.status())
    }

    // MARK: Direct calls

    @Test(arguments: ["Error: 404 is the topic of the article.", "Rejected. That is the title.", #"{\"$parts\":[]}"#])
    func outputThatResemblesAnotherOutcomeSucceeds(text: String) async throws {
        #expect(try await directOutcome(of: "say", #"{"text":"\#(text)"}"#) == .succeeded)
    }

    @Test func directCallWhoseApprovalTimesOutIsRejected() async throws {
        #expect(try await directOutcome(of: "pay", #"{"account":"a","cents":500}"#) == .rejected)
    }

    @Test func directCallThatNobodyResolvesIsUnknown() async throws {
        #expect(try await directOutcome(of: "wire", #"{"account":"a"}"#) == .unknown)
    }

    @Test(arguments: [#"{"text":""}"#, #"{"txt":"a"}"#]) func directCallFails(arguments: String) async throws {
        #expect(try await directOutcome(of: "say", arguments) == .failed)
    }

    @Test(arguments: ["{}", #"{"room":"7"}"#, #"{"throwsToolError":true}"#, #"{"room":"7","throwsToolError":true}"#])
    func refusedRetryIsUnknown(arguments: String) async throws {
        #expect(try await directOutcome(of: "book", arguments) == .unknown)
    }

    // MARK: Transcripts and evaluations

    @Test(arguments: [
        (#"say {"text":"Error: no"}"#, ToolOutcome.succeeded), (#"say {"text":""}"#, .failed), ("missing", .failed),
        (#"pay {"account":"a","cents":500}"#, .rejected), (#"wire {"account":"a"}"#, .unknown),
        (#"wire {"account":"a","isIdempotent":true}"#, .unknown),
    ])
    func transcriptAndCasesHaveTheOutcome(message: String, outcome: ToolOutcome) async throws {
        let cluster = try await makeCluster()
        let run = try await ask(message, in: cluster)
        _ = try await run.result()
        #expect(try await outcomes(of: run.id, in: cluster) == [outcome])
        #expect(try await cluster.client.evaluationCases(of: run.id).first?.toolCalls?.map(\.outcome) == [outcome])
    }

    @Test func withheldResultKeepsItsOutcome() async throws {
        let cluster = try await makeCluster(middleware: [.toolResult("secrets") { _, _, _ in .reject("It is secret.") }]
        )
        let run = try await ask(#"say {"text":"swordfish"}"#, in: cluster)
        #expect(try await !run.result().contains("swordfish"))
        #expect(try await outcomes(of: run.id, in: cluster) == [.succeeded])
    }

    @Test func modelReadsOnceThatAnApproverHasRejectedTheCall() async throws {
        let gate = Middleware.toolCall("gate") { _, _ in .requireApproval(approvers: "lead", timeout: .hours(1)) }
        let cluster = try await makeCluster(middleware: [gate])
        let run = try await ask(#"say {"text":"hello"}"#, in: cluster)
        try await cluster.client.submitApproval(cluster.pendingRequest(), Approval(isApproved: false, note: "No."))
        #expect(try await run.result() == "Rejected. The call was not allowed. No.")
    }

    @Test func callsThatEndedBeforeACancellationKeepTheirOutcomes() async throws {
        let calls = [
            ToolCall(id: "1", name: "say", arguments: #"{"text":"hello"}"#),
            ToolCall(id: "2", name: "pay", arguments: #"{"account":"a","cents":500}"#),
        ]
        let model = ScriptedModel(answering: { _ in ChatMessage(.assistant, "", toolCalls: calls) })
        let cluster = try await TestCluster(
            Application(agents: [Agent("clerk", instructions: "", tools: Self.tools)]), model: model)
        let run = try await ask("Go.", in: cluster)
        _ = try await cluster.pendingRequest()
        try await run.cancel()
        #expect(try await outcomes(of: run.id, in: cluster) == [.succeeded, .interrupted])
    }

    @Test func callsKeepTheirOutcomesIfTheirResultsAreTooLargeForTheTranscript() async throws {
        let calls = (1...17).map { ToolCall(id: "\($0)", name: "dump", arguments: #"{"page":\#($0)}"#) }
        let model = ScriptedModel(answering: { _ in ChatMessage(.assistant, "", toolCalls: calls) })
        let cluster = try await TestCluster(
            Application(agents: [Agent("clerk", instructions: "", tools: [.tool(Dump.self)])]), model: model)
        let run = try await ask("Go.", in: cluster)
        await expectError(.workflowFailed) { _ = try await run.result() }
        let recorded = try await outcomes(of: run.id, in: cluster)
        #expect(recorded == calls.map { _ in .succeeded })
    }

    @Test func callWhoseResultCannotBeJournaledHasNotFailed() async throws {
        let calls = (1...2).map { ToolCall(id: "\($0)", name: "upload", arguments: #"{"batch":\#($0)}"#) }
        let model = ScriptedModel(answering: { request in
            request.messages.last?.role == .user ? ChatMessage(.assistant, "", toolCalls: calls) : .assistant("Done.")
        })
        let cluster = try await TestCluster(
            Application(agents: [Agent("clerk", instructions: "", tools: [.tool(Upload.self)])]), model: model)
        let run = try await ask("Go.", in: cluster)
        _ = try await run.result()
        #expect(try await Set(outcomes(of: run.id, in: cluster)) == [.succeeded, .unknown])
    }

    @Test func recordedUnknownOutcomeIsReplayedAsUnknown() async throws {
        let original = try await makeCluster()
        let run = try await ask(#"wire {"account":"a"}"#, in: original)
        _ = try await run.result()
        let cluster = try await TestCluster(
            replaying: original.client.recordedRun(of: run.id),
            in: Application(agents: [Agent("clerk", instructions: "", tools: Self.tools)]))
        try await cluster.replay(original.client.recordedRun(of: run.id))
        let id = try #require(try await cluster.client.workflows().workflows.first).workflowID
        #expect(try await outcomes(of: id, in: cluster) == [.unknown])
    }

    @Test func modelCallCanBeInspectedWhileItsToolWaitsForApproval() async throws {
        let cluster = try await makeCluster()
        let run = try await ask(#"pay {"account":"a","cents":500}"#, in: cluster)
        _ = try await cluster.pendingRequest()
        let transcript = try await cluster.client.recordedTranscript(of: run.id)
        let index = try #require(transcript.calls.first?.index)
        #expect(transcript.exchange(at: index)?.response.toolCalls.map(\.name) == ["pay"])
    }

    @Test func exportedCallWithoutAnOutcomeIsRefused() {
        let call = #"{"name":"pay","arguments":{},"result":"Rejected. No.","effect":{"action":"pay","subject":"a"}}"#
        #expect(throws: OrchestraError.self) {
            try EvaluationCase.parse(dataset: #"{"agent":"clerk","input":"Pay.","toolCalls":[\#(call)]}"#)
        }
    }

    // MARK: Resolving an unknown outcome

    @Test(arguments: [
        (OutcomeResolution.happened, ToolOutcome.succeeded, 1), (.retry, .succeeded, 2), (.failed, .failed, 1),
    ])
    func personSeesTheErrorAndResolvesIt(choice: OutcomeResolution, outcome: ToolOutcome, runs: Int) async throws {
        let cluster = try await makeCluster()
        let run = try await ask(#"wire {"account":"a"}"#, in: cluster)
        let request = try await cluster.pendingRequest()
        guard case .unknownOutcome(let error) = request.kind else {
            Issue.record("The request is of the kind \(request.kind).")
            return
        }
        #expect(error.contains("The bank closed the connection."))
        try await cluster.client.submitApproval(request, Approval(resolution: choice))
        _ = try await run.result()
        #expect(try await outcomes(of: run.id, in: cluster) == [outcome])
        #expect(try await cluster.account("a").payments.count == runs)
    }

    @Test func errorOfAnUnknownOutcomePassesThroughMiddleware() async throws {
        let secrets = Middleware.toolResult("secrets") { _, _, _ in .reject("It is secret.") }
        let cluster = try await makeCluster(middleware: [secrets])
        _ = try await ask(#"wire {"account":"a"}"#, in: cluster)
        let kind = try await cluster.pendingRequest().kind
        #expect(kind != .approval && !"\(kind)".contains("The bank"))
    }

    @Test func failedResolutionFreesTheEffectAndItsBudget() async throws {
        let cluster = try await makeCluster()
        let first = try await ask(#"wire {"account":"a"}"#, in: cluster)
        try await cluster.client.submitApproval(
            cluster.pendingRequest(), Approval(resolution: .failed, note: "Bounced"))
        #expect(try await first.result().contains("Bounced"))
        _ = try await ask(#"wire {"account":"b"}"#, in: cluster)
        let second = try await cluster.pendingRequest()
        #expect(second.approvers == "operators", "The budget covers the second call.")
        try await cluster.client.submitApproval(second, Approval(resolution: .failed))
        try await cluster.advance(by: .zero)
        #expect(try await ask(#"wire {"account":"a"}"#, in: cluster).result() == "wired")
    }

    @Test func personIsAskedAboutTheArgumentsThatRan() async throws {
        let cluster = try await makeCluster()
        let first = try await ask(#"wire {"account":"a"}"#, in: cluster)
        let firstRequest = try await cluster.pendingRequest()
        let second = try await ask(#"wire {"account":"a","failsToReconcile":true}"#, in: cluster)
        try await cluster.advance(by: .zero)
        let requests = try await cluster.client.pendingApprovals().requests
        let secondRequest = try #require(requests.first { $0.workflowID == second.id })
        let lines = secondRequest.details.split(separator: "\n").map(String.init)
        #expect(lines.first == firstRequest.details)
        #expect(lines.last == #"{"account":"a","failsToReconcile":true}"#, "A retry would run this call.")
        try await cluster.client.submitApproval(secondRequest, Approval(resolution: .happened))
        #expect(try await outcomes(of: second.id, in: cluster) == [.failed], "Only the first call has run.")
        try await cluster.client.submitApproval(firstRequest, Approval(resolution: .happened))
        #expect(try await outcomes(of: first.id, in: cluster) == [.succeeded])
        #expect(try await cluster.account("a").payments.count == 1)
    }

    @Test func resetToARetryAsksThePersonAgain() async throws {
        let cluster = try await makeCluster()
        let run = try await ask(#"wire {"account":"a"}"#, in: cluster)
        try await cluster.client.submitApproval(cluster.pendingRequest(), Approval(resolution: .retry))
        try await cluster.advance(by: .zero)
        try await run.reset(to: "wire 1, again")
        #expect(try await cluster.pendingRequest().step == "outcome of wire 1")
    }

    @Test func anotherUsersUnknownCallIsNotRepeated() async throws {
        let cluster = try await makeCluster()
        let booking = Conversation(with: "clerk", input: #"book {"room":"7"}"#)
        _ = try await cluster.user("ada").start(booking).result()
        let attempts = try await cluster.account("~acme~bookings").payments.count
        // The hotel would answer a repetition with the result of the first user's booking.
        _ = try await cluster.user("bob").start(booking)
        #expect(try await cluster.pendingRequest().step == "outcome of book 1")
        #expect(try await cluster.account("~acme~bookings").payments.count == attempts)
    }

    @Test func callThatHappenedSucceedsEvenIfAnotherHasAppliedItsEffectAgain() async throws {
        let cluster = try await makeCluster()
        let first = try await ask(#"wire {"account":"a"}"#, in: cluster)
        let firstRequest = try await cluster.pendingRequest()
        let second = try await ask(#"wire {"account":"a","failsToReconcile":true}"#, in: cluster)
        // The second call exceeds the budget, so it also needs an approval.
        for decision in [Approval(resolution: .retry), Approval(isApproved: true)] {
            try await cluster.advance(by: .zero)
            let requests = try await cluster.client.pendingApprovals().requests
            guard let request = requests.first(where: { $0.workflowID == second.id }) else { break }
            try await cluster.client.submitApproval(request, decision)
        }
        #expect(try await outcomes(of: second.id, in: cluster) == [.succeeded])
        try await cluster.client.submitApproval(firstRequest, Approval(resolution: .happened))
        #expect(try await outcomes(of: first.id, in: cluster) == [.succeeded])
    }

    @Test func retryThatIsRefusedAfterAPauseIsUnknown() async throws {
        let cluster = try await makeCluster()
        let run = try await ask("book", in: cluster)
        try await cluster.advance(by: .zero)
        try await cluster.client.pauseTool("book")
        try await cluster.advance(by: .minutes(1))
        try await cluster.client.resumeTool("book")
        _ = try await run.result()
        #expect(try await outcomes(of: run.id, in: cluster) == [.unknown])
    }

    @Test func retryThatCannotBeStartedIsUnknown() async throws {
        let seats = Middleware.toolCall("seats") { call, _ in
            guard !call.arguments.contains("seat") else { throw OrchestraError(.unavailable, "The plan is offline.") }
            return .allow
        }
        let clerk = Agent("clerk", instructions: "", tools: [.tool(Reserve.self)], middleware: [seats])
        let cluster = try await Bank.cluster(agents: [clerk])
        let run = try await ask("reserve", in: cluster)
        try await cluster.advance(by: .minutes(1))
        let edit = Approval(isApproved: true, edited: #"{"seat":"1A"}"#)
        try await cluster.client.submitApproval(cluster.pendingRequest(), edit)
        _ = try await run.result()
        #expect(try await outcomes(of: run.id, in: cluster) == [.unknown])
    }

    @Test func errorOfReconcileDoesNotMeanThatTheCallFailed() async throws {
        let cluster = try await makeCluster()
        _ = try await ask(#"wire {"account":"a","failsToReconcile":true}"#, in: cluster)
        #expect(try await cluster.pendingRequest().kind != .approval)
    }

    @Test func decisionMustFitTheKindOfRequest() async throws {
        let cluster = try await makeCluster()
        _ = try await ask(#"pay {"account":"a","cents":500}"#, in: cluster)
        let approval = try await cluster.pendingRequest()
        await expectError(.invalidArgument) {
            try await cluster.client.submitApproval(approval, Approval(resolution: .happened))
        }
        try await cluster.client.submitApproval(approval, Approval(isApproved: false))
        _ = try await ask(#"wire {"account":"a"}"#, in: cluster)
        let outcome = try await cluster.pendingRequest()
        await expectError(.invalidArgument) {
            try await cluster.client.submitApproval(outcome, Approval(isApproved: true, edited: "{}"))
        }
    }
}
