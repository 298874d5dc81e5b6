import OrchestraCore
import OrchestraGrains
import OrchestraTestSupport
import Synchronization
import Testing

@testable import OrchestraWorkflows

@Suite(.timeLimit(.minutes(1))) struct BlobMemoryBudgetTests {
    private let budget = BlobMemoryBudget(limit: 400, accountLimit: 2_000, maximumWait: .seconds(3_600))

    /// Returns an account that has loaded some bytes.
    private func account(
        _ tenant: String, user: String? = nil, loading size: Int = 0, in other: BlobMemoryBudget? = nil
    ) throws -> BlobMemoryBudget.Account {
        let account = BlobMemoryBudget.Account(
            in: other ?? budget, tenant: try #require(Tenant(tenant)),
            caller: user.map { Caller(tenant: tenant, user: $0) } ?? .anonymous)
        try #require(try account.reserveIfAvailable(size))
        return account
    }

    @Test func aTenantHasItsShareAndOneOverdrawnAccount() throws {
        let withinShare = try account("evil", loading: 150)
        let overdrawn = try account("evil", loading: 150)
        let third = try account("evil")
        #expect(try !third.reserveIfAvailable(150))
        #expect(try overdrawn.reserveIfAvailable(1_000))
        withinShare.close()
        #expect(try third.reserveIfAvailable(150))
        overdrawn.close()
    }

    @Test func aUserLeavesAPartOfTheShareToColleagues() throws {
        let accounts = try [150, 1_000].map { try account("acme", user: "mallory", loading: $0) }
        #expect(try !account("acme", user: "mallory").reserveIfAvailable(1))
        #expect(try account("acme", user: "ada").reserveIfAvailable(50))
        withExtendedLifetime(accounts) {}
    }

    @Test func aReplyThatDoesNotFitIsDroppedAndRequestedAgain() async throws {
        final class LargeReplies: GrainCallHandler {
            let count = Atomic(0)

            func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
                let version = count.add(1, ordering: .relaxed).newValue
                return GrainCallReply(version: UInt64(version), payload: Bytes(repeating: 0, count: 100))
            }
        }
        let others = try [200, 1_000].map { try account("evil", loading: $0) }
        let silo = LargeReplies()
        var client = OrchestraClient(handler: silo)
        client.blobAccount = try account("evil")
        let handler = client.countingLargeReplies(beyond: 0).handler
        let query = GrainCallRequest(
            requestID: "1", grain: try GrainID(type: "counter", key: "a"), kind: .query, method: "Read", payload: [],
            timeLeft: .seconds(1))
        async let reply = handler.handle(query)
        try await eventually("the reply waits for memory") { budget.waiterCount == 1 }
        others[0].close()
        #expect(try await reply.version == 2)
        #expect(client.blobAccount?.size == 100)
        others[1].close()
    }

    @Test func repliesAndResolvedTextsCountAsTheValuesThatTheyBecome() async throws {
        struct NestedReplies: GrainCallHandler {
            static let text = "[" + String(repeating: "[],", count: 2_000) + "0]"

            func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
                GrainCallReply(version: 1, payload: Bytes(NestedReplies.text.utf8))
            }
        }
        var client = OrchestraClient(handler: NestedReplies())
        client.blobMemory = BlobMemoryBudget(limit: 1 << 20)
        let reader = client.countingOnePage()
        _ = try await reader.grain(WorkflowGrain.self, key: "~evil~w").query(GetDocument(untilFinished: false))
        #expect(reader.blobAccount?.size ?? 0 > 250_000)

        let task = client.withNewBlobAccount()
        _ = try await task.blobs(of: "~evil~w").resolve(NestedReplies.text)
        #expect(task.blobAccount?.size ?? 0 > 250_000)
    }

    @Test(arguments: ["", " \n", "\u{FEFF}"])
    func jsonInAPlainTextCountsAsValues(prefix: String) {
        let text = prefix + "[" + String(repeating: "0,", count: 1_000) + "0]"
        #expect(Payload(text: text, isJSON: false).decodedSize > 64_000)
        #expect(Payload(text: "a" + text, isJSON: false).decodedSize < 3_000)
    }

    @Test func inputsInRecordsCountTowardTheBudget() throws {
        struct Holds: Workflow {
            var items: [[String: Int]]

            func run(_ context: WorkflowContext) async throws -> String { "\(items.count)" }
        }
        // The text of one input has 3 kB, and its decoded size is about 130 kB.
        let input = try Payload(Holds(items: Array(repeating: [:], count: 1_000)))
        let catalog = try WorkflowCatalog([Holds.self], hasThreads: false, blobs: SiloBlobs(memoryLimit: 400_000))
        let origin = GetReplayOrigin.Reply(
            version: 0, firstEntry: 0, settledEvents: 0, startedAt: .now, continuations: 0)
        func begin(_ id: String) throws(OrchestraError) -> WorkflowRun {
            try WorkflowJournal(origin, [.started(input: input)]).begin(Holds.name, id: id, catalog).run
        }
        let withinShareAndOverdrawn = try [begin("~evil~1"), begin("~evil~2")]
        let error = #expect(throws: OrchestraError.self) { try begin("~evil~3") }
        #expect(error?.code == .memoryExhausted)
        _ = try begin("~acme~1")
        withExtendedLifetime(withinShareAndOverdrawn) {}
    }

    @Test func theDecodedSizeCountsElementsButNotPunctuationInStrings() {
        let objects = Payload(text: "[" + String(repeating: #"{"text":"a"},"#, count: 1_000) + "{}]", isJSON: true)
        #expect(objects.decodedSize > 10 * objects.text.utf8.count)
        let string = Payload(text: #""a,b\",[{""#, isJSON: true)
        #expect(string.decodedSize == string.text.utf8.count)
    }

    /// A silo's transfer blocks a thread, so it must not wait for the budget.
    @Test func aRefusedTransferIsNotRetried() {
        let attempts = Mutex(0)
        _ = SiloBlobs().transfer(for: "~evil~large", on: nil) { _ throws(OrchestraError) in
            attempts.withLock { $0 += 1 }
            throw OrchestraError(.memoryExhausted, "There is no memory.")
        }
        #expect(attempts.withLock { $0 } == 1)
    }

    @Test func aFullBudgetDoesNotStopAnotherTenant() throws {
        let others = try ["a", "a", "b", "b"].map { try account($0, loading: 200) }
        #expect(try account("victim").reserveIfAvailable(1_000))
        withExtendedLifetime(others) {}
    }

    @Test func anOverdrawnAccountLeavesTheShareToOthersAndCannotStayIdle() throws {
        let large = try account("acme", loading: 100)
        #expect(large.mayStayWhileIdle)
        #expect(try large.reserveIfAvailable(1_000))
        #expect(!large.mayStayWhileIdle)
        #expect(try account("acme").reserveIfAvailable(200))
        large.close()
    }

    @Test func oneAccountHasALimit() async throws {
        let large = try account("acme", loading: 2_000)
        await expectError(.tooLarge) { try await large.reserve(1) }
    }

    @Test func aReservationContinuesWhenAnotherAccountCloses() async throws {
        let overdrawn = try account("acme", loading: 1_000)
        let waiting = try account("acme")
        #expect(try !waiting.reserveIfAvailable(1_000))
        async let reservation: Void = waiting.reserve(1_000)
        await Task.yield()
        overdrawn.close()
        try await reservation
        #expect(!waiting.isEmpty)
    }

    @Test func aReservationWaitsForALimitedTime() async throws {
        let impatient = BlobMemoryBudget(limit: 400, maximumWait: .milliseconds(10))
        let overdrawn = try account("acme", loading: 1_000, in: impatient)
        let waiting = try account("acme", in: impatient)
        await expectError(.overloaded) { try await waiting.reserve(1_000) }
        overdrawn.close()
    }
}
