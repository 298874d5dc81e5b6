extension Timestamp {
    /// Parses an RFC 3339 time, such as `2027-01-04T08:00:00Z` or `2027-01-04T09:00:00.250+01:00`.
    ///
    /// Returns `nil` if the text is invalid or the time is outside the years 0000 to 9999 in UTC. Fractions of a
    /// millisecond are discarded.
    public init?(rfc3339 text: String) {
        // Every decoded time passes through here, and a regular expression would be compiled for each of them.
        var scanner = TimeScanner(text)
        guard let year = scanner.number(digitCount: 4), scanner.skip("-"),
            let month = scanner.number(digitCount: 2), scanner.skip("-"),
            let day = scanner.number(digitCount: 2), scanner.skip("T") || scanner.skip("t"),
            let hour = scanner.number(digitCount: 2), scanner.skip(":"),
            let minute = scanner.number(digitCount: 2), scanner.skip(":"),
            let second = scanner.number(digitCount: 2),
            let fraction = scanner.milliseconds(), let offset = scanner.offsetInMinutes(), scanner.isAtEnd,
            (1...12).contains(month), hour < 24, minute < 60, second <= 60
        else { return nil }
        let days = Timestamp.days(year: year, month: month, day: day)
        // Reject days that the month does not have, which would otherwise roll over into the next month.
        guard Timestamp.civil(daysSinceEpoch: days) == (year, month, day) else { return nil }
        let minutes = (days * 24 + hour) * 60 + minute - offset
        self.init(millisecondsSinceEpoch: (minutes * 60 + second) * 1_000 + fraction)
        // An offset can move the first or the last day into a year that RFC 3339 cannot express in UTC.
        guard Timestamp.rfc3339Range.contains(self) else { return nil }
    }

    /// The instants from the year 0000 to the year 9999 in UTC.
    package static let rfc3339Range =
        Timestamp(millisecondsSinceEpoch: -62_167_219_200_000)...Timestamp(millisecondsSinceEpoch: 253_402_300_799_999)

    /// Parses an HTTP date (RFC 9110), such as `Sun, 06 Nov 1994 08:49:37 GMT`. Returns `nil` for any other format.
    package init?(httpDate text: String) {
        let parts = text.split(separator: " ")
        guard parts.count == 6, parts[5] == "GMT", let day = Int64(parts[1]), let year = Int64(parts[3]) else {
            return nil
        }
        let months = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"]
        let time = parts[4].split(separator: ":").map { Int64($0) }
        guard let month = months.firstIndex(of: String(parts[2])), time.count == 3, let hour = time[0],
            let minute = time[1], let second = time[2], (1...31).contains(day), (1970...9999).contains(year),
            (0...23).contains(hour), (0...59).contains(minute), (0...60).contains(second)
        else { return nil }
        let days = Timestamp.days(year: year, month: Int64(month) + 1, day: day)
        self.init(millisecondsSinceEpoch: (((days * 24 + hour) * 60 + minute) * 60 + second) * 1_000)
    }

    /// The time in RFC 3339 format, in UTC with milliseconds, such as `2026-11-22T13:50:00.000Z`.
    public var rfc3339: String {
        let (days, millisecondsOfDay) = millisecondsSinceEpoch.quotientAndRemainder(flooringBy: 86_400_000)
        let (year, month, day) = Timestamp.civil(daysSinceEpoch: days)
        let (hours, rest) = millisecondsOfDay.quotientAndRemainder(dividingBy: 3_600_000)
        let (minutes, milliseconds) = rest.quotientAndRemainder(dividingBy: 60_000)
        var text: [UInt8] = []
        text.reserveCapacity(32)
        func write(_ number: Int64, width: Int, separator: Unicode.Scalar) {
            let start = text.count
            var rest = number.magnitude
            while rest > 0 || text.count < start + width {
                text.insert(UInt8(ascii: "0") + UInt8(rest % 10), at: start)
                rest /= 10
            }
            text.append(UInt8(ascii: separator))
        }
        if year < 0 { text.append(UInt8(ascii: "-")) }
        write(year, width: 4, separator: "-")
        write(month, width: 2, separator: "-")
        write(day, width: 2, separator: "T")
        write(hours, width: 2, separator: ":")
        write(minutes, width: 2, separator: ":")
        write(milliseconds / 1000, width: 2, separator: ".")
        write(milliseconds % 1000, width: 3, separator: "Z")
        return String(decoding: text, as: UTF8.self)
    }

    /// Returns the number of days since 1970-01-01, using Howard Hinnant's `days_from_civil`.
    private static func days(year: Int64, month: Int64, day: Int64) -> Int64 {
        let year = month <= 2 ? year - 1 : year
        let era = year.quotientAndRemainder(flooringBy: 400).quotient
        let yearOfEra = year - era * 400
        let dayOfYear = (153 * (month > 2 ? month - 3 : month + 9) + 2) / 5 + day - 1
        return era * 146_097 + yearOfEra * 365 + yearOfEra / 4 - yearOfEra / 100 + dayOfYear - 719_468
    }

    /// Returns the Gregorian date of a day, using Howard Hinnant's `civil_from_days` ("chrono-Compatible Low-Level Date
    /// Algorithms").
    private static func civil(daysSinceEpoch: Int64) -> (year: Int64, month: Int64, day: Int64) {
        let (era, dayOfEra) = (daysSinceEpoch + 719_468).quotientAndRemainder(flooringBy: 146_097)
        let yearOfEra = (dayOfEra - dayOfEra / 1460 + dayOfEra / 36_524 - dayOfEra / 146_096) / 365
        let dayOfYear = dayOfEra - (365 * yearOfEra + yearOfEra / 4 - yearOfEra / 100)
        let shiftedMonth = (5 * dayOfYear + 2) / 153
        let day = dayOfYear - (153 * shiftedMonth + 2) / 5 + 1
        let month = shiftedMonth < 10 ? shiftedMonth + 3 : shiftedMonth - 9
        return (yearOfEra + era * 400 + (month <= 2 ? 1 : 0), month, day)
    }
}

extension Int64 {
    fileprivate func quotientAndRemainder(flooringBy divisor: Int64) -> (quotient: Int64, remainder: Int64) {
        let (quotient, remainder) = quotientAndRemainder(dividingBy: divisor)
        return remainder < 0 ? (quotient - 1, remainder + divisor) : (quotient, remainder)
    }
}
