package import OrchestraAvro
import OrchestraCore

/// A parsed and validated Avro schema (specification 1.11).
///
/// Equality ignores only whitespace and the order of JSON keys. Documentation and defaults are significant. To check
/// whether two schemas describe the same binary encoding, compare their ``canonicalForm``.
package struct AvroSchema: Sendable, Hashable {
    /// The maximum size of a schema's text, in UTF-8 bytes.
    package static let maximumTextSize = 1 << 20
    /// The maximum nesting depth of types.
    package static let maximumDepth = 64

    /// The original text of the schema, which is the text that a registry stores.
    package let text: String
    /// The schema's Parsing Canonical Form, as defined by the Avro specification.
    package let canonicalForm: String
    /// The text with whitespace removed and keys sorted. Documentation, defaults and unknown attributes are preserved.
    package let normalizedText: String
    /// The normalized texts of the referenced schemas, followed by ``normalizedText``.
    private let normalizedForm: String
    package let root: AvroType
    /// All record, enum and fixed types, in order of definition. The types of referenced schemas come first, whether or
    /// not they are used.
    package let definitions: [AvroDefinition]

    /// Parses and validates a schema.
    ///
    /// - Parameter text: JSON text of at most ``maximumTextSize`` bytes.
    /// - Throws: ``AvroError`` with the code `invalidSchema`. The message describes the problem and gives its location
    ///   as a JSON pointer.
    package init(parsing text: String) throws(AvroError) { try self.init(parsing: text, referenced: []) }

    /// Parses a schema that refers to types of other schemas by their full names.
    ///
    /// - Parameters:
    ///   - text: JSON text. Its size plus the size of `referenced` must be at most ``maximumTextSize`` bytes.
    ///   - referenced: The texts of the referenced schemas, in dependency order.
    /// - Throws: ``AvroError`` with the code `invalidSchema`. The message describes the problem and gives its location
    ///   as a JSON pointer.
    package init(parsing text: String, referenced: [String]) throws(AvroError) {
        let size = referenced.reduce(text.utf8.count) { $0 + $1.utf8.count }
        guard size <= AvroSchema.maximumTextSize else {
            let subject = referenced.isEmpty ? "The schema" : "The schema with its references"
            throw AvroError(
                .invalidSchema, "\(subject) has \(size) bytes. The limit is \(AvroSchema.maximumTextSize) bytes.")
        }
        var parser = SchemaParser()
        var forms: [String] = []
        for other in referenced {
            do throws(AvroError) {
                let json = try AvroSchema.json(other)
                _ = try parser.parse(json)
                forms.append(json.sorted.jsonText)
            } catch {
                throw error.at("In a referenced schema")
            }
        }
        let json = try AvroSchema.json(text)
        root = try parser.parse(json)
        definitions = try SchemaChecker.check(parser.definitions)
        // The parser limits the nesting depth within one text, but references can add more levels.
        if !referenced.isEmpty { try SchemaChecker.checkDepth(of: root, definitions) }
        canonicalForm = CanonicalForm.text(of: root, definitions)
        normalizedText = json.sorted.jsonText
        normalizedForm = (forms + [normalizedText]).joined(separator: "\n")
        self.text = text
    }

    private static func json(_ text: String) throws(AvroError) -> JSONValue {
        do throws(JSONParseError) {
            return try JSONValue(parsing: text)
        } catch {
            throw AvroError(.invalidSchema, "The schema is not valid JSON: \(error)")
        }
    }

    /// The full name if the schema is a record, enum or fixed type, and `nil` otherwise.
    package var name: String? { rootDefinition?.name.description }

    /// The CRC-64-AVRO fingerprint of the canonical form, as used by Avro's single-object encoding.
    package var fingerprint: UInt64 { CanonicalForm.fingerprint(canonicalForm) }

    package static func == (left: AvroSchema, right: AvroSchema) -> Bool { left.normalizedForm == right.normalizedForm }

    package func hash(into hasher: inout Hasher) { hasher.combine(normalizedForm) }

    package var rootDefinition: AvroDefinition? {
        guard case .named(let index) = root else { return nil }
        return definitions[index]
    }

    /// Returns a description of a type for use in error messages.
    package func describe(_ type: AvroType) -> String {
        switch type {
        case .primitive(let primitive, _): primitive.rawValue
        case .array(let element): "array of \(describe(element))"
        case .map(let element): "map of \(describe(element))"
        case .union(let branches): "[" + branches.map(describe).joined(separator: ", ") + "]"
        case .named(let index): "\(definitions[index].kind) \(definitions[index].name)"
        }
    }
}
