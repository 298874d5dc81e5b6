/// Reads the parts of an RFC 3339 time from left to right. Each method returns `nil` if the text does not fit.
struct TimeScanner {
    private static let maximumFractionDigits = 9

    private let bytes: [UInt8]
    private var position = 0

    init(_ text: String) {
        bytes = Array(text.utf8)
    }

    var isAtEnd: Bool { position == bytes.count }

    /// Skips a character if it is next, and returns whether it was.
    mutating func skip(_ character: Unicode.Scalar) -> Bool {
        guard !isAtEnd, bytes[position] == UInt8(ascii: character) else { return false }
        position += 1
        return true
    }

    mutating func number(digitCount: Int) -> Int64? {
        var number: Int64 = 0
        for _ in 0..<digitCount {
            guard let digit = digit() else { return nil }
            number = number * 10 + digit
        }
        return number
    }

    /// Reads the optional fraction of a second, and discards the digits after the third.
    mutating func milliseconds() -> Int64? {
        guard skip(".") else { return 0 }
        var milliseconds: Int64 = 0
        var placeValue: Int64 = 100
        var digitCount = 0
        while digitCount < TimeScanner.maximumFractionDigits, let digit = digit() {
            milliseconds += digit * placeValue
            placeValue /= 10
            digitCount += 1
        }
        return digitCount > 0 ? milliseconds : nil
    }

    /// Reads `Z`, or an offset from UTC such as `+01:00`.
    mutating func offsetInMinutes() -> Int64? {
        if skip("Z") || skip("z") { return 0 }
        let isNegative = skip("-")
        guard isNegative || skip("+"), let hours = number(digitCount: 2), hours < 24, skip(":"),
            let minutes = number(digitCount: 2), minutes < 60
        else { return nil }
        return (hours * 60 + minutes) * (isNegative ? -1 : 1)
    }

    private mutating func digit() -> Int64? {
        guard !isAtEnd, bytes[position] >= UInt8(ascii: "0"), bytes[position] <= UInt8(ascii: "9") else { return nil }
        position += 1
        return Int64(bytes[position - 1] - UInt8(ascii: "0"))
    }
}
