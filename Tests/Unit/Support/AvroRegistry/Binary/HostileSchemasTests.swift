import Foundation
import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraTestSupport
import Testing

/// Fuzzes the generic decoder with corrupted data for random schemas, and with short data that declares huge sizes.
/// Each case must either throw or produce a value, without using much memory.
///
/// `AVRO_FUZZ_CASES` sets the number of cases, and `AVRO_FUZZ_SEED` sets the random seed.
@Suite(.serialized) struct HostileSchemasTests {
    private static let environment = ProcessInfo.processInfo.environment
    private static let seed = environment["AVRO_FUZZ_SEED"].flatMap { UInt64($0) } ?? 7
    private static let count = environment["AVRO_FUZZ_CASES"].flatMap { Int($0) } ?? 100_000

    @Test func rejectsOrRoundTripsCorruptedData() throws {
        var random = SeededGenerator(seed: Self.seed &+ 2)
        var accepted = 0
        var rejected = 0
        for index in 0..<max(1, Self.count / 100) {
            var sampler = SchemaSampler(seed: Self.seed &+ UInt64(index))
            let text = sampler.schema()
            let schema = try AvroSchema(parsing: text)
            let decoder = try GenericDecoder(schema)
            let valid = try schema.encode(sampler.value(of: schema))
            for _ in 0..<10 {
                let bytes = Mutation.apply(to: valid, &random)
                do {
                    let value = try decoder.decode(bytes)
                    accepted += 1
                    let again = try decoder.decode(schema.encode(value))
                    #expect(
                        again.rendered == value.rendered,
                        "seed \(Self.seed), case \(index): \(text)\n\(bytes.hexadecimal)")
                } catch {
                    rejected += 1
                    #expect(!error.message.isEmpty)
                }
            }
        }
        #expect(accepted > 0 && rejected > accepted / 10, "\(accepted) accepted, \(rejected) rejected")
    }

    /// Schemas for which a few bytes can declare a huge length or count.
    static let schemas = [
        #""string""#, #""bytes""#, #"{"type":"array","items":"string"}"#, #"{"type":"array","items":"null"}"#,
        #"{"type":"map","values":"null"}"#, #"{"type":"fixed","name":"F","size":2147483647}"#,
        #"{"type":"array","items":{"type":"fixed","name":"F","size":2147483647}}"#,
        #"{"type":"array","items":{"type":"record","name":"E","fields":[]}}"#,
        #"{"type":"array","items":{"type":"array","items":"null"}}"#,
        #"{"type":"record","name":"R","fields":[{"name":"a","type":"int"},{"name":"b","type":"bytes"}]}"#,
    ]

    @Test(arguments: schemas)
    func rejectsHugeDeclaredSizesWithoutAllocating(text: String) throws {
        let schema = try AvroSchema(parsing: text)
        let decoder = try GenericDecoder(schema)
        let claims: [Int64] = [.max, .min, -1, 1 << 62, 1 << 40, Int64(Int32.max), 1 << 24, -(1 << 40)]
        let growth = try PeakMemory.growth {
            for claim in claims {
                for prefix in [[], [0x00], [0x02], [0x01]] as [Bytes] {
                    var writer = AvroWriter()
                    writer.writeLong(claim)
                    writer.writeLong(claim)
                    for bytes in [prefix + writer.bytes, prefix + writer.bytes + [0x00], writer.bytes + prefix] {
                        #expect(throws: AvroError.self, "\(bytes.hexadecimal)") { try decoder.decode(bytes) }
                    }
                }
            }
        }
        if let growth { #expect(growth < 64 << 20, "\(growth) bytes") }
    }

    /// Each element of the malicious schema occupies one byte but contains 60 nulls.
    @Test func limitsNumberOfValuesPerByte() throws {
        let nulls = (0..<60).map { #"{"name":"n\#($0)","type":"null"},"# }.joined()
        let hostile = try AvroSchema(
            parsing:
                #"{"type":"array","items":{"type":"record","name":"E","fields":[\#(nulls){"name":"a","type":"int"}]}}"#)
        let error = #expect(throws: AvroError.self) { try hostile.decode(elements(20_000)) }
        #expect(error?.code == .limitExceeded)
        let usual = try AvroSchema(
            parsing:
                #"{"type":"array","items":{"type":"record","name":"E","fields":[{"name":"a","type":["null","int"]}]}}"#)
        guard case .array(let elements) = try usual.decode(elements(400_000)) else {
            Issue.record("The decoded value is not an array.")
            return
        }
        #expect(elements.count == 400_000)
    }

    /// Returns an encoded array in which each element is a single zero byte.
    private func elements(_ count: Int) -> Bytes {
        var writer = AvroWriter()
        writer.writeLong(Int64(count))
        return writer.bytes + Bytes(repeating: 0, count: count + 1)
    }

    /// A union branch that the data does not select uses no memory, regardless of the size of its type.
    @Test func doesNotAllocateUnselectedUnionBranch() throws {
        let schema = try AvroSchema(parsing: #"["null",{"type":"fixed","name":"F","size":2147483647}]"#)
        let growth = try PeakMemory.growth {
            let value = try schema.decode([0])
            #expect(value == .union(branch: 0, .null))
            #expect(throws: AvroError.self) { try schema.decode([2, 1, 2, 3]) }
        }
        if let growth { #expect(growth < 64 << 20, "\(growth) bytes") }
    }
}
