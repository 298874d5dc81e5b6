import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

@Suite(.timeLimit(.minutes(5))) struct SiloActorTests {
    @Test func onlyOffloadedWorkLeavesExecutor() async {
        @Sendable @concurrent func isOnExecutor() async -> Bool { QueueExecutor.tests.isCurrent }
        let executor = QueueExecutor.tests
        let places = await Task(executorPreference: executor.forTasks) {
            [await isOnExecutor(), await executor.offload { await isOnExecutor() }, await isOnExecutor()]
        }.value
        #expect(places == [true, false, true])
    }
}
