import Foundation
import OrchestraCore
import Testing

@Suite struct DecoderLimitsTests {
    private static let zeros = String(repeating: "0", count: 200)

    @Test(arguments: ["[1\(zeros)e-182]", "[0.\(zeros)1E219]", String(repeating: "[", count: 513)])
    func aTextOnWhichFoundationTrapsIsAnError(text: String) {
        #expect(throws: OrchestraError.self) { try MessageCoding.decode([Int].self, from: Bytes(text.utf8)) }
        #expect(throws: OrchestraError.self) { try MessageCoding.decode(JSONValue.self, from: Bytes(text.utf8)) }
    }

    @Test(arguments: ["1\(zeros)e-182}", String(repeating: "[", count: 512)])
    func noStringHidesTheTextThatFollowsIt(ending: String) {
        struct Payment: Decodable { var amount: Int }
        var contents = [""]
        for _ in 0..<5 {
            contents = contents.flatMap { start in ["", "\\", "\\u", "0", "\""].map { start + $0 } }
        }
        for content in Set(contents) {
            let text = #"{"ignored":"\#(content)","amount":\#(ending)"#
            #expect(throws: OrchestraError.self) { try MessageCoding.decode(Payment.self, from: Bytes(text.utf8)) }
        }
    }

    @Test func longDecimalsAndTheContentsOfStringsAreAccepted() throws {
        let decimal = Decimal(sign: .plus, exponent: 120, significand: 1)
        #expect(try MessageCoding.decode(Decimal.self, from: MessageCoding.encode(decimal)) == decimal)
        let texts = ["\\", "\"1\(Self.zeros)e-182" + String(repeating: "[", count: 600)]
        #expect(try MessageCoding.decode([String].self, from: MessageCoding.encode(texts)) == texts)
        #expect(try MessageCoding.decode(String.self, from: Bytes(#""\u00E9\u00e9""#.utf8)) == "éé")
    }
}
