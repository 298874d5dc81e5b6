import Foundation
import OrchestraTestSupport
import Testing

@testable import OrchestraCore
@testable import OrchestraWorkflows

/// Tests that a pool's threads stay bounded, however many slow functions it has.
@Suite(.timeLimit(.minutes(5))) struct WorkflowThreadsTests {
    /// Runs functions, and returns the highest number that ran at the same time.
    private func concurrency(
        ofFunctions count: Int, on threads: WorkflowThreads, _ work: @escaping @Sendable () -> Void
    )
        async throws -> Int
    {
        let counts = Locked((running: 0, highest: 0, ended: 0))
        for _ in 0..<count {
            let run = WorkflowRun(
                { _ in
                    counts.use { counts in
                        counts.running += 1
                        counts.highest = max(counts.highest, counts.running)
                    }
                    work()
                    counts.use { counts in
                        counts.running -= 1
                        counts.ended += 1
                    }
                    return Payload(text: "", isJSON: false)
                }, environment: WorkflowEnvironment(id: "w", logger: WorkflowEnvironment.silence), startedAt: .now,
                validator: ReplayValidator(recorded: [], settledEvents: 0), threads: threads)
            run.deliver([])
        }
        try await eventually("all functions have ended") { counts.value.ended == count }
        return counts.value.highest
    }

    private static let regularThreads = max(4, ProcessInfo.processInfo.activeProcessorCount)

    @Test func aTenantsBlockedThreadsAreLimited() async throws {
        let threads = WorkflowThreads(maximumReplacedCount: 2)
        let count = 2 * (Self.regularThreads + 2)
        #expect(try await concurrency(ofFunctions: count, on: threads) { usleep(1_500_000) } <= Self.regularThreads + 2)
    }

    @Test func aRunThatIsEvictedBeforeItStartsNeedsNoThreadToBeFreed() async throws {
        let threads = WorkflowThreads(maximumReplacedCount: 0)
        let blockedCount = Locked(0)
        let gate = DispatchSemaphore(value: 0)
        async let blockers = concurrency(ofFunctions: Self.regularThreads, on: threads) {
            blockedCount.use { $0 += 1 }
            gate.wait()
        }
        try await eventually("all threads are blocked") { blockedCount.value == Self.regularThreads }
        var input = Locked("a large input")
        let run = WorkflowRun(
            { [input] _ in Payload(text: input.value, isJSON: false) },
            environment: WorkflowEnvironment(id: "w", logger: WorkflowEnvironment.silence), startedAt: .now,
            validator: ReplayValidator(recorded: [], settledEvents: 0), threads: threads)
        run.deliver([])
        run.evict()
        let isFreed = isKnownUniquelyReferenced(&input)
        #expect(isFreed)
        for _ in 0..<Self.regularThreads { gate.signal() }
        _ = try await blockers
    }

    @Test func anEvictedRunIsFreedBeforeTheQueuedRunsStart() async throws {
        let threads = WorkflowThreads(maximumReplacedCount: 0)
        let started = Locked(0)
        let startedBeforeEnd = Locked<Int?>(nil)
        let waiting = WorkflowRun(
            { context in
                defer { startedBeforeEnd.use { $0 = started.value } }
                try await context.sleep(for: .hours(1), step: "wait")
                return .empty
            }, environment: WorkflowEnvironment(id: "~acme~w", logger: WorkflowEnvironment.silence), startedAt: .now,
            validator: ReplayValidator(recorded: [], settledEvents: 0), threads: threads, watchdog: .disabled,
            reservation: RunCache().reserve(1, for: Tenant(owning: "~acme~w"), limit: 100))
        waiting.deliver([])
        _ = await waiting.settle(limit: 1, bytes: 1)

        let count = 20 * Self.regularThreads
        _ = try await concurrency(ofFunctions: count, on: threads) {
            let number = started.use { started in
                started += 1
                return started
            }
            if number == Self.regularThreads { waiting.evict() }
            usleep(10_000)
        }
        try await eventually("the evicted function has ended") { startedBeforeEnd.value != nil }
        #expect(startedBeforeEnd.value ?? count < count)
    }

    #if os(Linux)
        @Test func aThreadThatComputesIsNotStalled() {
            var detector = StallDetector()
            let start = ContinuousClock.now
            var stalledCount = 0
            var checkCount = 0
            while start.duration(to: .now) < .milliseconds(600) {
                checkCount += 1
                if detector.isStalled(since: start, timeout: .milliseconds(400)) { stalledCount += 1 }
            }
            #expect(stalledCount == 0, "of \(checkCount) checks")
            let progress = ContinuousClock.now
            _ = detector.isStalled(since: progress, timeout: .milliseconds(100))
            usleep(150_000)
            let isStalled = detector.isStalled(since: progress, timeout: .milliseconds(100))
            #expect(isStalled)
        }
    #endif
}
