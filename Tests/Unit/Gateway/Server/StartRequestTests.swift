import NIOCore
import OrchestraCore
import OrchestraSilo
import Testing

@testable import OrchestraGateway
@testable import OrchestraWorkflows

@Suite struct StartRequestTests {
    private func parse(_ json: some Collection<UInt8>) throws(Problem) -> API.StartRequest {
        try RequestBodies.decode(API.StartRequest.self, from: json)
    }

    private func parse(_ json: String) throws(Problem) -> API.StartRequest { try parse(json.utf8) }

    private func problem(_ json: [UInt8]) -> Problem? {
        do throws(Problem) {
            _ = try parse(json)
            return nil
        } catch {
            return error
        }
    }

    @Test(arguments: [
        (#"{"workflow":"w","input":"i"}"#, "i"),
        (#" { "input" : "" , "workflow" : "w" } "#, ""),
        ("\u{FEFF}{\"workflow\":\"w\",\r\n\t\"input\":\"bom\"}", "bom"),
        (
            #"{"workflow":"w","input":"\u0000\"\\\/\b\f\n\r\t\u00e9\uD83C\uDFBB\ud83c\udfbb"}"#,
            "\0\"\\/\u{08}\u{0C}\n\r\té🎻🎻"
        ),
        (#"{"\u0077orkflow":"w","input":"naïve 🎻 text"}"#, "naïve 🎻 text"),
    ])
    func parsesValidJSON(json: String, input: String) throws {
        let request = try parse(json)
        #expect(request.workflow == "w")
        #expect(request.input.stringValue.map { Array($0.utf8) } == Array(input.utf8))
    }

    @Test(arguments: ["3", "null", #"{"topic":"tea","words":[1,2.5]}"#, "[]", "true"])
    func otherValuesStayJSON(input: String) throws {
        let request = try parse(#"{"id":"a/b","workflow":"w","input": \#(input) }"#)
        #expect(Payload(request.input) == Payload(text: input, isJSON: true))
        #expect(request.id == "a/b")
    }

    @Test func parsesStartAt() throws {
        let later = try parse(#"{"workflow":"w","input":"","startAt":"2027-01-04T08:00:00Z"}"#)
        #expect(later.startAt == Timestamp(millisecondsSinceEpoch: 1_799_049_600_000))
        let precise = try parse(#"{"workflow":"w","input":"","startAt":"2027-01-04T08:00:00.250Z"}"#)
        #expect(precise.startAt == Timestamp(millisecondsSinceEpoch: 1_799_049_600_250))
        #expect(
            problem(Array(#"{"workflow":"w","input":"","startAt":"monday"}"#.utf8))?.detail.contains("startAt") == true)
    }

    @Test(
        arguments: [
            ("   ", "the end of the text", 1, 4),
            ("{", "name in quotes", 1, 2), (#"{"workflow""#, "\":\"", 1, 12),
            (#"{"workflow":"#, "the end of the text", 1, 13),
            (#"{"workflow":"w" "input":"i"}"#, "\",\" or \"}\"", 1, 17),
            (#"{"workflow":"w","input":"i",}"#, "name in quotes", 1, 29),
            (#"{"workflow":"w","input":"i"} x"#, "nothing after the value", 1, 30),
            (#"{"workflow":"w","input":3,"id":3}"#, "\"id\" must be a string, not a number", 1, 27),
            (#"{"workflow":"w","input":nil}"#, "expected", 1, 25),
            (#"{"workflow":["w"],"input":"i"}"#, "must be a string, not an array", 1, 2),
            (#"{"workflow":true,"input":"i"}"#, "must be a string, not a boolean", 1, 2),
            (#"{"workflow":{},"input":"i"}"#, "must be a string, not an object", 1, 2),
            ("{\"workflow\":\"w\",\n  \"inputs\":\"i\"}", "\"inputs\" is unknown", 2, 3),
            (#"{"workflow":"w","workflow":"w"}"#, "given twice", 1, 17),
            ("{\"workflow\":\"w\",\"input\":\"a\nb\"}", "control character", 1, 27),
            (#"{"workflow":"w","input":"unterminated"#, "does not end", 1, 25),
            (#"{"workflow":"w","input":"\x"}"#, "escape that JSON does not have", 1, 26),
            (#"{"workflow":"w","input":"\u12g4"}"#, "four hexadecimal digits", 1, 30),
            (#"{"workflow":"w","input":"\uD800"}"#, "surrogate", 1, 26),
            (#"{"workflow":"w","input":"\uDC00"}"#, "surrogate", 1, 26),
            (#"{"workflow":"w","input":"\uD83C\u0041"}"#, "surrogate", 1, 26),
        ] as [(String, String, Int, Int)])
    func reportsParseErrorWithPosition(json: String, reason: String, line: Int, column: Int) throws {
        let found = problem(Array(json.utf8))
        let problem = try #require(found, "\(json) was accepted")
        #expect(problem.detail.contains(reason), "\(problem.detail)")
        let place = try #require(problem.place)
        #expect((place.line, place.column) == (line, column), "\(problem.detail)")
    }

    @Test(arguments: ["[]", "null", "\"x\""]) func rejectsOtherValuesThanObjects(json: String) {
        #expect(problem(Array(json.utf8))?.detail.contains("must be an object") == true)
    }

    @Test(arguments: [
        ("", "workflow"), ("{}", "workflow"), (#"{"workflow":"w"}"#, "input"), (#"{"input":"i"}"#, "workflow"),
    ])
    func namesMissingFields(json: String, field: String) {
        #expect(problem(Array(json.utf8))?.detail.contains("\"\(field)\" is missing") == true)
    }

    @Test func rejectsInvalidUTF8WithByteOffset() throws {
        let head = Array(#"{"workflow":"w","input":"é"#.utf8)
        let found = problem(head + [0xFF, 0xFE] + Array("\"}".utf8))
        let problem = try #require(found)
        #expect(problem.detail.contains("UTF-8"))
        #expect(problem.place?.byte == head.count)
        #expect(self.problem(head + [0xED, 0xA0, 0x80] + Array("\"}".utf8))?.detail.contains("UTF-8") == true)
    }

    /// Each of 30,000 mutated bodies is either parsed or rejected. A parsed body must survive an encoding round trip.
    @Test func mutatedBodiesNeverTrap() throws {
        let seed = UInt64.random(in: 0 ... .max)
        var random = SeededGenerator(seed: seed)
        let sample = Array(#"{"workflow":"summarize","input":"a\u0041\uD83C\uDFBB\n é"}"#.utf8)
        var read = 0
        for _ in 0..<30_000 {
            var bytes = sample
            for _ in 0..<Int.random(in: 1...3, using: &random) {
                let place = Int.random(in: 0..<bytes.count, using: &random)
                switch Int.random(in: 0..<4, using: &random) {
                case 0: bytes[place] = UInt8.random(in: 0...255, using: &random)
                case 1: bytes.remove(at: place)
                case 2: bytes.removeSubrange(place..<min(bytes.count, place + 8))
                default: bytes.insert(sample.randomElement(using: &random) ?? 0, at: place)
                }
                if bytes.isEmpty { bytes = [0x7B] }
            }
            guard let request = try? parse(bytes) else { continue }
            read += 1
            let second = try parse(request.json.jsonBytes)
            #expect(second == request, "seed \(seed)")
        }
        #expect(read > 1000, "seed \(seed): hardly any mutation was readable")
    }
}
