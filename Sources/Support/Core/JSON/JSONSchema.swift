/// Derives JSON Schemas from `Decodable` types, for forms, tool definitions and API descriptions.
///
/// Types need no annotations. Orchestra decodes the type from sample values and records which values it requests. If a
/// custom `init(from:)` rejects every sample, the schema describes the members that were decoded up to that point and
/// lists only the names of the rest.
///
/// ```swift
/// struct Order: Codable {
///     var article: String
///     var count: Int?
/// }
///
/// print(JSONSchema.schema(of: Order.self).jsonText)
/// ```
public enum JSONSchema {
    /// Returns the schema of a type in the JSON Schema 2020-12 dialect.
    public static func schema<Value: Decodable>(of type: Value.Type) -> JSONValue {
        let notes = SampleNotes()
        _ = SampleDecoder(notes: notes).sample(type)
        return notes.schema
    }

    /// Returns the name of the type's only required property if it is a string. A bare string input is shorthand for
    /// that property.
    package static func soleString<Value: Decodable>(of type: Value.Type) -> String? {
        let schema = schema(of: type)
        guard let required = schema["required"]?.arrayValue, required.count == 1, let name = required[0].stringValue,
            schema["properties"]?[name]?["type"] == "string", schema["properties"]?[name]?["enum"] == nil
        else { return nil }
        return name
    }

    /// Returns the path of the first member that the schema does not allow, such as `address.zip`.
    package static func unknownMember(in value: JSONValue, of schema: JSONValue) -> String? {
        switch value {
        case .array(let elements):
            guard let items = schema["items"] else { return nil }
            return elements.lazy.compactMap { unknownMember(in: $0, of: items) }.first
        case .object(let members):
            for (name, value) in members {
                guard let member = schema["properties"]?[name] ?? schema["additionalProperties"], member != false else {
                    if schema["additionalProperties"] == false { return name }
                    continue
                }
                if let inner = unknownMember(in: value, of: member) { return "\(name).\(inner)" }
            }
            return nil
        default: return nil
        }
    }
}

/// A record of the values that a type requested at one coding path.
final class SampleNotes {
    private typealias Member = (name: String, isRequired: Bool, notes: SampleNotes)

    private enum Kind {
        case unknown
        case scalar(JSONValue)
        case object([Member])
        case array(SampleNotes)
        case dictionary(SampleNotes)
        case values([JSONValue])
    }

    private var kind = Kind.unknown
    var canBeNull = false
    /// Whether the type may have more members than were recorded, because it rejected every sample.
    private var isOpen = false
    /// The names of all coding keys, if the value is an object.
    private var names: [String] = []
    /// The index of the case being decoded and the number of cases, if the value is an enum with associated values.
    private var cases: (index: Int, count: Int)?
    /// The keywords that the constraints of a request add to the schema.
    var keywords: [JSONValue.Member] = []

    /// Records the schema of a scalar value.
    func note(scalar: JSONValue) { if case .unknown = kind { kind = .scalar(scalar) } }
    func noteNull() { canBeNull = true }
    func noteRejection() { isOpen = true }
    func note(values: [JSONValue]) { kind = .values(values) }

    func noteObject(_ names: [String]) {
        guard case .unknown = kind else { return }
        kind = .object([])
        self.names = names
    }

    /// Returns the index of the enum case to decode.
    func currentCase(of count: Int) -> Int {
        let index = cases?.index ?? 0
        cases = (index, count)
        return index
    }

    /// Advances to the next enum case and returns whether there is one.
    func advanceToNextCase() -> Bool {
        guard isChoice, let (index, count) = cases, index + 1 < count else { return false }
        cases = (index + 1, count)
        return true
    }

    /// Whether each pass decoded a single member, as an enum does. Other types that read `allKeys` request several
    /// members in one pass.
    private var isChoice: Bool {
        guard let cases, case .object(let members) = kind else { return false }
        return members.count <= cases.index + 1
    }

    func member(_ name: String, isRequired: Bool) -> SampleNotes {
        guard case .object(var members) = kind else { return SampleNotes() }
        if let known = members.first(where: { $0.name == name }) { return known.notes }
        let notes = SampleNotes()
        // An optional member may also be `null`.
        notes.canBeNull = !isRequired
        members.append((name, isRequired, notes))
        kind = .object(members)
        return notes
    }

    func element() -> SampleNotes {
        if case .array(let element) = kind { return element }
        let element = SampleNotes()
        kind = .array(element)
        return element
    }

    func entry() -> SampleNotes {
        if case .dictionary(let entry) = kind { return entry }
        let entry = SampleNotes()
        kind = .dictionary(entry)
        return entry
    }

    /// Adds the constraints of a request to the schemas of its members.
    func apply(_ constraints: [FieldConstraint]) {
        for constraint in constraints {
            let notes = member(constraint.field, isRequired: false)
            for rule in constraint.rules { rule.describe(in: notes) }
        }
    }

    var schema: JSONValue {
        var schema = valueSchema
        for (name, value) in keywords { schema.set(name, value) }
        guard canBeNull, case .object(let members) = schema else { return schema }
        return .object(
            members.map { name, value in
                switch name {
                case "type": (name, .array([value, "null"]))
                case "enum": (name, .array((value.arrayValue ?? []) + [.null]))
                case "anyOf": (name, .array((value.arrayValue ?? []) + [["type": "null"]]))
                case "$ref": ("anyOf", [["$ref": value], ["type": "null"]])
                default: (name, value)
                }
            })
    }

    var valueSchema: JSONValue {
        switch kind {
        case .unknown: [:]
        case .scalar(let schema): schema
        case .values(let values):
            ["type": values.allSatisfy { $0.stringValue != nil } ? "string" : "integer", "enum": .array(values)]
        case .array(let element): ["type": "array", "items": element.schema]
        case .dictionary(let entry): ["type": "object", "additionalProperties": entry.schema]
        case .object(let members) where isChoice: ["anyOf": .array(members.map { objectSchema([$0]) })]
        case .object(let members):
            objectSchema(members, unseen: isOpen ? names.filter { name in !members.contains { $0.name == name } } : [])
        }
    }

    private func objectSchema(_ members: [Member], unseen: [String] = []) -> JSONValue {
        let properties: [JSONValue.Member] =
            members.map { ($0.name, $0.notes.schema) } + unseen.map { ($0, [:]) }
        return .object(
            [
                ("type", "object"), ("properties", .object(properties)),
                ("required", .array(members.filter(\.isRequired).map { .string($0.name) })),
            ] + (isOpen ? [] : [("additionalProperties", false)]))
    }
}
