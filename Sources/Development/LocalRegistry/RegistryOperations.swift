import GRDB
import OrchestraAvro

/// The registry's operations, each of which runs in one database transaction.
struct RegistryOperations: Sendable {
    let database: DatabasePool

    /// A version of a subject, selected by number or as the latest.
    enum VersionChoice: Sendable, Hashable, CustomStringConvertible {
        case latest
        case number(Int32)

        /// Parses a positive number, `latest`, or `-1`, which also means the latest version.
        ///
        /// - Throws: ``RegistryError`` 42202 for any other text.
        init(_ text: String) throws(RegistryError) {
            if text == "latest" || text == "-1" {
                self = .latest
            } else if let number = Int32(text), number > 0 {
                self = .number(number)
            } else {
                throw .invalidVersion(text)
            }
        }

        var description: String {
            switch self {
            case .latest: "latest"
            case .number(let number): "\(number)"
            }
        }
    }

    /// Parses the schema in a request.
    ///
    /// Parsing is slow and needs no lock, so it runs outside the transaction that uses the result. Referenced versions
    /// never change, but they may be deleted in the meantime, so ``register(_:subject:normalizes:)`` checks them again.
    ///
    /// - Parameter includingDeleted: Whether the schema may reference soft-deleted versions.
    func candidate(
        _ request: SchemaRequest, includingDeleted: Bool = false, normalizes: Bool = false
    ) async throws -> CandidateSchema {
        var references = request.references ?? []
        var referenced: [String] = []
        if !references.isEmpty {
            let unresolved = references
            let (resolvedReferences, texts) = try await database.read { database in
                let store = RegistryStore(database: database)
                let resolved = try store.resolve(unresolved, includingDeleted: includingDeleted)
                return (resolved, try store.texts(of: resolved))
            }
            references = resolvedReferences
            referenced = texts
        }
        return try SchemaRules.parse(
            request, references: references, referenced: referenced, normalizes: normalizes)
    }

    // MARK: Reading

    func lookUp(_ request: SchemaRequest, subject: String, includingDeleted: Bool) async throws -> StoredVersion {
        let candidate = try await candidate(request, includingDeleted: true)
        return try await database.read { database in
            let store = RegistryStore(database: database)
            let versions = try store.versions(of: subject).filter { includingDeleted || !$0.isDeleted }
            guard !versions.isEmpty else { throw RegistryError.subjectNotFound(subject) }
            guard let found = SchemaRules.find(candidate, in: versions) else { throw RegistryError.schemaNotFound }
            return found
        }
    }

    /// Returns the schema with the given ID.
    ///
    /// - Parameter text: The ID as it appears in the request.
    func schema(id text: String) async throws -> StoredSchema {
        guard let id = Int64(text) else { throw RegistryError.notFound }
        let found = try await database.read { try RegistryStore(database: $0).schema(id: id) }
        guard let found else { throw RegistryError.schemaNotFound(id: text) }
        return found
    }

    func highestSchemaID() async throws -> Int64 {
        try await database.read { try Int64.fetchOne($0, sql: "SELECT MAX(id) FROM registry_schema") ?? 0 }
    }

    func versions(withSchema text: String, includingDeleted: Bool) async throws -> [StoredVersion] {
        guard let id = Int64(text) else { throw RegistryError.notFound }
        let versions = try await database.read { try RegistryStore(database: $0).versions(withSchema: id) }
        guard !versions.isEmpty else { throw RegistryError.schemaNotFound(id: text) }
        return versions.filter { includingDeleted || !$0.isDeleted }
    }

    /// Returns the versions of all subjects with the given prefix, sorted by subject and version.
    ///
    /// - Parameter isLatestOnly: Whether to return only the highest version of each subject.
    func versions(
        subjectPrefix: String, includingDeleted: Bool, isLatestOnly: Bool
    ) async throws -> [StoredVersion] {
        let all = try await database.read { try RegistryStore(database: $0).allVersions() }
            .filter { $0.subject.hasPrefix(subjectPrefix) && (includingDeleted || !$0.isDeleted) }
        guard isLatestOnly else { return all }
        return all.indices.filter { $0 + 1 == all.count || all[$0 + 1].subject != all[$0].subject }.map { all[$0] }
    }

    func subjects(includingDeleted: Bool) async throws -> [String] {
        try await database.read { try RegistryStore(database: $0).subjects(includingDeleted: includingDeleted) }
    }

    /// Returns the versions of a subject in ascending order. Throws if there are none.
    func versions(of subject: String, includingDeleted: Bool) async throws -> [StoredVersion] {
        let versions = try await database.read { try RegistryStore(database: $0).versions(of: subject) }
            .filter { includingDeleted || !$0.isDeleted }
        guard !versions.isEmpty else { throw RegistryError.subjectNotFound(subject) }
        return versions
    }

    func version(_ choice: VersionChoice, of subject: String, includingDeleted: Bool) async throws -> StoredVersion {
        let versions = try await versions(of: subject, includingDeleted: includingDeleted)
        return try SchemaRules.choose(choice, from: versions)
    }

    /// Returns the sorted IDs of the schemas that reference a version.
    func referrers(to choice: VersionChoice, of subject: String, includingDeleted: Bool) async throws -> [Int64] {
        let version = try await version(choice, of: subject, includingDeleted: true)
        let referrers = try await database.read { database in
            try RegistryStore(database: database)
                .referrers(to: SubjectVersion(subject: version.subject, version: version.version))
        }
        return Set(referrers.filter { includingDeleted || !$0.isDeleted }.map(\.schema.id)).sorted()
    }

    // MARK: Compatibility

    /// Checks the compatibility of a schema with one version, or with the versions that the subject's level requires.
    ///
    /// - Parameter choice: The version to compare with, or `nil` to use the same versions as a registration would.
    /// - Returns: The reasons why the schema is incompatible. The array is empty if it is compatible.
    func violations(
        to request: SchemaRequest, subject: String, version choice: VersionChoice?
    ) async throws -> [String] {
        let candidate = try await candidate(request)
        return try await database.read { database in
            let store = RegistryStore(database: database)
            var versions = try store.versions(of: subject).filter { !$0.isDeleted }
            if let choice {
                if versions.isEmpty {
                    if choice == .latest { return [] }
                    throw RegistryError.subjectNotFound(subject)
                }
                versions = [try SchemaRules.choose(choice, from: versions)]
            }
            return try store.level(for: subject).violations(to: candidate.schema, after: store.parse(versions))
        }
    }
}
