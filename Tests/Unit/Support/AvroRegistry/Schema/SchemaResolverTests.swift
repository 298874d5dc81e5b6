import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraRecords
import Testing

/// Tests the resolution rules that fastavro either does not check or implements differently from the specification.
@Suite struct SchemaResolverTests {
    private func resolve(_ value: AvroValue, writer: String, reader: String) throws -> AvroValue {
        let resolver = SchemaResolver(reader: try AvroSchema(parsing: reader), writer: try AvroSchema(parsing: writer))
        return try resolver.resolve(value)
    }

    /// A branch with the value's own type takes precedence over a branch that the value could be promoted to.
    @Test func unionPrefersTheSameType() throws {
        let value = AvroValue.bytes([0xff])
        #expect(try resolve(value, writer: #""bytes""#, reader: #"["string", "bytes"]"#) == .union(branch: 1, value))
        #expect(
            try resolve(.int(3), writer: #""int""#, reader: #"["double", "long"]"#) == .union(branch: 0, .double(3)))
    }

    @Test func unknownSymbolBecomesTheDefault() throws {
        let writer = #"{"type": "enum", "name": "E", "symbols": ["A", "B"]}"#
        let reader = #"{"type": "enum", "name": "E", "symbols": ["A"], "default": "A"}"#
        #expect(try resolve(.enumeration("B"), writer: writer, reader: reader) == .enumeration("A"))
        let strict = #"{"type": "enum", "name": "E", "symbols": ["A"]}"#
        let error = #expect(throws: AvroError.self) { try resolve(.enumeration("B"), writer: writer, reader: strict) }
        #expect(error?.code == .incompatibleSchema)
    }

    @Test func promotesToFloat() throws {
        #expect(try resolve(.int(16_777_217), writer: #""int""#, reader: #""float""#) == .float(16_777_216))
        #expect(try resolve(.long(1 << 40), writer: #""long""#, reader: #""float""#) == .float(1_099_511_627_776))
    }

    @Test func rejectsInvalidUTF8WhenPromotingBytesToString() {
        let error = #expect(throws: AvroError.self) {
            try resolve(.bytes([0xc3]), writer: #""bytes""#, reader: #""string""#)
        }
        #expect(error?.code == .invalidUTF8)
    }

    /// A union can be read as one of its branch types if the value has that type.
    @Test func readsUnionAsBranchType() throws {
        let writer = #"["null", "int"]"#
        #expect(try resolve(.union(branch: 1, .int(1)), writer: writer, reader: #""int""#) == .int(1))
        #expect(throws: AvroError.self) { try resolve(.union(branch: 0, .null), writer: writer, reader: #""int""#) }
    }

    @Test func rejectsDifferentRecordType() {
        let writer = #"{"type": "record", "name": "W", "fields": []}"#
        let reader = #"{"type": "record", "name": "R", "fields": []}"#
        let error = #expect(throws: AvroError.self) { try resolve(.record([]), writer: writer, reader: reader) }
        #expect(error?.code == .wrongRecord)
    }

    @Test func errorsNameTheField() {
        let writer = #"{"type": "record", "name": "R", "fields": [{"name": "a", "type": "string"}]}"#
        let reader = #"{"type": "record", "name": "R", "fields": [{"name": "a", "type": "int"}]}"#
        let value = AvroValue.record([AvroValue.Field(name: "a", value: .string("x"))])
        let error = #expect(throws: AvroError.self) { try resolve(value, writer: writer, reader: reader) }
        #expect(error?.message == "field \"a\": Cannot read string as int.")
    }

    /// One-way commands that were written before the schema had reply fields remain in the topic after an upgrade.
    @Test func readsGrainCommandsWrittenWithFirstSchemaVersion() throws {
        let schema = #"""
            {"type": "record", "name": "GrainCommandRecord", "namespace": "orchestra.internal", "fields": [
                {"name": "requestId", "type": "string"}, {"name": "grainType", "type": "string"},
                {"name": "grainKey", "type": "string"}, {"name": "method", "type": "string"},
                {"name": "payload", "type": "bytes"}, {"name": "sentBy", "type": "string"},
                {"name": "sentAt", "type": {"type": "long", "logicalType": "timestamp-millis"}},
                {"name": "traceParent", "type": ["null", "string"], "default": null}
            ]}
            """#
        var writer = AvroWriter()
        for text in ["r", "counter", "k", "Add"] { writer.writeString(text) }
        writer.writeBytes([1])
        writer.writeString("a/b")
        writer.writeLong(5)
        writer.writeEnumeration(0)
        let old = try AvroSchema(parsing: schema)
        let resolver = SchemaResolver(reader: try AvroSchema(parsing: GrainCommandRecord.avroSchema), writer: old)
        let record = try GrainCommandRecord(resolving: resolver.resolve(old.decode(writer.finish())))
        #expect(
            record
                == GrainCommandRecord(
                    requestId: "r", grainType: "counter", grainKey: "k", method: "Add", payload: [1], sentBy: "a/b",
                    sentAt: Timestamp(millisecondsSinceEpoch: 5)))
        #expect((record.kind, record.replyTo) == (.command, nil))
    }
}
