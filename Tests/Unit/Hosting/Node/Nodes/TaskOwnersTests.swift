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
            #expect(request.grain.type == "workflow" && request.grain.key.hasSuffix("w"))
            #expect(request.method == "AwaitsTask")
            let answer = answers.withLock { $0.removeFirst() }
            return GrainCallReply(version: 1, payload: Bytes(try answer.get().utf8))
        }
    }

    private func task(of workflow: String) -> AgentTask {
        let never = Timestamp(millisecondsSinceEpoch: 0)
        return AgentTask(
            taskId: "\(workflow)/0", workflowId: workflow, agent: "a", input: "", createdAt: never, deadline: never)
    }

    private func check(_ owner: Owner, times: Int = 1) async -> [Bool?] {
        let owners = TaskOwners(handler: owner)
        var answers: [Bool?] = []
        for _ in 0..<times { answers.append(await owners.isAwaited(task(of: "w"))) }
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

    @Test func aTenantsFailedCheckDoesNotSkipTheChecksOfOthers() async {
        let timeout = OrchestraError(.deadlineExceeded, "the tenant's turns are slow")
        let owners = TaskOwners(handler: Owner(.failure(timeout), .success("false")))
        #expect(await owners.isAwaited(task(of: "~evil~w")) == nil)
        #expect(await owners.isAwaited(task(of: "~acme~w")) == false)
    }
}
