import OrchestraTesting
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests the rate limit on restoring changelogs.
struct RestoreThrottleTests {
    /// A clock that advances only through `sleep` and `advance`.
    private final class StillClock: Sendable {
        private let start = ContinuousClock.now
        private let passed = Mutex(Duration.zero)

        func advance(_ duration: Duration) { passed.withLock { $0 += duration } }

        var elapsed: Duration { passed.withLock { $0 } }
        var clocks: Clocks {
            Clocks(
                wall: { Timestamp(millisecondsSinceEpoch: 0) },
                monotonic: { self.start.advanced(by: self.elapsed) }, sleep: { self.advance($0) })
        }
    }

    @Test func limitsReadRate() async {
        let clock = StillClock()
        let pace = RestoreThrottle(bytesPerSecond: 1_000_000, clocks: clock.clocks, on: QueueExecutor.tests)
        for _ in 0..<1_000 { await pace.spend(bytes: 5_500) }
        #expect(clock.elapsed > .milliseconds(5_498) && clock.elapsed < .milliseconds(5_502))
    }

    @Test func idleTimeDoesNotAccumulateCredit() async {
        let clock = StillClock()
        let pace = RestoreThrottle(bytesPerSecond: 1_000, clocks: clock.clocks, on: QueueExecutor.tests)
        clock.advance(.seconds(100))
        await pace.spend(bytes: 3_000)
        #expect(clock.elapsed == .seconds(103))
    }

    @Test func slowReaderIsNotDelayed() async {
        let clock = StillClock()
        let pace = RestoreThrottle(bytesPerSecond: 1_000_000, clocks: clock.clocks, on: QueueExecutor.tests)
        for _ in 0..<100 {
            clock.advance(.milliseconds(10))
            await pace.spend(bytes: 900)
        }
        #expect(clock.elapsed == .seconds(1))
    }

    @Test(.timeLimit(.minutes(5))) func restoreIsThrottled() async throws {
        let log = MemoryLog()
        let before = try PartitionBench(log: log)
        try await before.serve { bench in
            for index in 0..<300 { _ = try await bench.grain("grain \(index)").send(Add(amount: 1)) }
        }
        let clock = StillClock()
        let after = try PartitionBench(
            log: log, pace: RestoreThrottle(bytesPerSecond: 10_000, clocks: clock.clocks, on: QueueExecutor.tests))
        try await after.serve { (bench: PartitionBench) async throws in
            try await bench.idle()
            #expect(try await bench.total("grain 7") == 1)
        }
        #expect(clock.elapsed > .seconds(5), "300 states and their commits are more than 50 kB")
    }
}
