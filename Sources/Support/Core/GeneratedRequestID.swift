/// Request ids for commands whose caller did not supply one.
///
/// A command is never retried after its call's deadline. The id contains that deadline, measured by the caller's clock,
/// so the silo can discard the recorded reply soon afterwards.
package enum GeneratedRequestID {
    private static let mark = UInt8(ascii: "~")
    private static let length = 33

    /// Returns a new request id.
    ///
    /// - Parameters:
    ///   - end: The deadline of the call, by the caller's clock.
    ///   - random: Random bits that distinguish calls with the same deadline.
    package static func make(callEnds end: Timestamp, random: (UInt16, UInt64)) -> String {
        let milliseconds = UInt64(clamping: end.millisecondsSinceEpoch) & 0xffff_ffff_ffff
        return "~" + Hexadecimal.text(of: milliseconds << 16 | UInt64(random.0)) + Hexadecimal.text(of: random.1)
    }

    /// Returns the deadline in a generated id, or `nil` if the caller supplied the id.
    package static func end(of requestID: String) -> Timestamp? {
        let text = requestID.utf8
        guard text.first == mark, text.count == length else { return nil }
        var value: Int64 = 0
        for (index, character) in text.dropFirst().enumerated() {
            guard let digit = Hexadecimal.value(of: character) else { return nil }
            if index < 12 { value = value << 4 | Int64(digit) }
        }
        return Timestamp(millisecondsSinceEpoch: value)
    }
}
