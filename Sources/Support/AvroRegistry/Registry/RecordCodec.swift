package import OrchestraAvro
package import OrchestraCore
import Synchronization

/// Encodes and decodes records in Confluent's wire format.
///
/// The format is a zero byte, the 4-byte ID of the writer's schema, and the Avro data. Generated code reads data that
/// was written with the record's own schema. Data written with any other schema is decoded by avro-c and converted by
/// ``SchemaResolver``.
package final class RecordCodec: Sendable {
    /// The strategy for decoding data with one writer's schema into one record type.
    private enum Route: Sendable {
        case direct
        case resolving(GenericDecoder, SchemaResolver)
        /// The schemas are permanently incompatible.
        case incompatible(AvroError)
    }

    private struct RouteKey: Hashable {
        var type: ObjectIdentifier
        var schemaID: Int32
    }

    /// The encoding state of a registered record type.
    private final class Registration: Sendable {
        let schemaID: Int32
        /// The number of bytes to reserve when encoding a record. Records of one type have similar sizes. A close
        /// estimate avoids reallocation and wastes little memory if the caller retains the buffer.
        let capacity = Atomic(64)

        init(schemaID: Int32) { self.schemaID = schemaID }
    }

    private struct State {
        var registrations: [ObjectIdentifier: Registration] = [:]
        var schemas: [ObjectIdentifier: AvroSchema] = [:]
        var routes: [RouteKey: Route] = [:]
    }

    /// The size of the zero byte and the schema ID.
    private static let headerSize = 5
    /// The maximum number of bytes to reserve, so that one large record does not inflate the next record's buffer.
    private static let maximumReserve = 1024

    package let registry: SchemaRegistryClient
    private let names: ClusterNames
    private let state = Mutex(State())

    /// Creates a codec.
    ///
    /// - Parameters:
    ///   - registry: The schema registry client.
    ///   - names: The naming scheme of the cluster whose subjects the codec registers. The default is that of the
    ///     cluster `orchestra`.
    package init(registry: SchemaRegistryClient, names: ClusterNames = ClusterNames()) {
        self.registry = registry
        self.names = names
    }

    /// Registers the schema of a record type. Call this at startup, before encoding the type.
    ///
    /// - Parameter subject: `<topic>-value`, or `<topic>-<record name>` for a topic with several record types.
    /// - Throws: ``OrchestraError`` with the code `conflict` and the registry's message if the schema change is
    ///   incompatible. See ``SchemaRegistryClient/register(subject:schema:)`` for other errors.
    package func register<Record: AvroRecord>(_: Record.Type, subject: String) async throws(OrchestraError) {
        let schema: AvroSchema
        do throws(AvroError) {
            schema = try readerSchema(Record.self)
        } catch {
            throw OrchestraError(.internalError, "\(Record.avroName): \(error.message)", cause: error)
        }
        let id = try await registry.register(subject: names.registryName(ofSubject: subject), schema: schema)
        state.withLock { state in
            state.registrations[ObjectIdentifier(Record.self)] = Registration(schemaID: id)
            state.routes[RouteKey(type: ObjectIdentifier(Record.self), schemaID: id)] = .direct
        }
    }

    /// Encodes a record, prefixed with its schema ID.
    ///
    /// - Throws: ``AvroError`` with the code `notRegistered`, or `malformed` if a fixed value has the wrong size.
    package func encode<Record: AvroRecord>(_ record: Record) throws(AvroError) -> Bytes {
        guard let registration = state.withLock({ $0.registrations[ObjectIdentifier(Record.self)] }) else {
            throw AvroError(.notRegistered, "The record type \(Record.avroName) must be registered before encoding.")
        }
        let capacity = registration.capacity.load(ordering: .relaxed)
        var writer = AvroWriter(capacity: capacity)
        writer.writeFrame(schemaID: registration.schemaID)
        record.write(to: &writer)
        let bytes = try writer.finish()
        // All cores read the estimate, so update it rarely to avoid cache contention.
        let needed = min(bytes.count, RecordCodec.maximumReserve)
        if needed > capacity || needed < capacity / 2 { registration.capacity.store(needed, ordering: .relaxed) }
        return bytes
    }

    /// Decodes a record, fetching the writer's schema from the registry if it is not cached.
    ///
    /// - Parameter bytes: Exactly one record in Confluent's wire format.
    /// - Throws: ``AvroError`` with the code `registryUnavailable`, `unknownSchemaID`, `wrongRecord` or
    ///   `incompatibleSchema`, or with a code that describes the invalid data. Only `registryUnavailable` is retriable.
    package func decode<Record: AvroRecord>(
        _ type: Record.Type, from bytes: Bytes
    ) async throws(AvroError) -> Record {
        let id = try RecordCodec.schemaID(in: bytes)
        let route = try await route(type, id)
        return try run(route, as: type, bytes: bytes, id: id)
    }

    /// Decodes a record synchronously if the writer's schema is already cached.
    ///
    /// - Returns: The record, or `nil` if the schema must be fetched first. In that case, call ``decode(_:from:)``.
    package func decodeIfKnown<Record: AvroRecord>(
        _ type: Record.Type, from bytes: Bytes
    ) throws(AvroError) -> Record? {
        let id = try RecordCodec.schemaID(in: bytes)
        guard let route = try knownRoute(type, id) else { return nil }
        return try run(route, as: type, bytes: bytes, id: id)
    }

    /// Returns the ID of the writer's schema from the header of a record.
    ///
    /// - Throws: ``AvroError`` with the code `notFramed` if the header is missing.
    package static func schemaID(in bytes: Bytes) throws(AvroError) -> Int32 {
        guard bytes.count >= headerSize, bytes.first == 0 else {
            throw AvroError(
                .notFramed,
                bytes.isEmpty
                    ? "The value is empty. Expected a zero byte, a schema ID and Avro data."
                    : bytes.first != 0
                        ? "The value begins with byte \(bytes[bytes.startIndex]). Expected a zero byte and a schema ID."
                        : "The value has only \(bytes.count) bytes, which is too short to contain a schema ID.")
        }
        return Int32(truncatingIfNeeded: bytes.prefix(headerSize).reduce(0) { $0 << 8 | Int64($1) })
    }

    // MARK: Routes

    private func run<Record: AvroRecord>(
        _ route: Route, as _: Record.Type, bytes: Bytes, id: Int32
    ) throws(AvroError) -> Record {
        do throws(AvroError) {
            switch route {
            case .direct:
                var reader = AvroReader(bytes.dropFirst(RecordCodec.headerSize))
                let record = try Record(from: &reader)
                try reader.finish()
                return record
            case .resolving(let decoder, let resolver):
                return try Record(
                    resolving: try resolver.resolve(try decoder.decode(bytes.dropFirst(RecordCodec.headerSize))))
            case .incompatible(let error): throw error
            }
        } catch {
            throw error.at("\(Record.avroName), written with schema ID \(id)")
        }
    }

    private func knownRoute<Record: AvroRecord>(_ type: Record.Type, _ id: Int32) throws(AvroError) -> Route? {
        let key = RouteKey(type: ObjectIdentifier(type), schemaID: id)
        if let route = state.withLock({ $0.routes[key] }) { return route }
        guard let writer = registry.cachedSchema(id: id) else { return nil }
        return try makeRoute(key, type: type, writer: writer)
    }

    private func route<Record: AvroRecord>(_ type: Record.Type, _ id: Int32) async throws(AvroError) -> Route {
        if let route = try knownRoute(type, id) { return route }
        let writer = try await writerSchema(id)
        return try makeRoute(RouteKey(type: ObjectIdentifier(type), schemaID: id), type: type, writer: writer)
    }

    private func writerSchema(_ id: Int32) async throws(AvroError) -> AvroSchema {
        do throws(OrchestraError) {
            return try await registry.schema(id: id)
        } catch {
            switch error.code {
            case .notFound: throw AvroError(.unknownSchemaID, error.message)
            case .invalidArgument: throw AvroError(.invalidSchema, error.message)
            default: throw AvroError(.registryUnavailable, error.message)
            }
        }
    }

    private func makeRoute<Record: AvroRecord>(
        _ key: RouteKey, type: Record.Type, writer: AvroSchema
    ) throws(AvroError) -> Route {
        let reader = try readerSchema(type)
        let route: Route
        if let expected = reader.rootDefinition, let found = writer.rootDefinition, !expected.accepts(nameOf: found) {
            route = .incompatible(AvroError(.wrongRecord, "The data has the type \(found.name)."))
        } else if writer.rootDefinition == nil {
            route = .incompatible(
                AvroError(.wrongRecord, "Expected a record, but found \(writer.describe(writer.root))."))
        } else if reader.canonicalForm == writer.canonicalForm {
            route = .direct
        } else {
            do throws(AvroError) {
                route = .resolving(try GenericDecoder(writer), SchemaResolver(reader: reader, writer: writer))
            } catch {
                route = .incompatible(error)
            }
        }
        state.withLock { $0.routes[key] = route }
        return route
    }

    private func readerSchema<Record: AvroRecord>(_ type: Record.Type) throws(AvroError) -> AvroSchema {
        let key = ObjectIdentifier(type)
        if let schema = state.withLock({ $0.schemas[key] }) { return schema }
        let schema = try AvroSchema(parsing: Record.avroSchema)
        state.withLock { $0.schemas[key] = schema }
        return schema
    }
}

extension AvroWriter {
    fileprivate mutating func writeFrame(schemaID: Int32) {
        writeRaw(0)
        for shift in [24, 16, 8, 0] as [Int32] { writeRaw(UInt8(truncatingIfNeeded: schemaID >> shift)) }
    }
}

extension RecordCodec: RecordCoding {}
