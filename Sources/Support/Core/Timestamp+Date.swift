public import Foundation

extension Timestamp {
    /// The current system time. Only I/O code should read it. State machines receive the time as an argument.
    package static var now: Timestamp {
        Timestamp(millisecondsSinceEpoch: Int64(Date().timeIntervalSince1970 * 1_000))
    }

    /// Creates a timestamp from a date, rounded to the nearest millisecond.
    public init(_ date: Date) {
        self.init(millisecondsSinceEpoch: Int64((date.timeIntervalSince1970 * 1_000).rounded()))
    }
}

extension Date {
    /// Creates a date from a timestamp.
    public init(_ timestamp: Timestamp) {
        self.init(timeIntervalSince1970: Double(timestamp.millisecondsSinceEpoch) / 1_000)
    }
}
