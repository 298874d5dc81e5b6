import OrchestraCore
import Testing

@Suite struct JSONValueTests {
    private func text(_ value: JSONValue) -> String { String(decoding: value.jsonBytes, as: UTF8.self) }

    @Test func chunksAreSmallAndMakeUpTheWholeText() {
        let long = String(repeating: "é\u{1}\"🎻a", count: 40_000)
        let value = JSONValue.object([
            (long, .array([.null, .bool(true), .array([]), .object([]), .string("")])),
            ("digits", .number(String(repeating: "1", count: 200_000))), ("text", .string(long)),
        ])
        let chunks = Array(JSONChunks(value))
        #expect(Array(chunks.joined()) == value.jsonBytes)
        #expect(chunks.allSatisfy { $0.count < 7 * (64 << 10) })
    }

    @Test func theOverheadOfEscapesIsExact() {
        let text = String(decoding: 0...127, as: UTF8.self) + "é🎻"
        #expect(text.utf8.count + text.jsonEscapeOverhead + 2 == JSONValue.string(text).jsonBytes.count)
    }

    @Test func stringsAreEscaped() {
        #expect(text(.string("a\"\\\n\r\t\u{0}\u{1F}é🎻/")) == #""a\"\\\n\r\t\u0000\u001fé🎻/""#)
        #expect(text(.string("")) == #""""#)
        #expect(text(.object([("\"", .null)])) == #"{"\"":null}"#)
    }

    @Test func membersKeepTheirOrder() {
        let value = JSONValue.object([
            ("z", .array([.null, .bool(true), .bool(false), .integer(-1)])), ("a", .object([])), ("m", .array([])),
        ])
        #expect(text(value) == #"{"z":[null,true,false,-1],"a":{},"m":[]}"#)
    }

    @Test(arguments: [
        #"{"b":1.50,"a":[true,false,null,-0.1e+3,"\n\"é"],"":{}}"#, "18446744073709551616", "[]", #""""#,
    ])
    func roundTripPreservesText(json: String) throws {
        #expect(try JSONValue(parsing: json).jsonText == json)
    }

    @Test(arguments: [
        ("", "the end of the text"), ("tru", "unknown word"), ("[1,]", "expected a value"), ("[1 2]", #""," or "]""#),
        ("01", "nothing after the value"), ("1.", "a digit"), ("-", "a digit"), ("1e", "a digit"),
        (#"{"a":1,"a":2}"#, "given twice"), (String(repeating: "[", count: 300), "deeper than 256"),
    ])
    func rejectsInvalidJSON(text: String, reason: String) throws {
        let error = #expect(throws: JSONParseError.self) { try JSONValue(parsing: text) }
        #expect(error?.reason.contains(reason) == true, "\(text.prefix(20)): \(String(describing: error))")
    }

    @Test func equalityIgnoresMemberOrder() throws {
        let one = try JSONValue(parsing: #"{"a":[{"x":1,"y":2}],"b":3}"#)
        let other: JSONValue = ["b": 3, "a": [["y": 2, "x": 1]]]
        #expect(one == other && one.hashValue == other.hashValue)
        #expect(one.sorted.jsonText == other.sorted.jsonText && one.jsonText != other.jsonText)
        #expect(one != ["a": 3] && ["a": 1] != (["a": 2] as JSONValue))
    }

    @Test func convertsIntegersAndDoubles() throws {
        func value(_ text: String) throws -> JSONValue { try JSONValue(parsing: text) }
        #expect(try value("3.0").integerValue == 3 && value("3.5").integerValue == nil)
        #expect(try value("1e400").doubleValue == nil && value("-1.5e1").doubleValue == -15)
        #expect(JSONValue.number(300.0).jsonText == "300" && JSONValue.number(Double.nan) == .null)
    }

    @Test func timesAreRFC3339() {
        #expect(text(.time(nil)) == "null")
        #expect(text(.time(Timestamp(millisecondsSinceEpoch: 0))) == #""1970-01-01T00:00:00.000Z""#)
        #expect(Timestamp(millisecondsSinceEpoch: 951_782_399_999).rfc3339 == "2000-02-28T23:59:59.999Z")
        #expect(Timestamp(millisecondsSinceEpoch: 1_795_355_400_123).rfc3339 == "2026-11-22T13:50:00.123Z")
        #expect(Timestamp(millisecondsSinceEpoch: -1).rfc3339 == "1969-12-31T23:59:59.999Z")
        #expect(Timestamp(millisecondsSinceEpoch: 4_107_542_400_000).rfc3339 == "2100-03-01T00:00:00.000Z")
    }

    @Test func digitsAreLowerCase() {
        #expect(Hexadecimal.text(of: [0, 0x0A, 0xF9, 0xFF]) == "000af9ff")
        #expect(Hexadecimal.text(of: 0x0123_4567_89AB_CDEF) == "0123456789abcdef")
        #expect(Hexadecimal.text(of: 1 as UInt64) == "0000000000000001")
    }
}
