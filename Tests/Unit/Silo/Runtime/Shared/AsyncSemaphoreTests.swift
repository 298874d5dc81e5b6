import OrchestraTestSupport
import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

@Suite(.timeLimit(.minutes(5))) struct AsyncSemaphoreTests {
    private final class Notes: Sendable {
        let order = Mutex<[String]>([])
        let urgent = Mutex("")
    }

    @Test func aCancelledTaskCanStillWaitForItsPermit() async throws {
        let gate = AsyncSemaphore(limit: 1, on: QueueExecutor.tests)
        let notes = Notes()
        try await withThrowingTaskGroup(of: Void.self) { group in
            try await gate.enter {
                group.cancelAll()
                group.addTask { await gate.enterThroughCancellation { notes.order.withLock { $0.append("second") } } }
                try await eventually("the cancelled task waits") { await gate.waitingCount == 1 }
                notes.order.withLock { $0.append("first") }
            }
        }
        #expect(notes.order.withLock { $0 } == ["first", "second"])
    }

    @Test func waiterThatBecomesUrgentEntersFirst() async throws {
        let gate = AsyncSemaphore(limit: 1, on: QueueExecutor.tests)
        let notes = Notes()
        let isOpen = AsyncNotification()
        let open = AsyncNotification()
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask {
                await gate.enter {
                    isOpen.notify()
                    await open.wait()
                }
            }
            await isOpen.wait()
            for name in ["a", "b", "c"] {
                let before = await gate.waitingCount
                group.addTask {
                    await gate.enter(isUrgent: { notes.urgent.withLock { $0 == name } }) {
                        notes.order.withLock { $0.append(name) }
                    }
                }
                try await eventually("\(name) waits") { await gate.waitingCount == before + 1 }
            }
            notes.urgent.withLock { $0 = "c" }
            open.notify()
            try await group.waitForAll()
        }
        #expect(notes.order.withLock { $0 } == ["c", "a", "b"])
    }
}
