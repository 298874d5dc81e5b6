import OrchestraCore
import OrchestraTestSupport
import Testing

@Suite(.timeLimit(.minutes(5))) struct TenantQueuesTests {
    @Test func aTenantWaitsOnlyForItself() async throws {
        let queues = TenantQueues(concurrency: 1)
        let busy = try #require(Tenant("busy"))
        let hasStarted = OneShot<Void>()
        let mayEnd = OneShot<Void>()
        let first = Task {
            await queues.run(for: busy) {
                hasStarted.resolve(())
                await mayEnd.value()
            }
        }
        await hasStarted.value()

        let cancelled = Task { await queues.run(for: busy) { "ran" } }
        cancelled.cancel()
        #expect(await cancelled.value == nil)
        #expect(await queues.run(for: try #require(Tenant("other"))) { "ran" } == "ran")

        async let next = queues.run(for: busy) { "ran" }
        mayEnd.resolve(())
        #expect(await next == "ran")
        _ = await first.value
    }
}
