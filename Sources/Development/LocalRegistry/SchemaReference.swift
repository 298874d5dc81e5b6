import Foundation

/// A reference from a schema to the subject version that defines types that the schema uses.
struct SchemaReference: Codable, Sendable, Hashable {
    /// The name that the referencing schema uses. For Avro, this is the full name of a type.
    var name: String
    var subject: String
    /// The referenced version. In a request, -1 means the latest version.
    var version: Int32

    /// Returns the references as canonical JSON, sorted and without duplicates. The database stores this text.
    static func text(of references: [SchemaReference]) throws -> String {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        let ordered = Set(references).sorted {
            ($0.name, $0.subject, $0.version) < ($1.name, $1.subject, $1.version)
        }
        return String(decoding: try encoder.encode(ordered), as: UTF8.self)
    }

    static func list(from text: String) throws -> [SchemaReference] {
        try JSONDecoder().decode([SchemaReference].self, from: Data(text.utf8))
    }
}
