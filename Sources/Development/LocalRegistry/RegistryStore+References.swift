import GRDB
import OrchestraAvro
import OrchestraAvroRegistry

/// A subject and a version number. The version does not have to exist.
struct SubjectVersion: Sendable, Hashable {
    var subject: String
    var version: Int32
}

extension RegistryStore {
    /// The maximum number of schemas that one schema may reference, directly or indirectly.
    static let maximumReferences = 256

    /// Returns the texts of all directly and indirectly referenced schemas, in dependency order.
    ///
    /// - Throws: ``RegistryError`` 42201 if a referenced version does not exist.
    func texts(of references: [SchemaReference]) throws -> [String] {
        var seen: Set<SubjectVersion> = []
        var texts: [String] = []
        try collect(references, seen: &seen, texts: &texts)
        return texts
    }

    private func collect(
        _ references: [SchemaReference], seen: inout Set<SubjectVersion>, texts: inout [String]
    ) throws {
        for reference in references {
            let location = SubjectVersion(subject: reference.subject, version: reference.version)
            guard seen.insert(location).inserted else { continue }
            guard seen.count <= Self.maximumReferences else {
                throw RegistryError.invalidSchema(
                    "The schema refers to more than \(Self.maximumReferences) other schemas.")
            }
            guard let found = try version(at: location) else { throw RegistryError.referenceNotFound(reference) }
            try collect(found.schema.references, seen: &seen, texts: &texts)
            texts.append(found.schema.text)
        }
    }

    /// Returns the references with each version of -1 replaced by the latest version number.
    ///
    /// - Throws: ``RegistryError`` 42201 if a referenced version does not exist, or if it is soft-deleted and
    ///   `includingDeleted` is `false`.
    func resolve(_ references: [SchemaReference], includingDeleted: Bool) throws -> [SchemaReference] {
        try references.map { reference in
            var found: StoredVersion?
            if reference.version == -1 {
                found = try versions(of: reference.subject).last { !$0.isDeleted }
            } else {
                found = try version(at: SubjectVersion(subject: reference.subject, version: reference.version))
            }
            guard let found, includingDeleted || !found.isDeleted else {
                throw RegistryError.referenceNotFound(reference)
            }
            return SchemaReference(name: reference.name, subject: reference.subject, version: found.version)
        }
    }

    /// Returns the versions whose schemas reference the given version. The result is sorted and includes soft-deleted
    /// versions.
    func referrers(to location: SubjectVersion) throws -> [StoredVersion] {
        let ids = try Int64.fetchAll(
            database,
            sql: "SELECT schema_id FROM registry_reference WHERE subject = ? AND version = ? ORDER BY schema_id",
            arguments: [location.subject, location.version])
        return try ids.flatMap(versions(withSchema:))
    }

    /// Checks that no other version references any of the given versions.
    ///
    /// - Parameters:
    ///   - versions: The versions that are being deleted together.
    ///   - isPermanent: Whether references from soft-deleted versions also count, so that data written with those
    ///     versions stays readable. Confluent's registry ignores such references, which makes that data unreadable.
    /// - Throws: ``RegistryError`` 42206 if another version references one of them.
    func expectUnreferenced(_ versions: [StoredVersion], isPermanent: Bool) throws {
        let locations = Set(versions.map { SubjectVersion(subject: $0.subject, version: $0.version) })
        for location in locations.sorted(by: { $0.version < $1.version }) {
            let others = try referrers(to: location).filter { referrer in
                (isPermanent || !referrer.isDeleted)
                    && !locations.contains(SubjectVersion(subject: referrer.subject, version: referrer.version))
            }
            guard others.isEmpty else { throw RegistryError.referenced(location, by: others) }
        }
    }

    /// Parses a registered schema.
    func parse(_ stored: StoredSchema) throws -> AvroSchema {
        try AvroSchema(parsing: stored.text, referenced: texts(of: stored.references))
    }

    func parse(_ versions: [StoredVersion]) throws -> [(version: Int32, schema: AvroSchema)] {
        try versions.map { (version: $0.version, schema: try parse($0.schema)) }
    }
}
