import Foundation
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraRecords
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests that the fast coder either matches Foundation's coders or falls back to them.
@Suite struct JSONCoderTests {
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

    /// Returns the output of Foundation's encoder with the same settings.
    private func standardText(_ value: some Encodable) throws -> String {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        encoder.dateEncodingStrategy = JSONCoder.dateEncoding
        return String(decoding: try encoder.encode(value), as: UTF8.self)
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
        let text = try #require(JSONCoder.encodeQuickly(value))
        #expect(String(decoding: text, as: UTF8.self) == (try standardText(value)))
        #expect(JSONCoder.decodeQuickly(Value.self, from: text) == value)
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
        var approval = StepRequest("approval", .approval, "editors", input: text, timeout: .seconds(3_600))
        approval.approval = .init(
            onTimeout: .escalate(to: "chief", timeout: .seconds(60), onTimeout: .approve), rule: .requesterMayReject)
        let completion = StepCompletion(
            "s", at: Timestamp(millisecondsSinceEpoch: 12), .success(.init(text: text, isJSON: false)),
            work: StepCompletion.Work(
                worker: "agent-1", attempts: 2, startedAt: 5, finishedAt: 9, model: "m",
                functions: [StepCompletion.FunctionCall(step: 1, plugin: "p", function: "f", output: text)]))
        for entry in [JournalEntry.stepRequested(approval), .event(.completion(completion))] {
            let json = try #require(JSONCoder.encodeQuickly(entry))
            #expect(String(decoding: json, as: UTF8.self) == (try standardText(entry)))
            let read = try #require(JSONCoder.decodeQuickly(JournalEntry.self, from: json))
            #expect(try standardText(read) == standardText(entry))
        }
    }

    /// A type may catch a decoding error and try another representation, as `JSONValue` does.
    @Test func decodingCanRetryWithAnotherType() throws {
        let text = #"{"a":[1,2.5,"x",null,true],"b":{}}"#
        let value = try #require(JSONCoder.decodeQuickly(JSONValue.self, from: Bytes(text.utf8)))
        #expect(value == (try JSONValue(parsing: text)))
        #expect(JSONCoder.encodeQuickly(value) == Bytes(text.utf8))
    }

    @Test func randomNumbersMatchFoundation() throws {
        var random = SystemRandomNumberGenerator()
        for _ in 0..<2_000 {
            let double = Double(bitPattern: random.next())
            if double.isFinite { try check([double]) }
            try check([Double(Int.random(in: -1_000_000...1_000_000)) / 64])
            try check([Int64(truncatingIfNeeded: random.next()) >> Int.random(in: 8...60)])
        }
    }

    // MARK: Falling back to Foundation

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

    /// Alternates between two containers while encoding.
    private struct Weaver: Encodable {
        func encode(to encoder: any Encoder) throws {
            var container = encoder.container(keyedBy: AnyKey.self)
            var left = container.nestedUnkeyedContainer(forKey: AnyKey(stringValue: "left"))
            var right = container.nestedUnkeyedContainer(forKey: AnyKey(stringValue: "right"))
            for number in 0..<3 {
                try left.encode(number)
                try right.encode(-number)
            }
        }
    }

    private struct Repeater: Encodable {
        func encode(to encoder: any Encoder) throws {
            var container = encoder.container(keyedBy: AnyKey.self)
            for number in 0..<3 { try container.encode(number, forKey: AnyKey(stringValue: number == 1 ? "b" : "a")) }
        }
    }

    private struct Silent: Encodable {
        func encode(to encoder: any Encoder) {}
    }

    private struct Later: Encodable {
        func encode(to encoder: any Encoder) throws {
            var container = encoder.container(keyedBy: AnyKey.self)
            let above = container.superEncoder()
            try container.encode(1, forKey: AnyKey(stringValue: "a"))
            try [2].encode(to: above)
        }
    }

    @Test func unusualEncodingsMatchFoundation() throws {
        func check(_ value: some Encodable) throws {
            #expect(String(decoding: try JSONCoder.encode(value), as: UTF8.self) == (try standardText(value)))
        }
        try check(Dog())
        try check(Weaver())
        try check(Repeater())
        try check([Silent(), Silent()])
        try check(Later())
        try check(["x": Decimal(string: "1.10")])
        #expect(throws: EncodingError.self) { try JSONCoder.encode([Double.nan]) }
        #expect(throws: EncodingError.self) { try JSONCoder.encode(Silent()) }
        let dog = try JSONCoder.decode(Dog.self, from: Bytes(#"{"legs":3,"name":"Bo"}"#.utf8))
        #expect(dog.legs == 3 && dog.name == "Bo")
    }

    @Test(arguments: [
        "", " ", "{", "[1,]", "[1 2]", #"{"a":1,}"#, #"{"a" 1}"#, "01", "1.", "-", "tru", "nul", "\"", "\"\u{1}\"",
        #""\x""#,
        #""\ud800""#, #""\u-001""#, #""\u+001""#, "[1]]", #"{1:2}"#, "\u{FEFF}[1]", "+1", "[1e400]", "\"a\\",
        "[\"\\\"]",
    ])
    func malformedInputMatchesFoundation(text: String) {
        for type in [[Int].self, String.self, [String: Int].self, JSONValue.self] as [any Decodable.Type] {
            expectTheSame(type, text)
        }
    }

    private func expectTheSame<Value: Decodable>(_ type: Value.Type, _ text: String) {
        // Sort the descriptions, because dictionary order is undefined.
        let standard = (try? JSONCoder.decoder.decode(type, from: Data(text.utf8))).map { "\($0)".sorted() }
        let ours = (try? JSONCoder.decode(type, from: Bytes(text.utf8))).map { "\($0)".sorted() }
        #expect(ours == standard)
    }

    @Test(arguments: [
        #"["\u00fc\ud83c\udfbb"]"#, "[1.0]", "[1e2]", " [ 1 , 2 ] ", #"{"\u0061":1}"#, "[99999999999999999999]",
    ])
    func uncommonSyntaxMatchesFoundation(text: String) {
        for type in [[Int].self, [String].self, [Double].self, [String: Int].self] as [any Decodable.Type] {
            expectTheSame(type, text)
        }
    }

    /// Truncates and mutates JSON at random. The fast decoder must never crash or disagree with Foundation.
    @Test func corruptedInputMatchesFoundation() throws {
        let text = Array(try JSONCoder.encode(Everything()))
        for _ in 0..<3_000 {
            var damaged = text
            switch Int.random(in: 0..<3) {
            case 0: damaged.removeSubrange(Int.random(in: 0..<text.count)...)
            case 1: damaged.remove(at: Int.random(in: 0..<text.count))
            default: damaged[Int.random(in: 0..<text.count)] = UInt8.random(in: 0x20..<0x7F)
            }
            // Foundation rejects 0E1, although it is a valid number.
            guard !String(decoding: damaged, as: UTF8.self).lowercased().contains("0e") else { continue }
            guard let ours = JSONCoder.decodeQuickly(Everything.self, from: damaged[...]) else { continue }
            #expect((try? JSONCoder.decoder.decode(Everything.self, from: Data(damaged))) == ours)
        }
    }

    private final class Keeper: Decodable {
        let decoder: any Decoder
        init(from decoder: any Decoder) { self.decoder = decoder }
    }

    /// Both coders must choose the same value for a duplicate key, whichever type is decoded.
    @Test func duplicateKeysMatchFoundation() {
        expectTheSame([String: Int].self, #"{"a":1,"b":2,"a":3}"#)
        expectTheSame(Named.self, #"{"a":1,"b":2,"a":3}"#)
        expectTheSame(Named.self, #"{"b":1,"a":2,"b":3,"a":4}"#)
    }

    private struct Named: Decodable {
        var b: Int
        var a: Int
    }

    @Test func decoderCanOutliveDecoding() throws {
        var keepers: [Keeper] = []
        for number in 0..<100 { keepers.append(try JSONCoder.decode(Keeper.self, from: Bytes("[\(number)]".utf8))) }
        #expect(try keepers.map { try [Int](from: $0.decoder)[0] } == Array(0..<100))
    }

    /// Debug builds fall back to Foundation for this key.
    @Test func encodesVeryLongKey() throws {
        let name = String(repeating: "x", count: 5_000)
        #expect(String(decoding: try JSONCoder.encode([name: 1]), as: UTF8.self) == "{\"\(name)\":1}")
    }
}
