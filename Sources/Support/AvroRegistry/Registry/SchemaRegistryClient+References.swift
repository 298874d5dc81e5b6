import OrchestraCore

extension SchemaRegistryClient {
    /// A subject version that defines types used by another schema.
    struct Reference: Sendable, Hashable {
        var subject: String
        var version: Int32
    }

    /// The maximum number of schemas that one schema may reference, directly or indirectly.
    private static let maximumReferences = 256

    /// Parses the schema in a registry response, after fetching the schemas that it references.
    ///
    /// - Parameter operation: A description of the operation for error messages.
    func schema(of response: JSONValue, operation: String) async throws(OrchestraError) -> AvroSchema {
        var seen: Set<Reference> = []
        var texts: [String] = []
        try await collect(
            RegistryTransport.references(response, operation: operation), seen: &seen, texts: &texts,
            operation: operation)
        return try RegistryTransport.schema(response, referenced: texts, operation: operation)
    }

    /// Fetches the referenced schemas recursively and appends them to `texts` in dependency order.
    private func collect(
        _ references: [Reference], seen: inout Set<Reference>, texts: inout [String], operation: String
    ) async throws(OrchestraError) {
        for reference in references {
            guard seen.insert(reference).inserted else { continue }
            guard seen.count <= SchemaRegistryClient.maximumReferences else {
                throw OrchestraError(
                    .invalidArgument,
                    "Could not \(operation). The schema refers to more than "
                        + "\(SchemaRegistryClient.maximumReferences) other schemas.")
            }
            // Include soft-deleted versions, because existing data may have been written with them.
            let subject = reference.subject.percentEncoded()
            let path = "/subjects/\(subject)/versions/\(reference.version)?deleted=true"
            let step = "\(operation) (fetching its reference to \(reference.subject) version \(reference.version))"
            let response = try await transport.call("GET", path, operation: step)
            try await collect(
                RegistryTransport.references(response, operation: step), seen: &seen, texts: &texts,
                operation: operation)
            texts.append(try RegistryTransport.schemaText(response, operation: step))
        }
    }
}
