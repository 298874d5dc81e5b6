import OrchestraTestSupport
import OrchestraTesting
import Testing

@testable import OrchestraWorkflows

/// Tests attachments, large values and the lifetime of blobs.
@Suite(.timeLimit(.minutes(5))) struct BlobTests {
    typealias Attachment = OrchestraModels.Attachment

    static let large = String(repeating: "0123456789", count: 120_000)
    /// A value that looks like a reference to a blob.
    static let imitation = #"{"$blob":"blob_\#(String(repeating: "0", count: 64))","bytes":1}"#
    static let echo = Activity("echo") { (text: String, _) in text }

    /// A record with such a key could never be written or deleted, and would fail every backup.
    @Test func doesNotReserveBlobOfInvalidTenant() async throws {
        let cluster = try await TestCluster()
        let record = try cluster.client.grain(BlobRecord.self, key: "~Acme~" + String(repeating: "a", count: 64))
        let error = await #expect(throws: OrchestraError.self) {
            try await record.send(BlobRecord.Reserve(info: BlobInfo(size: 1, mediaType: "text/plain")))
        }
        #expect(error?.code == .invalidArgument)
        #expect(try await record.query(BlobRecord.Describe()).value.contents == nil)
    }

    struct Relay: Workflow {
        var text: String
        var isChild = false

        func run(_ context: WorkflowContext) async throws -> String {
            guard !isChild else { return text }
            let echoed = try await context.executeActivity(BlobTests.echo, text, step: "echo")
            let relayed = try await context.executeChildWorkflow(Relay(text: echoed, isChild: true), step: "child")
            return try await context.waitForSignal("go") == relayed ? relayed : "different"
        }
    }

    private func relayCluster() async throws -> TestCluster {
        try await TestCluster(Application(workflows: [Relay.self], activities: [Self.echo]))
    }

    /// The last value imitates a reference, and the one before it is small but grows when it is escaped.
    @Test(arguments: 0..<3) func passesLargeValuesTransparently(_ index: Int) async throws {
        let text = [Self.large, String(repeating: "\u{1}", count: 200_000), Self.imitation][index]
        let cluster = try await relayCluster()
        let run = try await cluster.client.start(Relay(text: text))
        try await run.signal("go", text)
        try await cluster.restart(with: Application(workflows: [Relay.self], activities: [Self.echo]))
        let isSame = try await run.result() == text
        #expect(isSame && cluster.blobCount > 0)
    }

    @Test func clientWithoutAStoreRejectsAnImitatedReference() async throws {
        let cluster = try await relayCluster()
        let client = OrchestraClient(handler: cluster.client.handler)
        let run = try await client.start(Relay(text: "small"))
        let error = await #expect(throws: OrchestraError.self) { try await run.signal("go", Self.imitation) }
        #expect(error?.code == .invalidArgument)
        try await run.signal("go", "small")
        #expect(try await run.result() == "small")
    }

    @Test func relaysLargeValuesForAProgramOutsideTheCluster() async throws {
        let cluster = try await relayCluster()
        let client = OrchestraClient(
            handler: cluster.client.handler, blobStore: RelayedBlobStore(cluster.client.handler))
        let isSame = try await client.start(Relay(text: Self.large, isChild: true)).result() == Self.large
        #expect(isSame)
        #expect(try await client.download(client.upload(Attachment(data: [], mediaType: "text/plain"))) == [])
        await #expect(throws: OrchestraError.self) { try await client.blobStore?.read("../secret") }
    }

    struct Secret: Workflow {
        static let isPublic = false
        func run(_ context: WorkflowContext) async throws -> String { "ran" }
    }

    @Test func neverRunsABlobInPlaceOfACheckedSchedule() async throws {
        let cluster = try await TestCluster(Application(workflows: [Relay.self, Secret.self]))
        func upload(_ text: String) async throws -> String {
            try #require(try await cluster.client.upload(Attachment(data: text.utf8, mediaType: "text/plain")).blobID)
        }
        let hidden = try await upload(#"{"workflow":"Secret","cron":"* * * * *"}"#)
        let reference = #"{"$blob":"\#(try await upload(#"{"text":"other","isChild":true}"#))"}"#
        let inputs: [JSONValue] = [
            ["$blob": .string(hidden), "workflow": "summarize", "cron": "0 0 1 1 *", "input": "x"],
            ["workflow": "summarize", "cron": "* * * * *", "input": .string(reference)],
        ]
        let schedule = try cluster.client.grain(WorkflowGrain.self, key: "s")
        let error = await #expect(throws: OrchestraError.self) {
            try await schedule.send(StartWorkflow(Schedule.name, Payload(inputs[0])))
        }
        #expect(error?.code == .invalidArgument)
        _ = try await schedule.send(StartWorkflow(Schedule.name, Payload(inputs[1])))
        try await cluster.advance(by: .seconds(90))
        #expect(try await cluster.client.workflows(matching: WorkflowFilter(name: "Secret")).workflows.isEmpty)
        let summary = try #require(
            try await cluster.client.workflows(matching: WorkflowFilter(name: "summarize")).workflows.first)
        #expect(try await cluster.client.workflow(Summarize.self, id: summary.workflowID).result().contains("$blob"))
    }

    struct Watch: Workflow {
        var day = 0

        func run(_ context: WorkflowContext) async throws -> String {
            try await context.executeActivity(BlobTests.echo, BlobTests.large + "\(day)", step: "echo")
            try await context.sleep(for: .days(2), step: "wait")
            try await context.continueAsNew(with: Watch(day: day + 2))
        }
    }

    @Test func releasesBlobsWhenAWorkflowContinuesAsNew() async throws {
        let cluster = try await TestCluster(Application(workflows: [Watch.self], activities: [Self.echo]))
        try await cluster.client.start(Watch())
        try await cluster.advance(by: .hours(5 * 24 + 12))
        #expect(cluster.blobCount == 1)
    }

    @Test func deletesBlobsAfterTheLastWorkflowAndFork() async throws {
        let cluster = try await relayCluster()
        let original = try await cluster.client.start(Relay(text: Self.large))
        try await original.signal("go", "x")
        #expect(try await original.result() == "different")
        try await cluster.advance(by: .days(6))
        let fork = try await original.fork(from: "go")
        try await cluster.advance(by: .days(30))
        await #expect(throws: OrchestraError.self, "The original has expired.") { try await original.status() }
        try await fork.signal("go", Self.large)
        #expect(try await fork.result().count == Self.large.count)
        try await cluster.advance(by: .days(9))
        #expect(cluster.blobCount == 0)
    }

    @Test func keepsAnUnusedUploadForTheGracePeriodAndInsideItsTenant() async throws {
        let cluster = try await TestCluster()
        let ada = try cluster.client(as: Caller(tenant: "a", user: "ada"))
        let eve = try cluster.client(as: Caller(tenant: "e", user: "eve"))
        let file = Attachment(data: [1, 2, 3], mediaType: "application/zip")
        let id = try #require(try await ada.upload(file).blobID)
        for other in [id, "~a~\(id)", "../a/\(id)"] {
            let error = await #expect(throws: OrchestraError.self) { try await eve.download(blob: other) }
            #expect(error?.code == .notFound)
        }
        try await cluster.advance(by: .hours(23))
        #expect(try await ada.download(blob: id) == [1, 2, 3])
        try await cluster.advance(by: .hours(2))
        #expect(cluster.blobCount == 0)
        #expect(try await ada.download(ada.upload(file)) == [1, 2, 3], "The same contents can be stored again.")
    }

    struct Draw: Tool {
        static let description = "Draws the first attachment."
        func policy() -> ToolPolicy { .once("draw", subject: "it") }

        func run(_ context: ToolContext) async throws -> MessageContent {
            let bytes = try await context.cluster.download(context.attachments()[0])
            return MessageContent([.text("Drawn."), .image(Attachment(data: bytes.reversed(), mediaType: "image/png"))])
        }
    }

    @Test func passesAttachmentsBetweenTheCallerToolsAndTheModel() async throws {
        let seen = Recorder<[ChatMessage]>()
        let model = ScriptedModel(answering: { request in
            seen.append(request.messages)
            return request.messages.last?.role == .tool ? .assistant("Done.") : .calling("draw", "{}")
        })
        let cluster = try await TestCluster(
            Application(agents: [Agent("desk", instructions: "Draw.", tools: [.tool(Draw.self)])]), model: model)
        let files = [
            Attachment(data: [1, 2, 3], mediaType: "application/zip"),
            Attachment(data: "Notes".utf8, mediaType: "text/plain"),
        ]
        let run = try await cluster.client.start(
            Conversation(
                with: "desk", input: "Look.",
                attachments: [cluster.client.upload(files[0]), cluster.client.upload(files[1])]))
        #expect(try await run.result() == "Done.")
        let messages = try #require(seen.values.last)
        #expect(messages[1].content.contains("application/zip, id blob_") && messages[1].content.hasSuffix("Notes"))
        #expect(messages.last?.attachments == [Attachment(data: [3, 2, 1], mediaType: "image/png")])
        try await cluster.advance(by: .days(30))
        #expect(cluster.blobCount == 1, "The effect record still refers to the image.")
    }

    @Test func holdsAConversationWithLargeMessages() async throws {
        let model = ScriptedModel { $0.messages[1].content }
        let chat = try await TestCluster(Application(agents: [Agent("desk", instructions: "Repeat.")]), model: model)
            .client
            .conversation("chat", with: "desk")
        #expect(try await chat.send(Self.large).count == Self.large.count)
        #expect(try await chat.messages().map(\.content.count) == [Self.large.count, Self.large.count])
    }

    @Test func findsBlobIDsAnywhereInText() {
        let id = "blob_" + String(repeating: "a", count: 64)
        for text in [id, "_\(id)_", "\"\(id)\" \(id)"] { #expect(BlobID.all(in: Array(text.utf8)) == [id]) }
        for text in ["", "_", String(id.dropFirst()) + "a", String(id.dropLast()), id.uppercased()] {
            #expect(BlobID.all(in: Array(text.utf8)).isEmpty)
        }
    }
}
