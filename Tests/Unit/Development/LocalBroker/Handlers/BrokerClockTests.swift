import NIOCore
import OrchestraCore
import Testing

@testable import OrchestraLocalBroker

@Suite("Broker clock")
struct BrokerClockTests {
    @Test("starts at the wall-clock time and advances by the elapsed time")
    func advancesByElapsedTime() {
        let start = NIODeadline.now()
        let clock = BrokerClock(startedAt: Timestamp(millisecondsSinceEpoch: 1_000_000), start: start)
        #expect(clock.time(at: start).millisecondsSinceEpoch == 1_000_000)
        #expect(clock.time(at: start + .milliseconds(250)).millisecondsSinceEpoch == 1_000_250)
        #expect(clock.time(at: start + .nanoseconds(999_999)).millisecondsSinceEpoch == 1_000_000)
    }

    @Test("a stored transaction whose start time is in the future still times out")
    func expiresTransactionWithFutureStartTime() {
        let now = Timestamp(millisecondsSinceEpoch: 1_000_000)
        let future = now.advanced(by: .seconds(86_400))
        let row = TransactionRow(
            transactionalID: "x", producerID: 1, epoch: 0, previous: .none, timeoutMilliseconds: 60_000,
            state: .ongoing,
            partitions: [], groups: [], startedAt: future, lastUpdate: future)
        var coordinator = TransactionCoordinator(transactions: [row], now: now)
        #expect(coordinator.expire(now: now.advanced(by: .seconds(59))).isEmpty)
        #expect(!coordinator.expire(now: now.advanced(by: .seconds(60))).isEmpty)
    }
}
