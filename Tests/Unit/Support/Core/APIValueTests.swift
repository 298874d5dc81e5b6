import OrchestraCore
import Testing

/// The types of the HTTP API determine how values are encoded, checked and described.
@Suite struct APIValueTests {
    struct Order: APIRequest {
        enum Size: String, APIValue, CaseIterable {
            case small, large
        }

        struct Line: APIRequest {
            var article: String
            var parts: [StringOr<Line>]?

            static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.article, .maximumSize(3))] }
        }

        var note: String?
        @Nullable var due: Timestamp?
        var size: Size?
        var count: Int?
        var lines: [Line]
        var data: JSONValue?
        var labels: [String: Int]?

        static var constraints: [FieldConstraint] {
            [
                FieldConstraint(CodingKeys.count, .notNull, .range(1...9)),
                FieldConstraint(CodingKeys.note, .notEmpty, .maximumLength(3)),
                FieldConstraint(CodingKeys.lines, .maximumCount(2)),
            ]
        }
    }

    @Test(arguments: [
        #"{"due":null,"lines":[]}"#, #"{"due":"2027-01-04T08:00:00.000Z","lines":[],"data":null}"#,
        #"{"due":null,"lines":[],"data":{"z":123456789012345678901234567890,"a":1.10},"labels":{"a":1,"b":2,"c":3}}"#,
        #"{"due":null,"size":"large","lines":[{"article":"tea","parts":["cup",{"article":"pot"}]}]}"#,
    ])
    func decodingAndEncodingKeepsTheText(text: String) throws {
        #expect(try Order(json: Array(text.utf8)).json.jsonText == text)
    }

    @Test(arguments: [
        (#"{}"#, "lines", "is missing"), (#"{"lines":[],"line":1}"#, "line", "is unknown"),
        (#"{"lines":[{"article":"a"},{"article":7}]}"#, "lines[1].article", "must be a string, not a number"),
        (#"{"lines":[{"article":"a","parts":[{"x":1}]}]}"#, "lines[0].parts[0].x", "is unknown"),
        (
            #"{"lines":[{"article":"a","parts":[5]}]}"#, "lines[0].parts[0]",
            "must be a string or an object, not a number"
        ),
        (#"{"lines":[],"count":1.5}"#, "count", "must be a whole number that fits in 64 bits"),
        (#"{"lines":[{"article":"thé"}]}"#, "lines[0].article", "has more than 3 bytes of UTF-8"),
        (#"{"lines":[],"size":"huge"}"#, "size", #"cannot be "huge""#),
        (#"{"lines":[],"due":5}"#, "due", "is not a timestamp such as 2027-01-04T08:00:00Z"),
        (#"{"lines":[],"count":null}"#, "count", "must not be null"),
        (#"{"lines":[],"count":1e999}"#, "count", "must be a number from 1 to 9"),
        (#"{"lines":[],"note":""}"#, "note", "is empty"),
        (#"{"lines":[],"note":"long"}"#, "note", "has more than 3 characters"),
        (#"{"lines":[1,2,3]}"#, "lines", "has more than 2 elements"),
    ])
    func errorNamesTheField(text: String, path: String, reason: String) {
        let error = #expect(throws: FieldError.self) { try Order(json: Array(text.utf8)) }
        #expect(error?.path == path)
        #expect(error?.reason == reason)
    }

    @Test func schemaHasNamedComponentsAndTheConstraints() throws {
        let components = SchemaComponents()
        #expect(components.schema(of: Order.self) == ["$ref": "#/components/schemas/APIValueTestsOrder"])
        let order = try #require(components.schemas["APIValueTestsOrder"])
        #expect(order["required"] == ["lines"] && order["additionalProperties"] == false)
        #expect(order["properties"]?["count"] == ["type": "integer", "minimum": 1, "maximum": 9])
        #expect(components.schemas["APIValueTestsOrderSize"]?["enum"] == ["small", "large"])
        let parts = components.schemas["APIValueTestsOrderLine"]?["properties"]?["parts"]?["items"]
        #expect(parts == ["anyOf": [["type": "string"], ["$ref": "#/components/schemas/APIValueTestsOrderLine"]]])
    }

    @Test(arguments: [
        (Duration.seconds(90), "90s"), (.milliseconds(-250), "-0.25s"), (.zero, "0s"),
        (Duration(attoseconds: 1), "0.000000000000000001s"),
    ])
    func durationsAreReadableAndExact(duration: Duration, text: String) throws {
        struct Limit: Codable { var timeout: Duration }
        let bytes = try MessageCoding.encode(Limit(timeout: duration))
        #expect(try JSONValue(parsing: bytes) == ["timeout": .string(text)])
        #expect(try MessageCoding.decode(Limit.self, from: bytes).timeout == duration)
    }

    @Test(arguments: [".5s", "5.s", "90", "5sec", "s", "1.-5s", "1.2.3s"])
    func malformedDurationIsRefused(text: String) {
        struct Limit: Codable { var timeout: Duration }
        #expect(throws: OrchestraError.self) {
            try MessageCoding.decode(Limit.self, from: Bytes(#"{"timeout":"\#(text)"}"#.utf8))
        }
    }

    struct Payment: APIRequest {
        var card: String?
        var vouchers: [Int]?

        static var constraints: [FieldConstraint] { [FieldConstraint(CodingKeys.vouchers, .each(.range(1...9)))] }

        static var relations: [FieldRelation] {
            [
                .atLeastOne(of: CodingKeys.card, CodingKeys.vouchers, nextStep: "Pay."),
                .atMostOne(of: CodingKeys.card, CodingKeys.vouchers),
            ]
        }
    }

    @Test(arguments: [
        ("{}", "card"), (#"{"card":"","vouchers":null}"#, "card"), (#"{"vouchers":[]}"#, "card"),
        (#"{"card":"1","vouchers":[1]}"#, "card"), (#"{"crad":"1"}"#, "crad"), (#"{"vouchers":[1,10]}"#, "vouchers"),
        (#"{"card":"1","vouchers":null}"#, nil), (#"{"vouchers":[1]}"#, nil),
    ])
    func relationsAndElementsAreChecked(text: String, invalidField: String?) throws {
        let body = try JSONValue(parsing: text)
        guard let invalidField else {
            _ = try Payment(body: body)
            return
        }
        let error = #expect(throws: FieldError.self) { try Payment(body: body) }
        #expect(error?.path == invalidField)
    }
}
