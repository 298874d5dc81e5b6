extension Duration {
    /// Returns a duration of the given number of minutes.
    public static func minutes(_ minutes: Int) -> Duration { .seconds(60 * minutes) }
    /// Returns a duration of the given number of hours.
    public static func hours(_ hours: Int) -> Duration { .seconds(3_600 * hours) }
    /// Returns a duration of the given number of 24-hour days.
    public static func days(_ days: Int) -> Duration { .seconds(86_400 * days) }
}

extension Duration {
    private static let units: [(String, Int64)] = [
        ("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000),
    ]

    /// The duration in configuration syntax, using the largest unit that gives a whole number.
    package var configurationText: String {
        let (suffix, milliseconds) = Duration.units.last { wholeMilliseconds % $0.1 == 0 } ?? Duration.units[0]
        return "\(wholeMilliseconds / milliseconds)\(suffix)"
    }

    /// Parses a whole number followed by `ms`, `s`, `m`, `h` or `d`. Returns `nil` for any other text.
    package init?(configurationText text: String) {
        guard let (suffix, milliseconds) = Duration.units.first(where: { text.hasSuffix($0.0) }),
            let count = Int64(text.dropLast(suffix.count)), count >= 0
        else { return nil }
        let (product, overflow) = count.multipliedReportingOverflow(by: milliseconds)
        guard !overflow else { return nil }
        self = .milliseconds(product)
    }
}
