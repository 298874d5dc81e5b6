package import OrchestraCore

/// The record codec operations that the runtime uses. ``RecordCodec`` is the production implementation. Tests use an
/// implementation that needs no schema registry.
package protocol RecordCoding: Sendable {
    /// Registers a record's schema under a subject. Call it before you encode the record.
    func register<R: AvroRecord>(_ record: R.Type, subject: String) async throws
    /// Encodes a record in Confluent's wire format.
    func encode<R: AvroRecord>(_ record: R) throws(AvroError) -> Bytes
    /// Decodes a record, or returns `nil` if the writer's schema is not known yet.
    func decodeIfKnown<R: AvroRecord>(_ record: R.Type, from bytes: Bytes) throws(AvroError) -> R?
    /// Decodes a record. If the writer's schema is unknown, it is fetched from the registry first.
    func decode<R: AvroRecord>(_ record: R.Type, from bytes: Bytes) async throws(AvroError) -> R
}
