/// A wall-clock instant with millisecond precision, as used by Kafka and by Avro's `timestamp-millis`.
///
/// ```swift
/// try turn.schedule("expire", at: turn.now + .minutes(30))
/// ```
public struct Timestamp: Hashable, Comparable, Sendable, Codable {
    /// The number of milliseconds since 1970-01-01T00:00:00Z.
    public var millisecondsSinceEpoch: Int64

    /// Creates a timestamp from the number of milliseconds since 1970-01-01T00:00:00Z.
    public init(millisecondsSinceEpoch: Int64) {
        self.millisecondsSinceEpoch = millisecondsSinceEpoch
    }

    /// Decodes either a number of milliseconds since 1970 or an RFC 3339 string, such as `2027-01-04T08:00:00Z`.
    public init(from decoder: any Decoder) throws {
        let value = try decoder.singleValueContainer()
        if let number = try? value.decode(Int64.self) {
            millisecondsSinceEpoch = number
        } else {
            guard let instant = Timestamp(rfc3339: try value.decode(String.self)) else {
                throw DecodingError.dataCorruptedError(
                    in: value, debugDescription: "expected a time such as 2027-01-04T08:00:00Z")
            }
            self = instant
        }
    }

    public func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        try container.encode(millisecondsSinceEpoch)
    }

    public static func < (left: Timestamp, right: Timestamp) -> Bool {
        left.millisecondsSinceEpoch < right.millisecondsSinceEpoch
    }

    /// Returns this instant moved by a duration, which may be negative.
    ///
    /// The result is rounded down to a millisecond and clamped to the representable range.
    public func advanced(by duration: Duration) -> Timestamp {
        let (sum, overflow) = millisecondsSinceEpoch.addingReportingOverflow(duration.wholeMilliseconds)
        guard overflow else { return Timestamp(millisecondsSinceEpoch: sum) }
        return Timestamp(millisecondsSinceEpoch: duration < .zero ? .min : .max)
    }

    /// Returns the instant that is `duration` later. See ``advanced(by:)``.
    public static func + (instant: Timestamp, duration: Duration) -> Timestamp { instant.advanced(by: duration) }
    /// Returns the instant that is `duration` earlier. See ``advanced(by:)``.
    public static func - (instant: Timestamp, duration: Duration) -> Timestamp {
        instant.advanced(by: .zero - duration)
    }

    /// Returns the time from `earlier` to this instant, which is negative if `earlier` is later.
    ///
    /// The result is clamped to the range of `Int64` milliseconds.
    public func duration(since earlier: Timestamp) -> Duration {
        let (difference, overflow) = millisecondsSinceEpoch.subtractingReportingOverflow(earlier.millisecondsSinceEpoch)
        return .milliseconds(overflow ? (self < earlier ? .min : .max) : difference)
    }
}

extension Duration {
    /// The duration in milliseconds, rounded down and clamped to the range of `Int64`.
    package var wholeMilliseconds: Int64 {
        let (seconds, attoseconds) = components
        let (product, overflow) = seconds.multipliedReportingOverflow(by: 1000)
        guard !overflow else { return seconds < 0 ? .min : .max }
        let remainder = attoseconds / 1_000_000_000_000_000
        let truncated = product.addingReportingOverflow(remainder)
        guard !truncated.overflow else { return seconds < 0 ? .min : .max }
        let isInexactNegative = attoseconds % 1_000_000_000_000_000 < 0
        return isInexactNegative && truncated.partialValue > .min ? truncated.partialValue - 1 : truncated.partialValue
    }
}
