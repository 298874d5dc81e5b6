import OrchestraAssembly
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraOperations
import Testing

@testable import OrchestraAgents
@testable import OrchestraNode
@testable import OrchestraSessions
@testable import OrchestraSilo
@testable import OrchestraTesting
@testable import OrchestraWorkflows

/// The text that Ada puts into the cluster. It has no repeated parts, so compression leaves it intact.
private let marker = "Zq7Xv9Kw3Jy5"

/// An application's grain that no deletion reaches.
private struct Hoard: Grain, Codable {
    static let type: GrainType = "hoard"
    var text = ""

    struct Keep: GrainCommand {
        typealias Reply = NoReply
        var text: String
    }

    struct Read: GrainQuery { typealias Reply = String }

    static let handlers = Handlers<Self> {
        Command(Keep.self) { hoard, keep, _ in
            hoard.text = keep.text
            return NoReply()
        }
        Query(Read.self) { hoard, _ in hoard.text }
    }
}

private struct Pay: Tool {
    static let description = "Pays an invoice."
    var invoice: String

    func policy() -> ToolPolicy {
        .once("pay", subject: invoice).requiringApproval(from: "lead", timeout: .hours(1))
    }

    func run(_ context: ToolContext) async throws -> String { "Paid \(invoice)." }
}

/// One command, query or list of a grain type.
private struct Call: CustomStringConvertible {
    let type: GrainType
    let operation: GrainOperation

    var description: String { "the \(operation) of \(type)" }
}

/// Tests every operation of every grain type that a silo runs. A new grain or handler is covered without a change here.
@Suite struct GrainCatalogTests {
    /// Calls the tool that the message names, and answers with its result.
    private static let model = ScriptedModel(answering: { request in
        let last = request.messages[request.messages.count - 1]
        let words = last.content.split(separator: " ", maxSplits: 1).map(String.init)
        return last.role == .tool || words.count == 1 ? .assistant(last.content) : .calling(words[0], words[1])
    })

    private static let application = Application(
        grains: [Hoard.self],
        agents: [
            Agent("personal", instructions: "Help.", tools: [.tool(Pay.self)], memory: .user),
            Agent("shared", instructions: "Help.", memory: .tenant),
        ])

    private let cluster: TestCluster
    private let ada: OrchestraClient
    private let boss: OrchestraClient
    private let catalog: GrainCatalog
    private let calls: [Call]
    /// The payloads of the calls whose rules inspect them. Any other call is refused before its payload is decoded.
    private var payloads: [String: Bytes] = [:]

    init() async throws {
        cluster = try await TestCluster(Self.application, model: Self.model)
        ada = try cluster.client(as: Caller(tenant: "acme", user: "ada"))
        boss = try cluster.client(as: Caller(tenant: "acme", user: "boss", groups: ["lead"]), canManage: true)
        let assembled = try Self.application.assembledForNodes()
        catalog = try GrainCatalog(
            assembled.hostedGrains(with: WorkflowCatalog(assembled.workflows)), codec: MemoryCodec(),
            limits: GrainLimits())
        let kinds =
            catalog.kinds.values.map { $0 as any GrainKind } + catalog.inMemoryKinds.values.map { $0 as any GrainKind }
        calls = kinds.flatMap { kind in
            let lists = (kind as? any DurableKind)?.environment.lists ?? []
            let operations =
                kind.commands.map(GrainOperation.command) + kind.queries.map(GrainOperation.query)
                + lists.map(GrainOperation.list)
            return operations.map { Call(type: kind.type, operation: $0) }
        }

        var start = StartWorkflow(Conversation.name, try Payload(Conversation(with: "personal")))
        start.signal = try DeliverSignal("message", "hello")
        let subscription = Subscription(
            id: "all", topics: ["*"], subscriber: Subscriber(ada.caller), grant: try await Grant(issuedBy: ada),
            createdAt: .now)
        try addPayload(start)
        try addPayload(SessionGrain.Subscribe(subscription: subscription, replaces: true))
        try addPayload(SessionGrain.Unsubscribe(id: "all"))
        try addPayload(SessionGrain.Renew(id: "all", subscriber: subscription.subscriber, grant: subscription.grant))
        try addPayload(SessionGrain.RotateSecret(id: "all", secret: "new", overlap: .zero))
    }

    private mutating func addPayload<Message: GrainCommand>(_ command: Message) throws {
        payloads[Message.name] = try MessageCoding.encode(command)
    }

    // MARK: Tests

    @Test func everyBuiltInGrainHasAPolicyThatNamesOnlyItsOwnOperations() throws {
        let assembled = try Application().assembledForNodes()
        for hosted in assembled.hostedGrains(with: try WorkflowCatalog(assembled.workflows)) {
            let type = hosted.grain.type
            // The endpoints for grains do not reach those of gateway extensions.
            guard !type.name.hasPrefix("discord") else { continue }
            let rules = try #require(hosted.options.access, "\(type) is no BuiltInGrain.")
            #expect(Set(rules.checks.keys).isSubset(of: calls.filter { $0.type == type }.map(\.operation)))
            let isSwept = Sweep.erasableGrains.contains { $0.type == type }
            #expect(isSwept == (hosted.grain is any ErasableGrain.Type), "Deletions do not visit \(type).")
        }
    }

    @Test func anotherUserIsRefusedByEveryGrainThatHasAUsersData() async throws {
        try await plantMarker()
        let holders = grainsWithMarker()
        #expect(
            Set(holders.map(\.type.name)).isSuperset(of: [
                "workflow", "effect", "memory-bank", "user-session", "blob-record",
            ]))
        // Within a tenant, the id of a blob is the permission to use it.
        let owned = holders.filter { $0.type != BlobRecord.type }
        #expect(await admittedCalls(of: user("bob", in: "acme", with: [.run]), to: owned) == [])
    }

    @Test func anotherTenantsAdministratorIsRefusedByEveryGrain() async throws {
        try await plantMarker()
        let grains = try storedGrains().keys + Set(calls.map(\.type)).map { try GrainID(type: $0, key: "~acme~any") }
        let eve = user("ada", in: "evil", with: [.run, .read, .manage, .decide, .anyGroup])
        // The paused tools are the same for all tenants.
        #expect(await admittedCalls(of: eve, to: grains) == ["the query List of paused-tools"])
    }

    @Test func userWithoutPermissionsIsRefusedByEveryBuiltInGrain() async throws {
        try await plantMarker()
        let grains = storedGrains().keys.filter { Tenant(owning: $0.key) != .none }
        #expect(await admittedCalls(of: user("ada", in: "acme", with: []), to: Array(grains)) == [])
    }

    /// Asks the gates directly, which also covers the grains that a test cluster does not run.
    @Test func userWithoutPermissionsGetsNoDataFromAnyGate() throws {
        let nobody = user("nobody", in: "acme", with: [])
        let admitted = try calls.filter { call in
            let kind: any GrainKind = try #require(
                catalog.kinds[call.type] ?? catalog.inMemoryKinds[call.type] as (any GrainKind)?)
            let grain = try GrainID(type: call.type, key: "~acme~any")
            let payload = request(for: call.operation, to: grain).payload
            let dependency = catalog.kinds[call.type]?.environment.options.dependency
            let outcome = Result {
                try kind.gate.authorize(call.operation, payload: payload, from: nobody, on: kind.initial()) {
                    AccessRequest(caller: nobody, grain: grain, dependency: dependency)
                }
            }
            guard case .success = outcome else { return false }
            return call.type != Hoard.type && !call.type.name.hasPrefix("discord")
        }
        // A listener may wait for a conversation that has not started. These reads are empty until then.
        #expect(
            Set(admitted.map(\.description)) == [
                "the query GetLineage of workflow", "the query GetPendingApprovals of workflow",
                "the list approvals of workflow", "the list \(DurableList<JSONDocument>.written.name) of workflow",
                "the query \(TokenStream.Read.name) of \(TokenStream.type)",
            ])
    }

    @Test func anotherUserCannotReadAResponseWhileItIsGenerated() async throws {
        let stream = try ada.asApplication.grain(TokenStream.self, key: "chat")
        _ = try await stream.send(TokenStream.Append(chunk: TokenStream.Chunk(entryIndex: 1, attempt: 1, text: marker)))
        let admitted = await admittedCalls(of: user("bob", in: "acme", with: [.run]), to: [stream.id])
        #expect(admitted.isEmpty)
    }

    @Test func deletingAUserLeavesTheirDataInNoGrain() async throws {
        try await plantMarker()
        try await deleteAda()
        #expect(grainsWithMarker() == [])
    }

    @Test func theChecksFindAGrainThatKeepsAndLeaksACopy() async throws {
        _ = try await ada.grain(Hoard.self, key: "copy").send(Hoard.Keep(text: marker))
        let admitted = await admittedCalls(of: user("bob", in: "acme", with: [.run]), to: grainsWithMarker())
        #expect(admitted.contains("the query Read of hoard"))
        try await deleteAda()
        #expect(grainsWithMarker().map(\.type) == [Hoard.type])
    }

    // MARK: Helpers

    private func user(_ name: String, in tenant: String, with permissions: Set<Caller.Permission>) -> Caller {
        Caller(tenant: tenant, user: name).changing { $0.permissions = permissions }.asUser
    }

    private func plantMarker() async throws {
        try await cluster.session(of: boss.caller).subscribe(to: ["*"], id: "all")
        _ = try await ada.conversation("own", with: "personal").send(#"remember {"text": "\#(marker)"}"#)
        _ = try await ada.conversation("shared", with: "shared").send(#"remember {"text": "\#(marker)"}"#)
        _ = try await ada.blobs(of: "~acme~blob").write(
            [1], mediaType: "text/plain", name: marker, owner: ada.caller.ownerID)
        for id in ["paid", "waiting"] {
            try await ada.start(Conversation(with: "personal", input: #"pay {"invoice": "\#(marker) \#(id)"}"#), id: id)
        }
        try await cluster.advance(by: .seconds(1))
        let requests = try await boss.pendingApprovals().requests
        try await boss.submitApproval(
            try #require(requests.first { $0.workflowID == "~acme~paid" }), Approval(isApproved: true))
        _ = try await boss.workflow(Conversation.self, id: "paid").result()
        _ = try await boss.workflow(Conversation.self, id: "paid").fork(from: "model 1")
        _ = try await boss.evaluate(Evaluation(agent: "personal", conversations: ["own"])).result()
    }

    private func deleteAda() async throws {
        _ = try await boss.deleteUser("ada").result()
        try await cluster.advance(by: .seconds(10))
    }

    /// Returns the latest records of each grain's state and lists, which are all that compaction keeps.
    private func storedGrains() -> [GrainID: [Bytes]] {
        var latest: [ChangelogKey: Bytes] = [:]
        for record in cluster.world.log.commits.flatMap(\.records) where record.topic == Topics.state {
            latest[ChangelogKey(record.key ?? [])] = record.value
        }
        var grains: [GrainID: [Bytes]] = [:]
        for (key, value) in latest {
            if case .grain(let grain) = key { grains[grain, default: []].append(value) }
            if case .elements(let list, _) = key { grains[list.grain, default: []].append(value) }
        }
        return grains
    }

    private func grainsWithMarker() -> [GrainID] {
        storedGrains().filter { $0.value.contains { $0.firstRange(of: marker.utf8) != nil } }.map(\.key)
    }

    /// Sends every call to the grains, and returns those that the gate has not refused.
    private func admittedCalls(of caller: Caller, to grains: [GrainID]) async -> Set<String> {
        var admitted: Set<String> = []
        for grain in grains {
            for call in calls where call.type == grain.type {
                do throws(OrchestraError) {
                    var request = request(for: call.operation, to: grain)
                    request.caller = caller
                    _ = try await cluster.world.handle(request)
                    admitted.insert(call.description)
                } catch {
                    // A test cluster does not run the grains that only nodes need.
                    if ![.notFound, .forbidden, .unimplemented].contains(error.code) {
                        admitted.insert("\(call): \(error)")
                    }
                }
            }
        }
        return admitted
    }

    private func request(for operation: GrainOperation, to grain: GrainID) -> GrainCallRequest {
        let (kind, method, payload): (GrainCallRequest.Kind, String, Bytes?) =
            switch operation {
            case .command(let name): (.command, name, payloads[name])
            case .query(let name): (.query, name, nil)
            case .list(let name): (.query, ReadElements.name, Bytes(#"{"list":"\#(name)","first":0,"limit":10}"#.utf8))
            }
        return GrainCallRequest(
            requestID: GeneratedRequestID.make(for: .seconds(10)), grain: grain, kind: kind, method: method,
            payload: payload ?? Bytes("{}".utf8), timeLeft: .seconds(10))
    }
}
