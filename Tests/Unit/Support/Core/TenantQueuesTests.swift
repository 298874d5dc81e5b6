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
            await queues.runUnlessCancelled(for: busy) {
                hasStarted.resolve(())
                await mayEnd.value()
            }
        }
        await hasStarted.value()

        // The task is unstructured, so that the test can cancel it alone.
        let cancelled = Task { await queues.runUnlessCancelled(for: busy) { "ran" } }
        cancelled.cancel()
        #expect(await cancelled.value == nil)
        #expect(await queues.runUnlessCancelled(for: try #require(Tenant("other"))) { "ran" } == "ran")

        async let next = queues.runUnlessCancelled(for: busy) { "ran" }
        mayEnd.resolve(())
        #expect(await next == "ran")
        _ = await first.value
    }

    @Test func aUserLeavesHalfOfThePlacesToOtherUsers() async throws {
        let queues = TenantQueues(concurrency: 2)
        let tenant = try #require(Tenant("acme"))
        let hasStarted = OneShot<Void>()
        let mayEnd = OneShot<Void>()
        async let first: Void = queues.run(for: tenant, user: "mallory") {
            hasStarted.resolve(())
            await mayEnd.value()
        }
        await hasStarted.value()

        // The task is unstructured, so that the test can cancel it alone.
        let second = Task { try await queues.run(for: tenant, user: "mallory") { "ran" } }
        second.cancel()
        await #expect(throws: CancellationError.self) { try await second.value }
        #expect(try await queues.run(for: tenant, user: "ada") { "ran" } == "ran")
        mayEnd.resolve(())
        try await first
    }
}
