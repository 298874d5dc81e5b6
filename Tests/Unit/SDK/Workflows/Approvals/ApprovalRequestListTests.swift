import OrchestraRecords
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests listing pending approval requests in a cluster with many workflows and approver groups.
@Suite(.timeLimit(.minutes(5))) struct ApprovalRequestListTests {
    /// Returns `pages` pages of workflows that wait for approval from `clerks`, and then times out.
    private final class Silos: GrainCallHandler {
        let pages: Int
        let calls = Mutex(0)

        init(pages: Int) { self.pages = pages }

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            guard case .search(let wanted) = try SiloMessage(request) else {
                throw OrchestraError(.unimplemented, "only lists")
            }
            let call = calls.withLock { calls in
                calls += 1
                return calls
            }
            guard call <= pages else { throw OrchestraError(.deadlineExceeded, "the time is over") }
            let key = "letter-\(call)"
            let question = """
                [{"id":"\(key)/0","workflowID":"\(key)","step":"send","title":"Send it?","details":"","approvers":"clerks",\
                "since":0,"deadline":0,"pastDecisions":[],"contributors":[],"kind":{"approval":{}}}]
                """
            let place = GrainSearch.Place(at: Timestamp(millisecondsSinceEpoch: Int64(call)), key: key)
            let grains = (0..<wanted.limit).map { number in
                FoundGrains.Element(place: place, reply: number == 0 ? question : "[]")
            }
            var found = FoundGrains()
            found.grains = grains
            found.isComplete = true
            return GrainCallReply(version: 1, payload: try MessageCoding.encode(found))
        }
    }

    @Test func timeoutReturnsPartialResultsWithCursor() async throws {
        let client = OrchestraClient(handler: Silos(pages: 2))
        let list = try await client.pendingApprovals(for: "clerks", limit: 10)
        #expect(list.requests.map(\.workflowID) == ["letter-1", "letter-2"])
        #expect(list.next == "2.letter-2")
        let others = try await OrchestraClient(handler: Silos(pages: 2)).pendingApprovals(for: "editors", limit: 10)
        #expect(others.requests.isEmpty && others.next == "2.letter-2")
        let error = await #expect(throws: OrchestraError.self) {
            _ = try await OrchestraClient(handler: Silos(pages: 0)).pendingApprovals(for: "clerks", limit: 10)
        }
        #expect(error?.code == .deadlineExceeded)
    }

    @Test func aRequestShowsTheLatestDecisionsOnItsToolAlthoughTheModelHasRewordedTheCall() throws {
        let decisions = try (0..<8).map { number in
            let tool = number == 7 ? "clerk/email" : "clerk/refund"
            let content = ApprovalContent(title: "Run it?", details: "order \(number)", tool: tool)
            var request = StepRequest("approval \(number)", kind: .approval, target: "leads")
            request.input = try MessageCoding.text(content)
            let id = StepID(workflow: "w", number: number)
            return try #require(PastDecision(.timeout(isApproved: true), on: request, id: id, at: .now))
        }
        let reworded = ApprovalContent(title: "Run it?", details: "the order 6", tool: "clerk/refund")
        let shown = PastDecision.relevant(among: decisions, toStep: "approval 0", content: reworded)
        #expect(shown.map(\.id) == [0, 2, 3, 4, 5, 6].map { "w/\($0)" })
    }

    @Test func emptyGroupListMakesNoCalls() async throws {
        let silos = Silos(pages: 1)
        let list = try await OrchestraClient(handler: silos).pendingApprovals(
            forGroups: [], limit: 10, timeout: .seconds(10))
        #expect(list.requests.isEmpty && list.next == nil)
        #expect(silos.calls.withLock { $0 } == 0)
    }
}
