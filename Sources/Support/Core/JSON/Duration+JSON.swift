// The standard library encodes a duration as the two halves of a 128-bit number, which is unreadable in JSON. People
// see the inputs and outputs of steps, so the synthesized coders of this package's types use the overloads below
// instead.

extension KeyedEncodingContainer {
    package mutating func encode(_ duration: Duration, forKey key: Key) throws {
        try encode(DurationText(duration), forKey: key)
    }

    package mutating func encodeIfPresent(_ duration: Duration?, forKey key: Key) throws {
        try encodeIfPresent(duration.map { DurationText($0) }, forKey: key)
    }
}

extension KeyedDecodingContainer {
    package func decode(_: Duration.Type, forKey key: Key) throws -> Duration {
        try decode(DurationText.self, forKey: key).duration
    }

    package func decodeIfPresent(_: Duration.Type, forKey key: Key) throws -> Duration? {
        try decodeIfPresent(DurationText.self, forKey: key)?.duration
    }
}

/// A duration that is encoded exactly, as a number of seconds with a unit, such as `"90s"` or `"0.25s"`.
private struct DurationText: Codable {
    private static let fractionDigits = 18

    var duration: Duration

    init(_ duration: Duration) { self.duration = duration }

    init(from decoder: any Decoder) throws {
        let text = try decoder.singleValueContainer().decode(String.self)
        let parts = text.dropLast().split(separator: ".", maxSplits: 1, omittingEmptySubsequences: false)
        let fraction = parts.count == 2 ? parts[1] : "0"
        let padding = DurationText.fractionDigits - fraction.count
        guard text.hasSuffix("s"), Int64(parts[0]) != nil, !fraction.isEmpty, padding >= 0,
            let attoseconds = Int128(parts[0] + fraction + String(repeating: "0", count: padding))
        else {
            throw DecodingError.dataCorrupted(
                .init(codingPath: decoder.codingPath, debugDescription: "expected a duration such as 90s"))
        }
        duration = Duration(attoseconds: attoseconds)
    }

    func encode(to encoder: any Encoder) throws {
        let (seconds, attoseconds) = duration.components
        let digits = String(attoseconds.magnitude)
        var fraction = String(repeating: "0", count: DurationText.fractionDigits - digits.count) + digits
        while fraction.last == "0" { fraction.removeLast() }
        let sign = duration < .zero ? "-" : ""
        var container = encoder.singleValueContainer()
        try container.encode("\(sign)\(seconds.magnitude)\(fraction.isEmpty ? "" : ".")\(fraction)s")
    }
}
