import OrchestraAvro
import OrchestraAvroRegistry

/// A schema from a client's request, parsed together with its references.
struct CandidateSchema: Sendable {
    var schema: AvroSchema
    var identity: SchemaIdentity
    var references: [SchemaReference]
    /// The text to store if the schema is registered.
    var text: String
}

/// The rules for validating a submitted schema and matching it to existing versions.
enum SchemaRules {
    /// Parses and validates the schema in a request.
    ///
    /// - Parameters:
    ///   - references: The request's references, resolved to concrete version numbers.
    ///   - referenced: The texts of the referenced schemas, in dependency order.
    ///   - normalizes: Whether to store the text with whitespace removed and keys sorted.
    /// - Throws: ``RegistryError`` 42201 if the request does not contain a valid Avro schema.
    static func parse(
        _ request: SchemaRequest, references: [SchemaReference], referenced: [String], normalizes: Bool
    ) throws(RegistryError) -> CandidateSchema {
        if let type = request.schemaType, type.uppercased() != "AVRO" {
            throw .invalidSchema("The schema type \(type) is not supported. This registry supports only AVRO.")
        }
        guard let text = request.schema, !text.isEmpty else { throw .invalidSchema("The schema is empty.") }
        do {
            let schema = try AvroSchema(parsing: text, referenced: referenced)
            return CandidateSchema(
                schema: schema, identity: SchemaIdentity(schema), references: references,
                text: normalizes ? schema.normalizedText : text)
        } catch {
            throw .invalidSchema(error.message)
        }
    }

    /// Returns the version that has the same schema and the same references as the candidate.
    ///
    /// A candidate without references also matches an equivalent version that uses references. Confluent's registry
    /// does the same, because a client that resolves references itself sends the schema with its types inlined.
    static func find(_ candidate: CandidateSchema, in versions: [StoredVersion]) -> StoredVersion? {
        let same = versions.filter { $0.schema.identity == candidate.identity.text }
        let exact = same.last { Set($0.schema.references) == Set(candidate.references) }
        return exact ?? (candidate.references.isEmpty ? same.last : nil)
    }

    /// Returns the selected version.
    ///
    /// - Parameter versions: The versions of the subject, in ascending order.
    static func choose(
        _ choice: RegistryOperations.VersionChoice, from versions: [StoredVersion]
    ) throws(RegistryError) -> StoredVersion {
        let found =
            switch choice {
            case .latest: versions.last
            case .number(let number): versions.first { $0.version == number }
            }
        guard let found else { throw .versionNotFound("\(choice)") }
        return found
    }
}

extension RegistryStore {
    /// Returns the effective compatibility level of a subject.
    func level(for subject: String) throws -> CompatibilityLevel {
        let value =
            try value(of: .compatibility, for: subject) ?? value(of: .compatibility, for: RegistryStore.global)
        return value.flatMap(CompatibilityLevel.init) ?? .standard
    }

    /// Returns the effective mode of a subject.
    func mode(for subject: String) throws -> RegistryMode {
        let global = try value(of: .mode, for: RegistryStore.global).flatMap(RegistryMode.init) ?? .standard
        guard global != .readOnlyOverride else { return global }
        return try value(of: .mode, for: subject).flatMap(RegistryMode.init) ?? global
    }
}
