import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore

/// The key that determines whether two texts are the same schema.
///
/// Two schemas are the same if they have the same Parsing Canonical Form, defaults, aliases and logical types. The
/// canonical form omits the last three, but they affect how a schema reads data written with *other* schemas.
///
/// The canonical form alone is not enough. It shows that two schemas decode the *same* data identically, but adding a
/// default to a field creates a different reader. If both schemas shared one ID, the registry would keep the first text
/// and lose the change.
///
/// Confluent's registry is stricter and compares the whole text as its parser prints it. Documentation, unknown
/// attributes and, unless normalization is requested, their order all produce a new schema there. This registry ignores
/// them, along with whitespace, key order and shorthand notation. The `normalize` parameter therefore affects only the
/// stored text, never the identity.
///
/// Referenced types are treated as if they were defined inline.
struct SchemaIdentity: Hashable, Sendable {
    let text: String
    /// The fingerprint of the canonical form, which speeds up database lookups.
    let fingerprint: Int64

    init(_ schema: AvroSchema) {
        fingerprint = Int64(bitPattern: schema.fingerprint)
        var details = Details(definitions: schema.definitions)
        details.add(schema.root)
        text = schema.canonicalForm + "\n" + details.lines.joined(separator: "\n")
    }

    /// The attributes that the canonical form omits, in the order in which the canonical form lists the types.
    private struct Details {
        let definitions: [AvroDefinition]
        private(set) var lines: [String] = []
        private var seen: Set<Int> = []

        init(definitions: [AvroDefinition]) { self.definitions = definitions }

        mutating func add(_ type: AvroType) {
            switch type {
            case .primitive(_, let logicalType): addLogicalType(logicalType)
            case .array(let element), .map(let element): add(element)
            case .union(let branches): for branch in branches { add(branch) }
            case .named(let index): if seen.insert(index).inserted { add(definitions[index]) }
            }
        }

        private mutating func add(_ definition: AvroDefinition) {
            addAliases(definition.aliases.map(\.description))
            switch definition.shape {
            case .record(let fields):
                for field in fields {
                    addAliases(field.aliases)
                    lines.append(field.defaultJSON?.sorted.jsonText ?? "")
                    add(field.type)
                }
            case .enumeration(_, let defaultSymbol): lines.append(defaultSymbol ?? "")
            case .fixed(_, let logicalType): addLogicalType(logicalType)
            }
        }

        private mutating func addLogicalType(_ name: String?) {
            lines.append("(\(name.map { JSONValue.string($0).jsonText } ?? ""))")
        }

        private mutating func addAliases(_ names: [String]) {
            lines.append("[\(names.joined(separator: ","))]")
        }
    }
}
