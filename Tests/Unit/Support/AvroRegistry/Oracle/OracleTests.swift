import Foundation
import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import Testing

/// Compares Orchestra with fastavro on random schemas and values, in both directions.
///
/// `AVRO_ORACLE_CASES` sets the number of cases of each kind, and `AVRO_ORACLE_SEED` sets the random seed.
@Suite struct OracleTests {
    private static let environment = ProcessInfo.processInfo.environment
    private static let seed = environment["AVRO_ORACLE_SEED"].flatMap { Int($0) } ?? 20_261
    private static let count = environment["AVRO_ORACLE_CASES"].flatMap { Int($0) } ?? 10_000

    /// Calls `compare` for each case that fastavro generates. Failure messages include the seed and the case.
    private func forEachCase(
        _ kind: Oracle.Kind, count: Int = count, _ compare: ([String], Comment) throws -> Void
    ) throws {
        for (index, parts) in try Oracle.cases(kind, seed: Self.seed, count: count).enumerated() {
            let context: Comment = "\(kind), seed \(Self.seed), case \(index): \(parts.joined(separator: "\n"))"
            do {
                try compare(parts, context)
            } catch {
                Issue.record(error, context)
            }
        }
    }

    /// Orchestra decodes data that fastavro encoded, and re-encodes it to the same bytes.
    @Test func decodesFastavroOutput() throws {
        try forEachCase(.plain) { parts, context in
            let schema = try AvroSchema(parsing: parts[0])
            #expect(schema.canonicalForm == parts[1], context)
            let fingerprint = withUnsafeBytes(of: schema.fingerprint.littleEndian) { Bytes($0) }.hexadecimal
            #expect(fingerprint == parts[2], context)
            let value = try schema.decode(Bytes(hexadecimal: parts[3]))
            #expect(value.rendered == parts[4], context)
            #expect(try schema.encode(value).hexadecimal == parts[3], context)
            #expect(schema.incompatibilities(readingDataOf: schema) == [], context)
        }
    }

    /// fastavro decodes data that Orchestra encoded, using schemas and values from ``SchemaSampler``.
    @Test func fastavroDecodesOrchestraOutput() throws {
        var samples: [(schema: String, data: Bytes)] = []
        var expected: [String] = []
        for index in 0..<Self.count {
            var sampler = SchemaSampler(seed: UInt64(Self.seed) &* 1_000_003 &+ UInt64(index))
            let text = sampler.schema()
            let schema = try AvroSchema(parsing: text)
            let value = sampler.value(of: schema)
            samples.append((text, try schema.encode(value)))
            expected.append(value.rendered)
        }
        for (index, found) in try Oracle.decode(samples).enumerated() {
            let sample = samples[index]
            let context: Comment =
                "seed \(Self.seed), case \(index): \(sample.schema)\n\(sample.data.hexadecimal)"
            #expect(found == expected[index], context)
        }
    }

    /// Covers reader schemas with defaults, aliases, promotions, unions, and removed or reordered fields.
    @Test func resolvesLikeFastavro() throws {
        try forEachCase(.evolution, count: Self.count / 2) { parts, context in
            let writer = try AvroSchema(parsing: parts[0])
            let reader = try AvroSchema(parsing: parts[1])
            #expect(reader.incompatibilities(readingDataOf: writer) == [], context)
            let data = try Bytes(hexadecimal: parts[2])
            let value = try SchemaResolver(reader: reader, writer: writer).resolve(writer.decode(data))
            #expect(value.rendered == parts[3], context)
            // The resolved value must be valid for the reader's schema.
            #expect(try reader.decode(reader.encode(value)).rendered == value.rendered, context)
        }
    }

    /// The compatibility check detects an incompatible reader, and resolving the data fails.
    @Test func rejectsSameIncompatibleSchemasAsFastavro() throws {
        try forEachCase(.conflict, count: Self.count / 5) { parts, context in
            let writer = try AvroSchema(parsing: parts[0])
            let reader = try AvroSchema(parsing: parts[1])
            #expect(reader.incompatibilities(readingDataOf: writer) != [], context)
            let value = try writer.decode(Bytes(hexadecimal: parts[2]))
            #expect(throws: AvroError.self, context) {
                try SchemaResolver(reader: reader, writer: writer).resolve(value)
            }
        }
    }

    /// The generated code reads and writes the project's own records.
    @Test func generatedCodeRoundTripsFastavroOutput() throws {
        try forEachCase(.record, count: Self.count / 5) { parts, context in
            let record = try #require(ownRecord(parts[0]), context)
            let data = try Bytes(hexadecimal: parts[1])
            #expect(try record.roundTrip(data).hexadecimal == parts[1], context)
            let own = try AvroSchema(parsing: record.avroSchema)
            #expect(try record.resolve(data, writer: own).hexadecimal == parts[1], context)
        }
    }

    /// The generated code reads the project's records when they were written with older schemas.
    @Test func generatedCodeReadsOlderWriterSchemas() throws {
        try forEachCase(.evolved, count: Self.count / 5) { parts, context in
            let record = try #require(ownRecord(parts[0]), context)
            let writer = try AvroSchema(parsing: parts[1])
            let data = try Bytes(hexadecimal: parts[2])
            #expect(try record.resolve(data, writer: writer).hexadecimal == parts[3], context)
        }
    }

    private func ownRecord(_ name: String) -> (any AvroRecord.Type)? { ownRecords.first { $0.avroName == name } }
}
