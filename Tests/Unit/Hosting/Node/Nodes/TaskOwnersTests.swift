import Orchestra
import OrchestraCore
import OrchestraRecords
import Synchronization
import Testing

@testable import OrchestraCLI
@testable import OrchestraNode

/// Tests how a worker checks whether a task is still awaited.
@Suite struct TaskOwnersTests {
    /// A workflow that replies to each call with the next scripted result.
    private final class Owner: GrainCallHandler {
        private let answers: Mutex<[Result<String, OrchestraError>]>

        init(_ answers: Result<String, OrchestraError>...) { self.answers = Mutex(answers) }

        var unused: Int { answers.withLock { $0.count } }

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            #expect("\(request.grain) \(request.method)" == "workflow/w AwaitsTask")
            let answer = answers.withLock { $0.removeFirst() }
            return GrainCallReply(version: 1, payload: Bytes(try answer.get().utf8))
        }
    }

    private func check(_ owner: Owner, times: Int = 1) async -> [Bool?] {
        let owners = TaskOwners(handler: owner)
        let never = Timestamp(millisecondsSinceEpoch: 0)
        let task = AgentTask(taskId: "w/0", workflowId: "w", agent: "a", input: "", createdAt: never, deadline: never)
        var answers: [Bool?] = []
        for _ in 0..<times { answers.append(await owners.isAwaited(task)) }
        return answers
    }

    @Test func skipsTaskOnlyIfWorkflowNoLongerAwaitsIt() async {
        let unknown = Result<String, OrchestraError>.failure(OrchestraError(.notFound, "not a workflow's"))
        #expect(await check(Owner(.success("true"), .success("false"), unknown), times: 3) == [true, false, true])
    }

    @Test func backsOffAfterFailedCheck() async {
        let owner = Owner(.failure(OrchestraError(.unavailable, "no silo is reachable")), .success("false"))
        #expect(await check(owner, times: 3) == [nil, nil, nil])
        #expect(owner.unused == 1)
    }
}
