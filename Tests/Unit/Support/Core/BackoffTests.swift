import OrchestraCore
import Testing

@Suite struct BackoffTests {
    @Test func delayDoublesUpToMaximumWithJitter() {
        var backoff = Backoff(minimum: .milliseconds(20), maximum: .milliseconds(100))
        #expect(backoff.next(fraction: 0) == .milliseconds(10))
        #expect(backoff.next(fraction: 0) == .milliseconds(20))
        #expect(backoff.next(fraction: 0.5) == .milliseconds(60))
        #expect(backoff.next(fraction: 0) == .milliseconds(50))
        #expect(backoff.next(fraction: 0) == .milliseconds(50))
        backoff.reset()
        #expect(backoff.next(fraction: 0) == .milliseconds(10))
    }

    @Test func usesFullDelayWithoutJitter() {
        var backoff = Backoff(failures: 4)
        #expect(backoff.next() == .milliseconds(1600))
        #expect((0..<100).map { _ in backoff.next() }.last == .seconds(5))
    }
}
