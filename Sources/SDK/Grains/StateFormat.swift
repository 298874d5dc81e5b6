public import OrchestraAvro
package import OrchestraCore
package import OrchestraRecords

/// The format in which a grain's state is stored in the changelog.
public struct StateFormat<G: Grain>: Sendable {
    package var codec: StateCodec
    /// Registers the state's schema, if it has one. Runs once at start.
    package var register: @Sendable (any RecordCoding, _ subjectPrefix: String) async throws -> Void
    /// Encodes a grain. `previous` returns the earlier state, from which unknown properties are preserved.
    package var encode: @Sendable (G, _ previous: () throws -> EncodedState?, any RecordCoding) throws -> EncodedState
    /// Decodes a grain, or returns `nil` if the writer's schema is not cached. In that case, use `decodeSuspending`.
    package var decode: @Sendable (EncodedState, any RecordCoding) throws -> G?
    package var decodeSuspending: @Sendable (EncodedState, any RecordCoding) async throws -> G

    /// Returns a format that stores the state as an Avro record with the writer's schema id.
    ///
    /// The schema can evolve according to the registry's compatibility rules.
    ///
    /// - Parameters:
    ///   - record: The generated record type that holds the state.
    ///   - load: A closure that converts a record to a grain.
    ///   - save: A closure that converts a grain to a record.
    public static func avro<Record: AvroRecord>(
        _ record: Record.Type, load: @escaping @Sendable (Record) -> G, save: @escaping @Sendable (G) -> Record
    ) -> StateFormat {
        .avro(record, load: load, save: save, listing: { _ in nil })
    }

    /// Returns an Avro format with search metadata. `listing` returns `nil` for a grain that searches must not find.
    package static func avro<Record: AvroRecord>(
        _ record: Record.Type, load: @escaping @Sendable (Record) -> G, save: @escaping @Sendable (G) -> Record,
        listing: @escaping @Sendable (G) -> GrainListing?
    ) -> StateFormat {
        StateFormat(
            codec: .avro,
            register: { codec, prefix in
                try await codec.register(Record.self, subject: "\(prefix)-\(Record.avroName)")
            },
            encode: { grain, _, codec in
                var state = EncodedState(framed: try codec.encode(save(grain)))
                state.listing = listing(grain)
                return state
            },
            decode: { state, codec in try codec.decodeIfKnown(Record.self, from: state.framed).map(load) },
            decodeSuspending: { state, codec in load(try await codec.decode(Record.self, from: state.framed)) })
    }
}

extension StateFormat {
    /// The format of in-memory grains, which store nothing in the changelog.
    static var none: StateFormat {
        @Sendable func nothing<Value>() throws(OrchestraError) -> Value {
            throw OrchestraError(.internalError, "\(G.type) is an in-memory grain and has no stored state.")
        }
        return StateFormat(
            codec: .json, register: { _, _ in }, encode: { _, _, _ in try nothing() },
            decode: { _, _ in try nothing() }, decodeSuspending: { _, _ in try nothing() })
    }
}

extension StateFormat where G: AvroRecord {
    /// The format of a grain that is itself a generated Avro record.
    public static var avro: StateFormat { .avro(G.self, load: { $0 }, save: { $0 }) }
}

extension StateFormat where G: Codable {
    /// A format that stores the state as JSON with sorted keys and lets the grain's type evolve.
    ///
    /// - **Adding a property:** Existing grains get the value from ``Grain/init()``, including in nested structs. An
    ///   optional property is `nil`. Properties that you add to array or dictionary elements must be optional, because
    ///   `init()` provides no default for them.
    /// - **Unknown properties:** A property that a newer version wrote is preserved when an older version updates the
    ///   grain, for example during a rolling deployment. A removed property is preserved until the grain is deleted.
    /// - **Renaming a property:** The property counts as new unless `CodingKeys` maps it to the old name.
    /// - **Changing a property's type:** Existing grains can no longer be decoded. Their state is preserved, and calls
    ///   fail with an error that names the property. Use a new property name, or implement `init(from:)`.
    public static var json: StateFormat {
        let coder = JSONStateCoder { G() }
        let isErasable = G.self is any ErasableGrain.Type
        return StateFormat(
            codec: .json, register: { _, _ in },
            encode: { grain, previous, _ in
                let bytes = try coder.encode(grain) { try previous()?.bytes }
                var state = EncodedState(codec: .json, schemaID: nil, bytes: bytes)
                if isErasable { state.listing = (grain as? any ErasableGrain)?.listing }
                return state
            },
            decode: { state, _ in try coder.decode(state.bytes) },
            decodeSuspending: { state, _ in try coder.decode(state.bytes) })
    }
}

extension Grain where Self: Codable {
    /// The JSON format, which is the default for `Codable` grains.
    public static var stateFormat: StateFormat<Self> { .json }
}

extension Grain where Self: AvroRecord {
    /// The Avro format, which is the default for grains that are Avro records.
    public static var stateFormat: StateFormat<Self> { .avro }
}

/// A grain's state as bytes, before compression.
package struct EncodedState: Sendable, Hashable {
    package var codec: StateCodec
    /// The registry's id of the writer's schema, for Avro.
    package var schemaID: Int32?
    package var bytes: Bytes
    /// The metadata by which searches find the grain, if it has any.
    package var listing: GrainListing?

    package init(codec: StateCodec, schemaID: Int32?, bytes: Bytes) {
        self.codec = codec
        self.schemaID = schemaID
        self.bytes = bytes
    }

    /// Parses the Confluent wire format: a zero byte, a big-endian schema id and the Avro data.
    init(framed: Bytes) {
        precondition(
            framed.count >= 5 && framed.first == 0,
            "The record codec wrote \(framed.count) bytes without a Confluent header.")
        let id = framed.prefix(5).reduce(UInt32(0)) { $0 << 8 | UInt32($1) }
        self.init(codec: .avro, schemaID: Int32(bitPattern: id), bytes: framed.dropFirst(5))
    }

    /// The state in the Confluent wire format.
    var framed: Bytes {
        let id = UInt32(bitPattern: schemaID ?? 0)
        var result: Bytes = [0, UInt8(id >> 24), UInt8(id >> 16 & 0xff), UInt8(id >> 8 & 0xff), UInt8(id & 0xff)]
        result.reserveCapacity(bytes.count + 5)
        result.append(contentsOf: bytes)
        return result
    }
}
