import Testing

@testable import OrchestraCore

@Suite struct CombiningMarksTests {
    private static let joiner = "\u{34F}"

    @Test(arguments: ["\u{301}", "\u{20D0}", "\u{F73}", "\u{1D165}"])
    func everyDecoderDividesALongRun(of mark: String) throws {
        let thirty = String(repeating: mark, count: 30)
        let text = "a" + thirty + thirty + mark
        let expected = "a" + [thirty, thirty, mark].joined(separator: Self.joiner)
        let escaped = text.utf16.map { "\\u" + String(0x10000 + Int($0), radix: 16).dropFirst() }.joined()

        #expect(CombiningMarks.limited(in: text).hasSameBytes(as: expected))
        for literal in [text, escaped] {
            let json = Array("\"\(literal)\"".utf8)
            #expect(try JSONValue(parsing: json).stringValue?.hasSameBytes(as: expected) == true)
            #expect(try MessageCoding.decode(String.self, from: Bytes(json)).hasSameBytes(as: expected))
        }
    }

    @Test(arguments: ["e\u{301}", "ที่นี่", "क़्ष", "👩‍👩‍👧", "中", "\\\\u0301", String(repeating: "\u{301}", count: 30) + joiner])
    func otherTextIsUnchanged(_ word: String) {
        let text = String(repeating: word, count: 100)
        #expect(CombiningMarks.limited(in: text).hasSameBytes(as: text))
        #expect(CombiningMarks.limited(inJSON: Bytes(text.utf8)) == Bytes(text.utf8))
    }

    @Test(
        arguments: [[0xCC], [0xE2, 0x83], [0xFF, 0x80], [0xCC, 0x22], [0x5C], Array(#"\ud834\u"#.utf8)] as [[UInt8]])
    func invalidTextIsLeftToTheDecoder(_ bytes: [UInt8]) {
        #expect(CombiningMarks.limited(inJSON: Bytes(bytes)) == Bytes(bytes))
    }
}
