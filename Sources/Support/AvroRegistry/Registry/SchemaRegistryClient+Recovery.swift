package import OrchestraCore

/// A schema with the ID that a registry assigned to it.
package struct RegisteredSchema: Sendable, Hashable, Codable {
    package var id: Int32
    /// One of the subjects under which the schema is registered.
    package var subject: String
    package var text: String

    package init(id: Int32, subject: String, text: String) {
        self.id = id
        self.subject = subject
        self.text = text
    }
}

extension SchemaRegistryClient {
    /// Returns whether the registry still has this schema under this ID. Bypasses the cache.
    ///
    /// - Throws: ``OrchestraError``: `unavailable` if the registry cannot be reached, `badConfiguration` if it rejects
    ///   the credentials.
    package func contains(_ expected: RegisteredSchema) async throws(OrchestraError) -> Bool {
        let operation = "read the schema with ID \(expected.id)"
        do throws(OrchestraError) {
            let response = try await transport.call("GET", "/schemas/ids/\(expected.id)", operation: operation)
            if try RegistryTransport.schemaText(response, operation: operation) == expected.text { return true }
            let found = try await schema(of: response, operation: operation)
            return found.canonicalForm == (try? AvroSchema(parsing: expected.text))?.canonicalForm
        } catch {
            guard error.code == .notFound || error.code == .invalidArgument else { throw error }
            return false
        }
    }

    /// Registers a schema under its former ID. The subject is in `IMPORT` mode for the duration of the call.
    ///
    /// - Throws: ``OrchestraError`` with the registry's message if another schema has the ID or imports are not
    ///   allowed.
    package func restore(_ schema: RegisteredSchema) async throws(OrchestraError) {
        let subject = schema.subject.percentEncoded()
        let operation = "restore the schema with ID \(schema.id) as \(schema.subject)"
        _ = try await transport.call(
            "PUT", "/mode/\(subject)?force=true", body: ["mode": "IMPORT"], operation: operation)
        let body: JSONValue = ["schema": .string(schema.text), "schemaType": "AVRO", "id": .number("\(schema.id)")]
        var failure: OrchestraError?
        do throws(OrchestraError) {
            _ = try await transport.call("POST", "/subjects/\(subject)/versions", body: body, operation: operation)
        } catch {
            failure = error
        }
        _ = try await transport.call("DELETE", "/mode/\(subject)", operation: operation)
        if let failure { throw failure }
    }
}
