import Foundation
import OrchestraCore
import OrchestraSilo
import Testing

@Suite struct CanonicalJSONTests {
    private enum Shape: Codable, Equatable {
        case point
        case circle(radius: Double, name: String?)
    }

    private class Base: Codable { var id = 7 }

    private final class Derived: Base {
        private enum CodingKeys: CodingKey { case name }

        override func encode(to encoder: any Encoder) throws {
            var container = encoder.container(keyedBy: CodingKeys.self)
            try container.encode("n", forKey: .name)
            try super.encode(to: container.superEncoder())
        }
    }

    private struct Sample: Codable, Equatable {
        var text = "a \"b\" / é\n\u{1}"
        var numbers: [Int?] = [1, nil, .max]
        var nested = [[1.5], [], [2]]
        var shapes: [Shape] = [.point, .circle(radius: 2, name: nil)]
        var byNumber = [10: "x", 9: "y"]
        var empty: [String: Bool] = [:]
        var data = Data([1, 2, 3])
        var url = URL(string: "https://example.com/a")
        var amount = Decimal(string: "19.99")
        var json: JSONValue = ["b": [true, nil], "a": 1]
    }

    private func text(_ value: some Encodable) throws -> String {
        String(decoding: try CanonicalJSON.encode(value), as: UTF8.self)
    }

    @Test func orderedValuesMatchFoundation() throws {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        for value in [Sample(), Derived(), "text", 3] as [any Encodable] {
            #expect(try JSONValue(parsing: text(value)) == JSONValue(parsing: encoder.encode(value)))
        }
        #expect(try MessageCoding.decode(Sample.self, from: CanonicalJSON.encode(Sample())) == Sample())
    }

    @Test func onlyUnorderedCollectionsAreSorted() throws {
        #expect(try text([Set([3, 1, 2]), Set([0])]) == "[[1,2,3],[0]]")
        #expect(try text([2.5: [2, 1], 1.5: [0]]) == "[1.5,[0],2.5,[2,1]]")
    }

    @Test func datesRoundTripAsStrings() throws {
        #expect(try text(Date(timeIntervalSince1970: 1_798_761_600.25)) == #""2027-01-01T00:00:00.250Z""#)
        var random = SeededGenerator(seed: 1)
        let dates = (0..<200).map { _ in Date(timeIntervalSince1970: .random(in: 1.1e9..<4e9, using: &random)) }
        for date in dates + [
            .distantPast, .distantFuture, Date(timeIntervalSince1970: -1e8 - 0.3), Date(timeIntervalSince1970: 1e15),
        ] {
            #expect(try MessageCoding.decode(Date.self, from: CanonicalJSON.encode(date)) == date)
        }
    }
}
