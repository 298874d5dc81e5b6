import GRDB

// The operations that modify the registry: registration, deletion and settings.

extension RegistryOperations {
    /// Registers a schema under a subject and returns its ID.
    ///
    /// The operation is idempotent. Registering the same schema again returns the same ID and creates no new version.
    ///
    /// - Parameter normalizes: Whether to store the text with whitespace removed and keys sorted.
    func register(_ request: SchemaRequest, subject: String, normalizes: Bool) async throws -> Int64 {
        let candidate = try await candidate(request, normalizes: normalizes)
        return try await database.write { database in
            let store = RegistryStore(database: database)
            let versions = try store.versions(of: subject)
            let live = versions.filter { !$0.isDeleted }
            if let known = SchemaRules.find(candidate, in: live),
                request.requestedID.map({ $0 == known.schema.id }) ?? true,
                request.requestedVersion.map({ $0 == known.version }) ?? true
            {
                return known.schema.id
            }
            let mode = try store.mode(for: subject)
            try mode.expectRegistration(of: subject, specifiesID: request.requestedID != nil)
            _ = try store.resolve(candidate.references, includingDeleted: false)
            if mode != .import {
                let violations = try store.level(for: subject)
                    .violations(to: candidate.schema, after: store.parse(live))
                guard violations.isEmpty else { throw RegistryError.incompatible(subject, violations) }
            }
            let id = try store.assignID(of: candidate, requested: request.requestedID)
            let version = try store.assignVersion(
                of: subject, requested: request.requestedVersion, schemaID: id, mode: mode, after: versions)
            try store.insertVersion(version, of: subject, schemaID: id)
            try store.removeOutdated(versions.filter { $0.isDeleted && $0.schema.id == id && $0.version != version })
            return id
        }
    }

    // MARK: Deleting

    /// Deletes the versions of a subject.
    ///
    /// - Parameter isPermanent: Whether to permanently remove versions that are already soft-deleted. A soft delete
    ///   only hides the versions, so data that was written with them can still be read.
    /// - Returns: The numbers of the deleted versions.
    func delete(subject: String, isPermanent: Bool) async throws -> [Int32] {
        try await database.write { database in
            let store = RegistryStore(database: database)
            try store.mode(for: subject).expectWritable(subject)
            let versions = try store.versions(of: subject)
            guard !versions.isEmpty else { throw RegistryError.subjectNotFound(subject) }
            let live = versions.filter { !$0.isDeleted }
            if isPermanent {
                guard live.isEmpty else { throw RegistryError.subjectNotSoftDeleted(subject) }
                try store.expectUnreferenced(versions, isPermanent: true)
                for version in versions { try store.remove(version) }
            } else {
                guard !live.isEmpty else { throw RegistryError.subjectSoftDeleted(subject) }
                try store.expectUnreferenced(live, isPermanent: false)
                for version in live { try store.softDelete(version) }
                try store.removeSettings(of: subject)
            }
            return (isPermanent ? versions : live).map(\.version)
        }
    }

    /// Deletes one version of a subject and returns its number.
    func delete(_ choice: VersionChoice, of subject: String, isPermanent: Bool) async throws -> Int32 {
        try await database.write { database in
            let store = RegistryStore(database: database)
            try store.mode(for: subject).expectWritable(subject)
            let versions = try store.versions(of: subject)
            guard !versions.isEmpty else { throw RegistryError.subjectNotFound(subject) }
            let live = versions.filter { !$0.isDeleted }
            let candidates = choice == .latest && !live.isEmpty ? live : versions
            let version = try SchemaRules.choose(choice, from: candidates)
            if isPermanent {
                guard version.isDeleted else {
                    throw RegistryError.versionNotSoftDeleted(subject, version.version)
                }
                try store.expectUnreferenced([version], isPermanent: true)
                try store.remove(version)
            } else {
                guard !version.isDeleted else { throw RegistryError.versionSoftDeleted(subject, version.version) }
                try store.expectUnreferenced([version], isPermanent: false)
                try store.softDelete(version)
                if live.count == 1 { try store.removeSettings(of: subject) }
            }
            return version.version
        }
    }

    // MARK: Settings

    func value(of setting: RegistryStore.Setting, for subject: String) async throws -> String? {
        try await database.read { try RegistryStore(database: $0).value(of: setting, for: subject) }
    }

    func set(_ level: CompatibilityLevel, for subject: String) async throws {
        try await database.write {
            try RegistryStore(database: $0).set(.compatibility, for: subject, to: level.rawValue)
        }
    }

    /// Sets the mode of a subject, or the global mode.
    ///
    /// An import must start with no existing schemas. Unless it is forced, switching to import mode permanently removes
    /// soft-deleted versions, which frees their IDs and version numbers.
    ///
    /// - Parameter isForced: Whether to allow import mode even if schemas exist.
    /// - Throws: ``RegistryError`` 42205 if import mode is requested without force while schemas exist.
    func set(_ mode: RegistryMode, for subject: String, isForced: Bool) async throws {
        try await database.write { database in
            let store = RegistryStore(database: database)
            if mode == .import, try store.mode(for: subject) != .import, !isForced {
                let versions =
                    try subject == RegistryStore.global ? store.allVersions() : store.versions(of: subject)
                guard versions.allSatisfy(\.isDeleted) else {
                    throw RegistryError.notPermitted("Cannot import since found existing subjects")
                }
                try store.expectUnreferenced(versions, isPermanent: true)
                for version in versions { try store.remove(version) }
            }
            try store.set(.mode, for: subject, to: mode.rawValue)
        }
    }

    /// Removes a setting and returns its previous value.
    func removeValue(of setting: RegistryStore.Setting, for subject: String) async throws -> String? {
        try await database.write { database in
            let store = RegistryStore(database: database)
            let value = try store.value(of: setting, for: subject)
            try store.removeValue(of: setting, for: subject)
            return value
        }
    }
}

extension RegistryStore {
    /// Returns the ID for a schema that is being registered: the requested ID, the ID of an identical schema, or a new
    /// ID.
    ///
    /// - Throws: ``RegistryError`` 42205 if the requested ID belongs to a different schema.
    fileprivate func assignID(of candidate: CandidateSchema, requested: Int64?) throws -> Int64 {
        guard let requested else { return try schemaID(of: candidate) ?? insertSchema(candidate, id: nil) }
        if let existing = try schema(id: requested) {
            let isSame =
                existing.identity == candidate.identity.text
                && Set(existing.references) == Set(candidate.references)
            guard isSame else {
                throw RegistryError.notPermitted("Overwrite new schema with id \(requested) is not permitted.")
            }
            return requested
        }
        return try insertSchema(candidate, id: requested)
    }

    /// Returns the version number for a schema that is being registered. This is the next number, except that an import
    /// may request any unused number.
    ///
    /// - Parameter versions: All versions of the subject, including soft-deleted ones.
    fileprivate func assignVersion(
        of subject: String, requested: Int32?, schemaID: Int64, mode: RegistryMode, after versions: [StoredVersion]
    ) throws -> Int32 {
        let last = versions.last?.version ?? 0
        let next = last == .max ? nil : last + 1
        guard let requested, requested != next else {
            guard let next else {
                throw RegistryError.invalidSchema("Subject '\(subject)' has no version numbers left.")
            }
            return next
        }
        guard mode == .import else {
            throw RegistryError.invalidSchema("Version is not one more than previous version")
        }
        // Confluent's registry overwrites the existing version and loses its schema. This registry rejects the request.
        if let existing = versions.first(where: { $0.version == requested }), existing.schema.id != schemaID {
            throw RegistryError.notPermitted(
                "Version \(requested) of subject '\(subject)' has a different schema with ID \(existing.schema.id).")
        }
        return requested
    }

    /// Removes the unreferenced soft-deleted versions of a schema that was just registered again under the same
    /// subject.
    fileprivate func removeOutdated(_ versions: [StoredVersion]) throws {
        for version in versions {
            let location = SubjectVersion(subject: version.subject, version: version.version)
            if try referrers(to: location).isEmpty { try remove(version) }
        }
    }

    /// Removes the settings of a subject, so that a subject with no remaining versions reverts to the global settings.
    fileprivate func removeSettings(of subject: String) throws {
        try removeValue(of: .compatibility, for: subject)
        try removeValue(of: .mode, for: subject)
    }
}
