import Foundation
import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCAvro
import OrchestraCore
import OrchestraRecords

/// Measures encoding and decoding of a start event with the generated code, using avro-c's generic values as the
/// baseline.
///
/// avro-c reuses one value and keeps its strings as C strings. The generated code creates a new Swift struct with its
/// own strings on every iteration. Both perform only the validation that they perform in production.
///
/// The optional argument is the number of repetitions in each round.
@main
enum AvroBenchmark {
    static let rounds = 5
    static let repetitions = CommandLine.arguments.dropFirst().first.flatMap { Int($0) } ?? 200_000

    static func main() throws {
        let event = WorkflowStartEvent(
            workflowId: "0192f0c1-7a55-7cc0-9a39-1f6c2ff0d3aa", workflow: "summarize",
            input: "Some text that is to be summarised, of a usual length for a test.",
            inputDigest: "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08",
            acceptedAt: Timestamp(millisecondsSinceEpoch: 1_700_000_000_000), gateway: "gateway-1",
            traceParent: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
        var writer = AvroWriter()
        event.write(to: &writer)
        let bytes = writer.bytes
        let baseline = AvroCValue(schema: WorkflowStartEvent.avroSchema, event)
        precondition(baseline.encode() == bytes, "avro-c and the generated code produce different bytes.")
        print("Record size: \(bytes.count) bytes. Millions of records per second, best of \(rounds) rounds.")
        report(
            "encode", generated: best { encode(event) },
            baseline: best { for _ in 0..<repetitions { baseline.encodeInPlace() } })
        report(
            "decode", generated: try best { try decode(bytes) },
            baseline: best { for _ in 0..<repetitions { baseline.decode(bytes) } })
        let resolver = SchemaResolver(
            reader: try AvroSchema(parsing: WorkflowStartEvent.avroSchema),
            writer: try AvroSchema(parsing: WorkflowStartEvent.avroSchema))
        let decoder = try GenericDecoder(resolver.writer)
        let other = try best {
            for _ in 0..<repetitions / 10 {
                _ = try WorkflowStartEvent(resolving: resolver.resolve(decoder.decode(bytes)))
            }
        }
        print("decode, written with another schema: \(rounded(other / 10))")
    }

    private static func encode(_ event: WorkflowStartEvent) {
        for _ in 0..<repetitions {
            var writer = AvroWriter(capacity: 256)
            event.write(to: &writer)
            precondition(writer.bytes.count > 100)
        }
    }

    private static func decode(_ bytes: Bytes) throws {
        for _ in 0..<repetitions {
            var reader = AvroReader(bytes)
            let event = try WorkflowStartEvent(from: &reader)
            try reader.finish()
            precondition(event.gateway.utf8.count == 9)
        }
    }

    /// Returns the throughput of the fastest round, in millions of repetitions per second of CPU time.
    private static func best(_ body: () throws -> Void) rethrows -> Double {
        var best = 0.0
        for _ in 0..<rounds {
            let start = clock()
            try body()
            best = max(best, Double(repetitions) * Double(CLOCKS_PER_SEC) / Double(clock() - start) / 1e6)
        }
        return best
    }

    private static func report(_ name: String, generated: Double, baseline: Double) {
        let ratio = rounded(generated / baseline)
        print("\(name): generated \(rounded(generated)), avro-c \(rounded(baseline)), ratio \(ratio)")
    }

    private static func rounded(_ value: Double) -> Double { (value * 100).rounded() / 100 }
}

/// A start event stored as an avro-c generic value.
final class AvroCValue {
    private var value = avro_value_t()
    private var buffer = [CChar](repeating: 0, count: 4096)

    init(schema: String, _ event: WorkflowStartEvent) {
        var handle: avro_schema_t?
        precondition(avro_schema_from_json_length(schema, schema.utf8.count, &handle) == 0)
        precondition(avro_generic_value_new(avro_generic_class_from_schema(handle), &value) == 0)
        set(0, event.workflowId)
        set(1, event.workflow)
        set(2, event.input)
        set(3, event.inputDigest)
        var field = avro_value_t()
        cavro_get_by_index(&value, 4, &field, nil)
        cavro_set_long(&field, event.acceptedAt.millisecondsSinceEpoch)
        set(5, event.gateway)
        set(12, event.fairnessKey)
        cavro_get_by_index(&value, 6, &field, nil)
        var branch = avro_value_t()
        cavro_set_branch(&field, 1, &branch)
        cavro_set_string(&branch, event.traceParent, (event.traceParent?.utf8.count ?? 0) + 1)
        // These optional fields are null. avro-c cannot write a union until a branch is selected.
        for index in [8, 9, 10, 13] {
            cavro_get_by_index(&value, index, &field, nil)
            cavro_set_branch(&field, 0, &branch)
        }
    }

    private func set(_ index: Int, _ text: String) {
        var field = avro_value_t()
        cavro_get_by_index(&value, index, &field, nil)
        cavro_set_string(&field, text, text.utf8.count + 1)
    }

    func encode() -> Bytes {
        let count = encodeInPlace()
        return buffer[..<count].map { UInt8(bitPattern: $0) }[...]
    }

    @discardableResult
    func encodeInPlace() -> Int {
        buffer.withUnsafeMutableBufferPointer { target in
            let writer = avro_writer_memory(target.baseAddress, Int64(target.count))
            defer { avro_writer_free(writer) }
            precondition(avro_value_write(writer, &value) == 0)
            return Int(avro_writer_tell(writer))
        }
    }

    /// Decodes the value and accesses its string fields.
    func decode(_ bytes: Bytes) {
        bytes.withUnsafeBytes { source in
            let reader = avro_reader_memory(
                source.baseAddress?.assumingMemoryBound(to: CChar.self), Int64(source.count))
            defer { avro_reader_free(reader) }
            precondition(avro_value_read(reader, &value) == 0)
        }
        var total = 0
        for index in [0, 1, 2, 3, 5] {
            var field = avro_value_t()
            var text: UnsafePointer<CChar>?
            var size = 0
            cavro_get_by_index(&value, index, &field, nil)
            cavro_get_string(&field, &text, &size)
            total += size
        }
        precondition(total > 100)
    }
}
