import Hummingbird

/// An error response of the form `{"error_code": …, "message": …}`, with the error codes of Confluent's registry.
struct RegistryError: Error, Sendable, Hashable {
    var status: HTTPResponse.Status
    var code: Int
    var message: String

    private init(_ status: HTTPResponse.Status, code: Int, message: String) {
        self.status = status
        self.code = code
        self.message = message
    }

    /// Creates a generic HTTP error whose error code is the HTTP status.
    init(_ status: HTTPResponse.Status, _ detail: String? = nil) {
        self.init(status, code: status.code, message: detail ?? "HTTP \(status.code) \(status.reasonPhrase)")
    }

    /// No resource exists at the requested path.
    static let notFound = RegistryError(.notFound)

    static let bodyTooLarge = RegistryError(
        .contentTooLarge, "The request body is larger than \(LocalRegistry.maximumBodyBytes) bytes.")

    static func subjectNotFound(_ subject: String) -> RegistryError {
        RegistryError(.notFound, code: 40401, message: "Subject '\(subject)' not found.")
    }

    static func versionNotFound(_ version: String) -> RegistryError {
        RegistryError(.notFound, code: 40402, message: "Version \(version) not found.")
    }

    static let schemaNotFound = RegistryError(.notFound, code: 40403, message: "Schema not found")

    static func schemaNotFound(id: String) -> RegistryError {
        RegistryError(.notFound, code: 40403, message: "Schema \(id) not found")
    }

    static func subjectSoftDeleted(_ subject: String) -> RegistryError {
        RegistryError(
            .notFound, code: 40404,
            message: "Subject '\(subject)' was soft deleted. Set permanent=true to delete permanently")
    }

    static func subjectNotSoftDeleted(_ subject: String) -> RegistryError {
        RegistryError(
            .notFound, code: 40405,
            message: "Subject '\(subject)' was not deleted first before being permanently deleted")
    }

    static func versionSoftDeleted(_ subject: String, _ version: Int32) -> RegistryError {
        RegistryError(
            .notFound, code: 40406,
            message:
                "Subject '\(subject)' Version \(version) was soft deleted. Set permanent=true to delete permanently")
    }

    static func versionNotSoftDeleted(_ subject: String, _ version: Int32) -> RegistryError {
        RegistryError(
            .notFound, code: 40407,
            message: "Subject '\(subject)' Version \(version) was not deleted first before being permanently deleted")
    }

    static func compatibilityNotSet(_ subject: String) -> RegistryError {
        RegistryError(
            .notFound, code: 40408, message: "Subject '\(subject)' does not have subject-level compatibility configured"
        )
    }

    static func modeNotSet(_ subject: String) -> RegistryError {
        RegistryError(
            .notFound, code: 40409, message: "Subject '\(subject)' does not have subject-level mode configured")
    }

    static func incompatible(_ subject: String, _ violations: [String]) -> RegistryError {
        RegistryError(
            .conflict, code: 409,
            message: "Schema being registered is incompatible with an earlier schema for subject \"\(subject)\", "
                + "details: [\(violations.joined(separator: ", "))]")
    }

    static func invalidSchema(_ reason: String) -> RegistryError {
        RegistryError(.unprocessableContent, code: 42201, message: "Invalid schema: \(reason)")
    }

    static func invalidVersion(_ version: String) -> RegistryError {
        RegistryError(
            .unprocessableContent, code: 42202,
            message:
                "The specified version '\(version)' is not a valid version id. Allowed values are between [1, 2^31-1] "
                + "and the string \"latest\"")
    }

    static func invalidLevel(_ level: String) -> RegistryError {
        let allowed = CompatibilityLevel.allCases.map(\.rawValue).joined(separator: ", ")
        return RegistryError(
            .unprocessableContent, code: 42203,
            message: "Invalid compatibility level '\(level)'. Valid values are \(allowed)")
    }

    static func invalidMode(_ mode: String) -> RegistryError {
        let allowed = RegistryMode.allCases.map(\.rawValue).joined(separator: ", ")
        return RegistryError(
            .unprocessableContent, code: 42204, message: "Invalid mode '\(mode)'. Valid values are \(allowed)")
    }

    /// Returns the error for an operation that is not permitted, for example in the subject's current mode.
    static func notPermitted(_ reason: String) -> RegistryError {
        RegistryError(.unprocessableContent, code: 42205, message: reason)
    }

    static func referenced(_ location: SubjectVersion, by referrers: [StoredVersion]) -> RegistryError {
        let names = referrers.prefix(5).map { "'\($0.subject)' version \($0.version)" }.joined(separator: ", ")
        return RegistryError(
            .unprocessableContent, code: 42206,
            message: "One or more references exist to the schema '\(location.subject)' version \(location.version): "
                + "\(names)\(referrers.count > 5 ? " and \(referrers.count - 5) more" : "")")
    }

    static func referenceNotFound(_ reference: SchemaReference) -> RegistryError {
        .invalidSchema(
            "No schema reference found for subject \"\(reference.subject)\" and version \(reference.version) "
                + "(\(reference.name))")
    }

    static func invalidSubject(_ subject: String) -> RegistryError {
        RegistryError(
            .unprocessableContent, code: 42208,
            message: "The specified subject '\(subject)' is not a valid subject name.")
    }

    static let noSchemaIDLeft = RegistryError(
        .internalServerError, code: 50001,
        message: "No schema IDs are left, because the highest 32-bit ID has been assigned.")

    static let backend = RegistryError(.internalServerError, code: 50001, message: "Error in the backend data store")
}
