/// The mode of a subject or of the whole registry, which determines the permitted operations.
enum RegistryMode: String, Sendable, CaseIterable {
    case readWrite = "READWRITE"
    case readOnly = "READONLY"
    /// Read-only. As the global mode, it overrides the mode of every subject.
    case readOnlyOverride = "READONLY_OVERRIDE"
    /// Schemas are imported from another registry with their IDs and, optionally, their versions. The registry does not
    /// check their compatibility with earlier versions.
    case `import` = "IMPORT"

    static let standard = RegistryMode.readWrite

    var isReadOnly: Bool {
        switch self {
        case .readOnly, .readOnlyOverride: true
        case .readWrite, .import: false
        }
    }

    /// Throws ``RegistryError`` 42205 if a subject in this mode cannot be modified.
    func expectWritable(_ subject: String) throws(RegistryError) {
        guard !isReadOnly else { throw .notPermitted("Subject '\(subject)' is in read-only mode") }
    }

    /// Checks that this mode permits a registration request.
    ///
    /// - Parameter specifiesID: Whether the request specifies the schema ID.
    /// - Throws: ``RegistryError`` 42205 if this mode does not permit the request.
    func expectRegistration(of subject: String, specifiesID: Bool) throws(RegistryError) {
        try expectWritable(subject)
        switch self {
        case .import where !specifiesID:
            throw .notPermitted("Subject '\(subject)' is not in read-write mode. An import must specify the schema ID.")
        case .readWrite where specifiesID:
            throw .notPermitted("Subject '\(subject)' is not in import mode, so you cannot specify a schema ID.")
        default: break
        }
    }
}
