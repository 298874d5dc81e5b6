import Foundation
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraRecords
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests the JSON form of messages and stored values, which must be the same in every version.
@Suite struct JSONCoderTests {
    @Test(arguments: [1, 500])
    func nestedJSONValuesDecodeEquallyInSmallAndLargeTexts(count: Int) throws {
        let element = #"{"7":[{"b":1.0,"a":[null,true,"x",0.5]}]}"#
        let text = "[\(Array(repeating: element, count: count).joined(separator: ","))]"
        let decoded = try JSONCoder.decode([[String: [JSONValue]]].self, from: Bytes(text.utf8))
        #expect(decoded.count == count)
        #expect(decoded.allSatisfy { $0["7"]?.map(\.jsonText) == [#"{"a":[null,true,"x",0.5],"b":1}"#] })
    }

    @Test func aLargeTextThatNeedsTheSlowDecoderCannotBeDeep() throws {
        // Only Foundation accepts the repeated name.
        let deep = String(repeating: "[", count: 100) + String(repeating: "]", count: 100)
        let text = #"{"a":1,"a":1,"deep":\#(deep),"padding":"\#(String(repeating: "x", count: 3_000))"}"#
        #expect(throws: DecodingError.self) { try JSONCoder.decode(JSONValue.self, from: Bytes(text.utf8)) }
    }

    @Test func textInUTF16IsRejected() {
        let text = Bytes("[1]".utf8.flatMap { [0, $0] })
        #expect(throws: DecodingError.self) { try JSONCoder.decode([Int].self, from: text) }
    }

    private struct Everything: Codable, Equatable {
        enum Choice: Codable, Equatable {
            case none
            case some(Int, label: String)
        }

        struct Part: Codable, Equatable {
            var z: Double
            var a: String?
        }

        var text = "a \"quoted\" \\ line\n\r\t\u{8}\u{c}\u{1}\u{1f}\u{7f}, ü, 🎻, /slashes/, \u{2028}"
        var empty = ""
        var whole = [Int.min + 1, -1, 0, 9, 10, 4_503_599_627_370_497]
        var small = [Int8.min, Int8.max]
        var large = [UInt64(0), 1 << 62]
        var parts = [Part(z: -0.5, a: nil), Part(z: 1e21, a: "x"), Part(z: 3, a: "")]
        var floats: [Float] = [0.1, -2]
        var byName = ["b": [1: true], "a": [:], "ü": [2: false, 10: true], "": [:]]
        var absent: Int?
        var nested: [[String?]] = [[], ["a", nil]]
        var choices = [Choice.none, .some(3, label: "x")]
        var bytes = Data([0, 255, 7])
        var link = URL(string: "https://example.org/a?b=c#d")
        var date = Date(timeIntervalSinceReferenceDate: 12.25)
        var range = 2..<7
        var tags: Set<String> = ["only"]
    }

    private func encodedText(_ value: some Encodable) throws -> String {
        String(decoding: try JSONCoder.encode(value), as: UTF8.self)
    }

    @Test func int128RoundTripsOrIsRejected() throws {
        struct Large: Codable, Equatable { var number: Int128 = 5 }
        do {
            #expect(try MessageCoding.decode(Large.self, from: MessageCoding.encode(Large())) == Large())
        } catch {
            #expect(error.code == .invalidArgument, "\(error)")
        }
    }

    private func check<Value: Codable & Equatable>(_ value: Value) throws {
        #expect(try JSONCoder.decode(Value.self, from: JSONCoder.encode(value)) == value)
    }

    /// Replay and the detection of unchanged states compare these bytes with stored ones.
    @Test func storedFormNeverChanges() throws {
        let names = ["b": 1, "a2": 2, "a10": 3, "_private": 4, "B": 5, "ü": 6]
        #expect(try encodedText(names) == #"{"B":5,"_private":4,"a10":3,"a2":2,"b":1,"ü":6}"#)
        #expect(try encodedText("\"\\/\n\r\t\u{8}\u{c}\u{1f}ü") == #""\"\\/\n\r\t\b\f\u001fü""#)
        #expect(try encodedText([3, -0.5, 1e21]) == "[3,-0.5,1e+21]")
        #expect(try encodedText(UInt64.max) == "18446744073709551615")
        #expect(try encodedText(Data([0, 255, 7])) == #""AP8H""#)
        #expect(try encodedText(Date(timeIntervalSinceReferenceDate: 12.25)) == #""2001-01-01T00:00:12.250Z""#)
    }

    @Test func writesAndReadsAllKindsOfValues() throws {
        try check(Everything())
        try check([Everything(), Everything()])
        try check("text")
        try check(-17)
        try check(true)
        try check([String]())
        try check([String: Int]())
        try check(Int?.none)
    }

    @Test func writesAndReadsJournals() throws {
        let text = "a \"quoted\" \\ line\n, \u{1}, ü"
        var approval = StepRequest(
            "approval", kind: .approval, target: "editors", input: text, timeout: .seconds(3_600))
        approval.approval = .init(
            onTimeout: .escalate(to: "chief", timeout: .seconds(60), onTimeout: .approve), rule: .requesterMayReject)
        let completion = StepCompletion(
            "s", at: Timestamp(millisecondsSinceEpoch: 12), .success(.init(text: text, isJSON: false)),
            work: StepCompletion.Work(
                worker: "agent-1", attempts: 2, startedAt: 5, finishedAt: 9, model: "m",
                functions: [StepCompletion.FunctionCall(step: 1, plugin: "p", function: "f", output: text)]))
        for entry in [JournalEntry.stepRequested(approval), .event(.completion(completion))] {
            let read = try JSONCoder.decode(JournalEntry.self, from: JSONCoder.encode(entry))
            #expect(try encodedText(read) == encodedText(entry))
        }
    }

    /// A type may catch a decoding error and try another representation, as `JSONValue` does.
    @Test func decodingCanRetryWithAnotherType() throws {
        let text = #"{"a":[1,2.5,"x",null,true],"b":{}}"#
        let value = try JSONCoder.decode(JSONValue.self, from: Bytes(text.utf8))
        #expect(value == (try JSONValue(parsing: text)))
        #expect(try encodedText(value) == text)
    }

    @Test func writesAndReadsRandomNumbers() throws {
        var random = SystemRandomNumberGenerator()
        for _ in 0..<2_000 {
            let double = Double(bitPattern: random.next())
            if double.isFinite { try check([double]) }
            try check([Double(Int.random(in: -1_000_000...1_000_000)) / 64])
            try check([Int64(truncatingIfNeeded: random.next()) >> Int.random(in: 8...60)])
        }
    }

    // MARK: Unusual values

    private class Animal: Codable { var legs = 4 }
    private final class Dog: Animal {
        var name = "Rex"
        private enum Keys: CodingKey { case name }
        override init() { super.init() }
        required init(from decoder: any Decoder) throws {
            name = try decoder.container(keyedBy: Keys.self).decode(String.self, forKey: .name)
            try super.init(from: decoder)
        }
        override func encode(to encoder: any Encoder) throws {
            try super.encode(to: encoder)
            var container = encoder.container(keyedBy: Keys.self)
            try container.encode(name, forKey: .name)
        }
    }

    private struct Silent: Encodable {
        func encode(to encoder: any Encoder) {}
    }

    @Test func rejectsValuesWithoutAJSONForm() {
        #expect(throws: EncodingError.self) { try JSONCoder.encode([Double.nan]) }
        #expect(throws: EncodingError.self) { try JSONCoder.encode(Silent()) }
    }

    @Test func decodesSubclass() throws {
        let dog = try JSONCoder.decode(Dog.self, from: Bytes(#"{"legs":3,"name":"Bo"}"#.utf8))
        #expect(dog.legs == 3 && dog.name == "Bo")
    }

    private final class Keeper: Decodable {
        let decoder: any Decoder
        init(from decoder: any Decoder) { self.decoder = decoder }
    }

    @Test func decoderCanOutliveDecoding() throws {
        var keepers: [Keeper] = []
        for number in 0..<100 { keepers.append(try JSONCoder.decode(Keeper.self, from: Bytes("[\(number)]".utf8))) }
        #expect(try keepers.map { try [Int](from: $0.decoder)[0] } == Array(0..<100))
    }

    @Test func encodesVeryLongKey() throws {
        let name = String(repeating: "x", count: 5_000)
        #expect(String(decoding: try JSONCoder.encode([name: 1]), as: UTF8.self) == "{\"\(name)\":1}")
    }
}
