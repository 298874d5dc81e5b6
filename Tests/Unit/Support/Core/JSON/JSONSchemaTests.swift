import Foundation
import OrchestraCore
import OrchestraTestSupport
import Testing

@Suite struct JSONSchemaTests {
    enum Size: String, Codable, CaseIterable { case small, large }
    enum Colour: String, Codable { case red }

    struct Line: Codable {
        var article: String
        var count: Int
    }

    struct Order: Codable {
        var customer: String
        var size: Size
        var lines: [Line]
        var prices: [String: Double]
        var note: String?
        var isGift: Bool
        var at: Date?
        var link: URL
        var id: UUID
        var parent: Line?
    }

    struct Tree: Codable {
        var name: String
        var children: [Tree]
    }

    struct Painted: Codable {
        var colour: Colour
        var name: String
    }

    @Test func jsonValueHasUnconstrainedSchema() {
        struct Envelope: Codable {
            var content: JSONValue
            var more: JSONValue?
        }
        let schema = JSONSchema.schema(of: Envelope.self)
        #expect(schema["properties"]?["content"] == [:] && schema["properties"]?["more"] == [:], "\(schema)")
        #expect(schema["required"] == ["content"])
    }

    @Test func structsEnumerationsOptionalsAndArrays() throws {
        func line(_ type: JSONValue) -> JSONValue {
            [
                "type": type, "properties": ["article": ["type": "string"], "count": ["type": "integer"]],
                "required": ["article", "count"], "additionalProperties": false,
            ]
        }
        let expected: JSONValue = [
            "type": "object",
            "properties": [
                "customer": ["type": "string"], "size": ["type": "string", "enum": ["small", "large"]],
                "lines": ["type": "array", "items": line("object")],
                "prices": ["type": "object", "additionalProperties": ["type": "number"]],
                "note": ["type": ["string", "null"]], "isGift": ["type": "boolean"],
                "at": ["type": ["string", "null"], "format": "date-time"], "link": ["type": "string"],
                "id": ["type": "string"],
                "parent": line(["object", "null"]),
            ],
            "required": ["customer", "size", "lines", "prices", "isGift", "link", "id"], "additionalProperties": false,
        ]
        #expect(JSONSchema.schema(of: Order.self) == expected, "\(JSONSchema.schema(of: Order.self).jsonText)")
    }

    @Test func unknownMembersAreFound() throws {
        let schema = JSONSchema.schema(of: Order.self)
        func unknown(_ text: String) throws -> String? {
            JSONSchema.unknownMember(in: try JSONValue(parsing: Array(text.utf8)), of: schema)
        }
        #expect(try unknown(#"{"customer": "x", "prices": {"anything": 1}, "lines": [{"count": 1}]}"#) == nil)
        #expect(try unknown(#"{"custmer": "x"}"#) == "custmer")
        #expect(try unknown(#"{"lines": [{"count": 1}, {"cuont": 1}]}"#) == "lines.cuont")
    }

    /// A type that rejects every sample, so its remaining members cannot be discovered.
    struct Particular: Decodable {
        var name: String

        init(from decoder: any Decoder) throws {
            let container = try decoder.container(keyedBy: CodingKeys.self)
            name = try container.decode(String.self, forKey: .name)
            guard name == "open sesame" else { throw NotThis() }
            _ = try container.decode(Int.self, forKey: .treasure)
        }

        struct NotThis: Error {}
        enum CodingKeys: CodingKey { case name, treasure }
    }

    @Test func typeThatRejectsSamplesAllowsAdditionalMembers() throws {
        let schema = JSONSchema.schema(of: Particular.self)
        #expect(schema["properties"]?["name"] == ["type": "string"] && schema["additionalProperties"] == nil)
        #expect(JSONSchema.unknownMember(in: ["name": "open sesame", "treasure": 1], of: schema) == nil)
    }

    @Test func describesScalarsAndRecursiveTypes() {
        #expect(JSONSchema.schema(of: String.self) == ["type": "string"])
        #expect(JSONSchema.schema(of: [Int].self) == ["type": "array", "items": ["type": "integer"]])
        let tree = JSONSchema.schema(of: Tree.self)
        #expect(tree["properties"]?["children"]?["items"]?["properties"]?["name"] == ["type": "string"])
    }

    @Test func anEnumerationWithOneCase() {
        let schema = JSONSchema.schema(of: Painted.self)
        #expect(schema["properties"]?["colour"] == ["type": "string", "enum": ["red"]])
        #expect(schema["required"] == ["colour", "name"])
    }

    @Test func describesEnumsWithoutCaseIterable() {
        enum Day: String, Codable { case monday, tuesday, wednesday = "midweek" }
        enum Level: Int, Codable { case low = 1, high = 5 }
        struct Plan: Codable {
            var day: Day
            var level: Level?
            var days: [Day]
        }
        let schema = JSONSchema.schema(of: Plan.self)
        let days: JSONValue = ["type": "string", "enum": ["monday", "tuesday", "midweek"]]
        #expect(schema["properties"]?["day"] == days)
        #expect(schema["properties"]?["days"]?["items"] == days)
        #expect(schema["properties"]?["level"] == ["type": ["integer", "null"], "enum": [1, 5, nil]])
        #expect(schema["additionalProperties"] == false)
    }

    @Test func describesEnumsWithAssociatedValues() {
        enum Kind: Codable { case order(Int, label: String), question }
        indirect enum Filter: Codable { case not(Filter), isAbout(String) }
        struct Ticket: Codable {
            var kind: Kind
            var former: Kind?
            var filter: Filter
            var product: String
        }
        func object(_ properties: JSONValue, _ required: JSONValue) -> JSONValue {
            ["type": "object", "properties": properties, "required": required, "additionalProperties": false]
        }
        let order = object(["_0": ["type": "integer"], "label": ["type": "string"]], ["_0", "label"])
        let cases = [object(["order": order], ["order"]), object(["question": object([:], [])], ["question"])]
        let schema = JSONSchema.schema(of: Ticket.self)
        #expect(schema["properties"]?["kind"] == ["anyOf": .array(cases)], "\(schema.jsonText)")
        #expect(schema["properties"]?["former"] == ["anyOf": .array(cases + [["type": "null"]])])
        #expect(schema["properties"]?["filter"]?["anyOf"]?.arrayValue?.count == 2)
        #expect(schema["required"] == ["kind", "filter", "product"] && schema["additionalProperties"] == false)
    }

    @Test func listsMembersAfterRejectedValue() {
        struct Letter: Decodable {
            var to: Particular
            var text: String
        }
        let schema = JSONSchema.schema(of: Letter.self)
        #expect(schema["properties"]?["to"]?["properties"]?["name"] == ["type": "string"])
        #expect(schema["properties"]?["text"] == [:], "\(schema.jsonText)")
    }

    /// A nested value that rejects every sample must not cause the enclosing values to be retried.
    @Test func describesWideRecursiveTypeQuickly() {
        struct Wide: Codable {
            var a: Painted?
            var b: [Wide]
            var c: [String: Wide]
            var d: [Painted]
        }
        let time = threadCPUTime {
            #expect(JSONSchema.schema(of: Wide.self)["properties"]?["b"]?["type"] == "array")
        }
        #expect(time < .seconds(1))
    }

    @Test func findsSoleRequiredStringProperty() {
        struct Topic: Codable {
            var topic: String
            var length: Int?
        }
        #expect(JSONSchema.soleString(of: Topic.self) == "topic")
        #expect(JSONSchema.soleString(of: Line.self) == nil)
    }
}
