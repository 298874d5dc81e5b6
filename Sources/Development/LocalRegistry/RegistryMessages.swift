// The request and response bodies. Unknown JSON members in requests are ignored.

/// A request to register a schema, look it up, or check its compatibility.
struct SchemaRequest: Decodable, Sendable {
    var schema: String?
    /// The schema format. If it is absent, the format is Avro.
    var schemaType: String?
    var references: [SchemaReference]?
    /// The ID to assign, which only an import may specify. If it is absent or negative, the registry chooses the ID.
    var id: Int32?
    /// The version to assign. If it is absent, 0 or negative, the registry assigns the next version.
    var version: Int32?

    var requestedID: Int64? { id.flatMap { $0 >= 0 ? Int64($0) : nil } }
    var requestedVersion: Int32? { version.flatMap { $0 > 0 ? $0 : nil } }
}

struct SchemaIDResponse: Encodable, Sendable {
    var id: Int64
}

struct SchemaResponse: Encodable, Sendable {
    var schema: String
    /// The schema's references, omitted if there are none.
    var references: [SchemaReference]?
    /// The highest schema ID in the registry, if the client requested it.
    var maxId: Int64?

    init(_ stored: StoredSchema, maxId: Int64?) {
        schema = stored.text
        references = stored.references.isEmpty ? nil : stored.references
        self.maxId = maxId
    }
}

struct VersionResponse: Encodable, Sendable {
    var subject: String
    var version: Int32
    var id: Int64
    var schema: String
    /// The schema's references, omitted if there are none.
    var references: [SchemaReference]?

    init(_ stored: StoredVersion) {
        subject = stored.subject
        version = stored.version
        id = stored.schema.id
        schema = stored.schema.text
        references = stored.schema.references.isEmpty ? nil : stored.schema.references
    }
}

struct SubjectVersionResponse: Encodable, Sendable {
    var subject: String
    var version: Int32
}

struct CompatibilityResponse: Encodable, Sendable {
    enum CodingKeys: String, CodingKey {
        case isCompatible = "is_compatible"
        case messages
    }

    var isCompatible: Bool
    var messages: [String]
}

/// The request and response body of `PUT /config`.
struct ConfigUpdate: Codable, Sendable {
    var compatibility: String?
}

/// The response body of `GET /config` and `DELETE /config`.
struct ConfigResponse: Encodable, Sendable {
    var compatibilityLevel: String
}

/// The request and response body of the `/mode` endpoints.
struct ModeMessage: Codable, Sendable {
    var mode: String?
}

struct ErrorResponse: Encodable, Sendable {
    enum CodingKeys: String, CodingKey {
        case code = "error_code"
        case message
    }

    var code: Int
    var message: String
}
