import Foundation
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests how commands are decoded, and the errors that a sender gets for invalid JSON.
@Suite struct MessageCodingTests {
    private struct Deposit: GrainCommand {
        typealias Reply = NoReply
        var amount: Int
        var account: Account?
        var shares: [UInt8]?
        var rate: Double?
    }

    private struct Visit: Codable, Equatable { var day: Date? }

    private func visit(_ json: String) throws -> Visit { try MessageCoding.decode(Visit.self, from: Bytes(json.utf8)) }

    @Test func datesEncodeAsStringsAndRejectNumbers() throws {
        let text = #"{"day":"2027-01-04T06:00:00.123456Z"}"#
        #expect(try MessageCoding.text(visit(text)) == text)
        #expect(throws: OrchestraError.self) { try visit(#"{"day": 1800000000}"#) }
    }

    /// Foundation's default is the number of seconds since 2001, which no person or model would write.
    @Test func datesDecodeFromStrings() throws {
        let day = Date(timeIntervalSince1970: 1_798_761_600)
        #expect(try visit(#"{"day": "2027-01-01T00:00:00Z"}"#) == Visit(day: day))
        #expect(try MessageCoding.decode(Date.self, from: Bytes(#""2027-01-01T00:00:00Z""#.utf8)) == day)
        #expect(try visit(String(decoding: MessageCoding.encode(Visit(day: day)), as: UTF8.self)) == Visit(day: day))
        #expect(try visit(#"{"day": null}"#) == Visit())
        let error = #expect(throws: OrchestraError.self) { try visit(#"{"day": "tomorrow"}"#) }
        #expect(error?.message == #""day" of Visit cannot be "tomorrow": expected a time such as 2027-01-04T08:00:00Z"#)
    }

    private struct Account: Codable {
        var iban: String
    }

    @Test(arguments: [
        (#"{}"#, #"Deposit needs "amount""#),
        (#"{"amont": 3}"#, #"Deposit needs "amount", but the JSON has "amont""#),
        (#"{"amount": 3, "account": {"ibn": "DE"}}"#, #"Deposit needs "account.iban", but the JSON has "account.ibn""#),
        (#"{"amount": "3"}"#, #""amount" of Deposit must be an integer, not a string"#),
        (#"{"amount": 3.5}"#, #""amount" of Deposit must be an integer, not 3.5"#),
        (#"{"amount": null}"#, #""amount" of Deposit must be an integer, not null"#),
        (#"{"amount": 3, "rate": true}"#, #""rate" of Deposit must be a number, not a boolean"#),
        (#"{"amount": 3, "account": []}"#, #""account" of Deposit must be an object, not an array"#),
        (#"{"amount": 3, "shares": [1, 300]}"#, #""shares[1]" of Deposit must be an integer from 0 to 255, not 300"#),
        (#"3"#, #"Deposit must be an object, not a number"#),
        (
            #"{"amount""#,
            #"Deposit cannot be decoded from invalid JSON: expected ":" after "amount", not the end of the text, at line 1, column 10 (byte 9)"#
        ),
    ])
    func anErrorNamesTheField(_ json: String, _ message: String) {
        let error = #expect(throws: OrchestraError.self) {
            try MessageCoding.decode(Deposit.self, from: Bytes(json.utf8))
        }
        #expect(error?.code == .invalidArgument)
        #expect(error?.message == message)
    }

    @Test func aTextWithManyValuesIsNotParsedForItsError() {
        let json = #"{"misspelled":["# + String(repeating: "0,", count: 100_000) + "0]}"
        let error = #expect(throws: OrchestraError.self) {
            try MessageCoding.decode(Deposit.self, from: Bytes(json.utf8))
        }
        #expect(error?.message.hasPrefix("Deposit needs") == true)
        #expect(error?.message.contains("misspelled") == false)
    }
}
