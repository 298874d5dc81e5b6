import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraRecords

/// All generated record types that are registered with the schema registry.
let ownRecords: [any AvroRecord.Type] = [
    AgentResult.self, AgentTask.self, DeadLetter.self, GrainCommandRecord.self, GrainStateRecord.self,
    ListElements.self,
    PartitionClaim.self, PartitionProgress.self, RecordedReplies.self, SiloHeartbeat.self, FlowControlState.self,
    WorkflowStartEvent.self, WorkflowState.self,
]

extension AvroRecord {
    /// Decodes the bytes with the generated code and re-encodes the record.
    static func roundTrip(_ bytes: Bytes) throws(AvroError) -> Bytes {
        var reader = AvroReader(bytes)
        let record = try Self(from: &reader)
        try reader.finish()
        return try record.encoded()
    }

    /// Decodes the bytes with the given writer's schema and re-encodes the record with its own schema.
    static func resolve(_ bytes: Bytes, writer: AvroSchema) throws(AvroError) -> Bytes {
        let resolver = SchemaResolver(reader: try AvroSchema(parsing: avroSchema), writer: writer)
        return try Self(resolving: try resolver.resolve(try writer.decode(bytes))).encoded()
    }

    func encoded() throws(AvroError) -> Bytes {
        var writer = AvroWriter()
        write(to: &writer)
        return try writer.finish()
    }
}
