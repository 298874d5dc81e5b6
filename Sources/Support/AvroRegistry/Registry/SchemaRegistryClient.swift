package import OrchestraCore
package import OrchestraHTTPClient
import Synchronization

/// A client for the REST API of the Confluent Schema Registry.
///
/// The schema for an ID never changes, so the client fetches it once and caches it indefinitely. An unknown ID is
/// cached only briefly. The client retries network failures and the statuses 408, 429 and 5xx with exponential backoff
/// and jitter.
package final class SchemaRegistryClient: Sendable {
    package struct Configuration: Sendable {
        /// The base URL of the registry, in the form `http://host:port` with an optional path.
        package var url: String
        package var username: String?
        package var password: String?
        package var connectTimeout: Duration
        /// The timeout for one attempt.
        package var requestTimeout: Duration
        package var maximumAttempts: Int
        /// The maximum delay before the first retry. The delay doubles with each retry.
        package var initialBackoff: Duration
        /// The time for which the client caches an unknown ID before it queries the registry again.
        package var unknownIDLifetime: Duration

        /// Creates a configuration.
        ///
        /// - Parameters:
        ///   - connectTimeout: The default is 2 seconds.
        ///   - requestTimeout: The default is 5 seconds.
        ///   - maximumAttempts: The default is 5.
        ///   - initialBackoff: The default is 100 milliseconds.
        ///   - unknownIDLifetime: The default is 2 seconds.
        package init(
            url: String, username: String? = nil, password: String? = nil, connectTimeout: Duration = .seconds(2),
            requestTimeout: Duration = .seconds(5), maximumAttempts: Int = 5,
            initialBackoff: Duration = .milliseconds(100), unknownIDLifetime: Duration = .seconds(2)
        ) {
            self.url = url
            self.username = username
            self.password = password
            self.connectTimeout = connectTimeout
            self.requestTimeout = requestTimeout
            self.maximumAttempts = maximumAttempts
            self.initialBackoff = initialBackoff
            self.unknownIDLifetime = unknownIDLifetime
        }
    }

    private struct Registration: Hashable {
        var subject: String
        var schema: AvroSchema
    }

    private struct Cache {
        var ids: [Registration: Int32] = [:]
        var schemas: [Int32: AvroSchema] = [:]
        /// The expiry time of each cached unknown ID.
        var unknownIDs: [Int32: ContinuousClock.Instant] = [:]
    }

    /// The maximum number of unknown IDs to cache. Invalid data can contain any number of distinct IDs.
    private static let maximumUnknownIDs = 1024

    private let configuration: Configuration
    let transport: RegistryTransport
    private let cache = Mutex(Cache())
    private let registrations = SingleFlight<Registration, Int32>()
    private let lookups = SingleFlight<Int32, AvroSchema>()

    package init(_ configuration: Configuration, http: HTTPClient) {
        self.configuration = configuration
        transport = RegistryTransport(configuration, http: http)
    }

    package convenience init(url: String, username: String? = nil, password: String? = nil, http: HTTPClient) {
        self.init(Configuration(url: url, username: username, password: password), http: http)
    }

    /// Registers a schema under a subject, unless it is already registered.
    ///
    /// - Returns: The ID of the schema.
    /// - Throws: ``OrchestraError`` with the code `conflict` and the registry's message if the schema is incompatible
    ///   with an earlier version of the subject, `invalidArgument` if the registry rejects the schema, or `unavailable`
    ///   if the registry is unreachable.
    package func register(subject: String, schema: AvroSchema) async throws(OrchestraError) -> Int32 {
        let key = Registration(subject: subject, schema: schema)
        return try await registrations.run(key) { () async throws(OrchestraError) -> Int32 in
            if let known = cache.withLock({ $0.ids[key] }) { return known }
            let path = "/subjects/\(subject.percentEncoded())/versions"
            let operation = "register \(schema.name ?? "a schema") as \(subject)"
            let response = try await transport.call(
                "POST", path, body: RegistryTransport.body(schema), operation: operation)
            let id = try RegistryTransport.id(response, operation: operation)
            cache.withLock { cache in
                cache.ids[key] = id
                if cache.schemas[id] == nil { cache.schemas[id] = schema }
            }
            return id
        }
    }

    /// Returns the schema with the given ID, from the cache if possible.
    ///
    /// - Throws: ``OrchestraError`` with the code `notFound` if the ID is unknown, `invalidArgument` if Orchestra
    ///   cannot parse the schema, or `unavailable` if the registry is unreachable.
    package func schema(id: Int32) async throws(OrchestraError) -> AvroSchema {
        if let known = cachedSchema(id: id) { return known }
        return try await lookups.run(id) { () async throws(OrchestraError) -> AvroSchema in
            if let known = cachedSchema(id: id) { return known }
            let operation = "read the schema with ID \(id)"
            if let retryAt = cache.withLock({ $0.unknownIDs[id] }), ContinuousClock.now < retryAt {
                throw SchemaRegistryClient.unknown(id)
            }
            do throws(OrchestraError) {
                let response = try await transport.call("GET", "/schemas/ids/\(id)", operation: operation)
                let schema = try await schema(of: response, operation: operation)
                cache.withLock { $0.schemas[id] = schema }
                return schema
            } catch {
                guard error.code == .notFound else { throw error }
                rememberUnknown(id)
                throw SchemaRegistryClient.unknown(id)
            }
        }
    }

    /// Returns the schema with the given ID if it is cached.
    package func cachedSchema(id: Int32) -> AvroSchema? { cache.withLock { $0.schemas[id] } }

    /// The schemas that this client has registered, ordered by ID and subject.
    package var registered: [RegisteredSchema] {
        cache.withLock { $0.ids }.map { RegisteredSchema(id: $1, subject: $0.subject, text: $0.schema.text) }
            .sorted { ($0.id, $0.subject) < ($1.id, $1.subject) }
    }

    private func rememberUnknown(_ id: Int32) {
        let now = ContinuousClock.now
        cache.withLock { cache in
            if cache.unknownIDs.count >= SchemaRegistryClient.maximumUnknownIDs {
                cache.unknownIDs = cache.unknownIDs.filter { $0.value > now }
            }
            if cache.unknownIDs.count >= SchemaRegistryClient.maximumUnknownIDs { cache.unknownIDs = [:] }
            cache.unknownIDs[id] = now.advanced(by: configuration.unknownIDLifetime)
        }
    }

    private static func unknown(_ id: Int32) -> OrchestraError {
        OrchestraError(.notFound, "The schema registry has no schema with ID \(id).")
    }
}
