import Foundation
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

@Suite struct CronTimesTests {
    private func next(_ cron: String, after text: String, in zone: String? = nil, count: Int = 1) throws -> String? {
        let times = try CronTimes(cron, timeZone: zone)
        var instant: Timestamp? = Timestamp(
            millisecondsSinceEpoch: Int64(try Date(text, strategy: .iso8601).timeIntervalSince1970 * 1_000))
        for _ in 0..<count { instant = instant.flatMap { times.next(after: $0) } }
        return instant?.rfc3339
    }

    @Test(arguments: [
        ("* * * * *", "2027-01-01T00:00:00Z", "2027-01-01T00:01:00.000Z"),
        ("*/15 * * * *", "2027-01-01T00:16:10Z", "2027-01-01T00:30:00.000Z"),
        ("0 8 * * 1-5", "2027-01-01T08:00:00Z", "2027-01-04T08:00:00.000Z"),
        ("0 0 29 2 *", "2027-01-01T00:00:00Z", "2028-02-29T00:00:00.000Z"),
        ("5,10 3 1 */6 *", "2027-01-01T03:07:00Z", "2027-01-01T03:10:00.000Z"),
        // If both the day of the month and the weekday are set, either one may match.
        ("0 0 13 * 5", "2027-01-01T00:00:00Z", "2027-01-08T00:00:00.000Z"),
        // A day field that starts with an asterisk counts as unset.
        ("0 0 */2 * 1", "2027-01-01T00:00:00Z", "2027-01-11T00:00:00.000Z"),
        ("0 8 * feb MON-FRI", "2027-01-01T00:00:00Z", "2027-02-01T08:00:00.000Z"),
        ("0 8 * * sat-sun", "2027-01-04T00:00:00Z", "2027-01-09T08:00:00.000Z"),
        ("@daily", "2027-01-01T00:00:00Z", "2027-01-02T00:00:00.000Z"),
        ("0 0 * * 7", "2027-01-01T00:00:00Z", "2027-01-03T00:00:00.000Z"),
    ])
    func computesNextOccurrence(cron: String, after: String, expected: String) throws {
        #expect(try next(cron, after: after) == expected)
    }

    /// In Berlin, clocks move from 2:00 to 3:00 on March 28, 2027, and move back on October 31.
    @Test func handlesDaylightSavingTransitions() throws {
        #expect(
            try next("30 8 * * *", after: "2027-03-27T12:00:00Z", in: "Europe/Berlin") == "2027-03-28T06:30:00.000Z")
        #expect(
            try next("30 2 * * *", after: "2027-03-27T12:00:00Z", in: "Europe/Berlin") == "2027-03-28T01:30:00.000Z")
        #expect(
            try next("30 2 * * *", after: "2027-10-30T12:00:00Z", in: "Europe/Berlin", count: 2)
                == "2027-11-01T01:30:00.000Z")
    }

    @Test func hourlyScheduleRunsInRepeatedHour() throws {
        // Start at 2:30 summer time and cross 3:00 summer time, which is 2:00 standard time.
        let times = try (1...4).map {
            try next("*/30 * * * *", after: "2027-10-31T00:30:00Z", in: "Europe/Berlin", count: $0)
        }
        #expect(
            times == [
                "2027-10-31T01:00:00.000Z", "2027-10-31T01:30:00.000Z", "2027-10-31T02:00:00.000Z",
                "2027-10-31T02:30:00.000Z",
            ])
    }

    @Test func impossibleDateNeverOccurs() throws {
        #expect(try next("0 0 30 2 *", after: "2027-01-01T00:00:00Z") == nil)
    }

    @Test(arguments: [
        "", "* * * *", "60 * * * *", "5-1 * * * *", "*/0 * * * *", "a * * * *", "1, * * * *", "* * 0 * *",
    ])
    func rejectsInvalidExpression(_ cron: String) {
        #expect(throws: OrchestraError.self) { try CronTimes(cron, timeZone: nil) }
    }

    @Test func scheduleValidatesCronAndTimeZone() {
        #expect(throws: OrchestraError.self) {
            try MessageCoding.decode(Schedule.self, from: Bytes(#"{"workflow":"x","cron":"nightly"}"#.utf8))
        }
        #expect(throws: OrchestraError.self) { try Schedule("x", cron: "* * * * *", timeZone: "Mars/Base") }
    }

    @Test func malformedTimeZonesDoNotReachFoundation() throws {
        for zone in ["GMT+01:z0", "UTC-01.!0", "UTC\0one", "GMT+1\0"] {
            #expect(throws: OrchestraError.self) { try CronTimes("@daily", timeZone: zone) }
        }
        for zone in ["GMT+01:30", "UTC-5", "Etc/GMT+1", "America/Port-au-Prince"] {
            _ = try CronTimes("@daily", timeZone: zone)
        }
    }
}
