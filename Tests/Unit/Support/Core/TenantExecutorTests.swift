import Dispatch
import OrchestraCore
import Testing

@Suite(.timeLimit(.minutes(5))) struct TenantExecutorTests {
    /// Blocks the current thread until the semaphore is signalled.
    private static func block(until semaphore: DispatchSemaphore) { semaphore.wait() }

    @Test func aTenantThatOccupiesItsThreadsDelaysNoOtherTenant() async throws {
        let busy = try #require(Tenant("busy"))
        let other = try #require(Tenant("other"))
        let release = DispatchSemaphore(value: 0)
        let jobCount = 1_000
        let hasBlocked = OneShot<Void>()
        await withDiscardingTaskGroup { group in
            for _ in 0..<jobCount {
                group.addTask(executorPreference: TenantExecutor(busy)) {
                    hasBlocked.resolve(())
                    Self.block(until: release)
                }
            }
            await hasBlocked.value()
            let answer = await other.withOwnThreads { "ran" }
            #expect(answer == "ran")
            for _ in 0..<jobCount { release.signal() }
        }
    }
}
