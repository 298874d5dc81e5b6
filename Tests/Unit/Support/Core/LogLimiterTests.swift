import OrchestraCore
import Testing

@Suite struct LogLimiterTests {
    @Test func admitsOneLinePerMinutePerKind() {
        let limiter = LogLimiter()
        let start = ContinuousClock.now
        #expect(limiter.admit("10.0.0.1 wrongSecret", now: start) == 0)
        for second in 1..<60 {
            #expect(limiter.admit("10.0.0.1 wrongSecret", now: start + .seconds(Int64(second))) == nil)
        }
        #expect(limiter.admit("10.0.0.2 wrongSecret", now: start + .seconds(30)) == 0)
        // The next admitted line reports the number of suppressed lines.
        #expect(limiter.admit("10.0.0.1 wrongSecret", now: start + .seconds(60)) == 59)
        #expect(limiter.admit("10.0.0.1 wrongSecret", now: start + .seconds(61)) == nil)
        #expect(limiter.admit("10.0.0.1 wrongSecret", now: start + .seconds(120)) == 1)
    }

    @Test func groupsLinesThatDifferOnlyInNumbers() {
        let limiter = LogLimiter()
        let start = ContinuousClock.now
        func failed(at second: Int) -> Int? {
            limiter.admit(line: "Connect to 127.0.0.1:9092 failed (after \(second)ms)", now: start + .seconds(second))
        }
        #expect(failed(at: 0) == 0)
        for second in 1...20 { #expect(failed(at: second) == nil) }
        #expect(limiter.admit(line: "something else", now: start + .seconds(21)) == 0)
        #expect(failed(at: 61) == 20)
    }

    @Test func groupsLongLinesByPrefix() {
        let limiter = LogLimiter()
        let start = ContinuousClock.now
        for count in 0..<1000 {
            #expect(limiter.admit(line: String(repeating: "x", count: count), now: start) == (count <= 200 ? 0 : nil))
        }
    }
}
