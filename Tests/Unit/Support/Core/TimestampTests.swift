import OrchestraCore
import Testing

@Suite struct TimestampTests {
    @Test func advancesAndMeasures() {
        let start = Timestamp(millisecondsSinceEpoch: 1_000)
        #expect(start.advanced(by: .seconds(2)).millisecondsSinceEpoch == 3_000)
        #expect(start.advanced(by: .milliseconds(-1_500)).millisecondsSinceEpoch == -500)
        #expect(start.duration(since: Timestamp(millisecondsSinceEpoch: 4_000)) == .seconds(-3))
        #expect(start < start.advanced(by: .milliseconds(1)))
    }

    @Test func roundsTowardsThePast() {
        let start = Timestamp(millisecondsSinceEpoch: 0)
        #expect(start.advanced(by: .microseconds(1_999)).millisecondsSinceEpoch == 1)
        #expect(start.advanced(by: .microseconds(-1)).millisecondsSinceEpoch == -1)
    }

    @Test func clampsOnOverflow() {
        let last = Timestamp(millisecondsSinceEpoch: .max)
        let first = Timestamp(millisecondsSinceEpoch: .min)
        #expect(last.advanced(by: .seconds(1)) == last)
        #expect(first.advanced(by: .seconds(-1)) == first)
        #expect(last.duration(since: first) == .milliseconds(Int64.max))
        #expect(first.duration(since: last) == .milliseconds(Int64.min))
        #expect(Duration.seconds(Int64.max).wholeMilliseconds == .max)
        #expect(Duration.seconds(Int64.min).wholeMilliseconds == .min)
    }

    @Test(arguments: [
        ("2027-01-04T08:00:00Z", "2027-01-04T08:00:00.000Z"),
        ("2027-01-04T09:00:00.25+01:00", "2027-01-04T08:00:00.250Z"),
        ("2028-02-29t23:59:60z", "2028-03-01T00:00:00.000Z"), ("1969-12-31T23:59:59.999Z", "1969-12-31T23:59:59.999Z"),
        ("0001-01-01T00:00:00-00:30", "0001-01-01T00:30:00.000Z"),
        ("2027-01-04T08:00:00.123456789Z", "2027-01-04T08:00:00.123Z"),
    ])
    func parsesRFC3339(_ text: String, _ expected: String) throws {
        #expect(try #require(Timestamp(rfc3339: text)).rfc3339 == expected)
    }

    @Test(arguments: [
        "", "now", "2027-01-04", "2027-01-04T08:00:00", "2027-02-29T08:00:00Z", "2027-13-01T08:00:00Z",
        "2027-01-04T24:00:00Z",
        "2027-01-04T08:00:00+1:00", "2027-01-04 08:00:00Z", "2027-01-04T08:00:00.Z", "2027-01-04T08:00:00Zx",
        "2027-01-04T08:00:00.1234567890Z", "2027-01-04T08:00:00+24:00", "2027-01-04T08:00:00-+01:00",
    ])
    func rejectsInvalidTimes(_ text: String) { #expect(Timestamp(rfc3339: text) == nil) }
}
