package import OrchestraAvro
package import OrchestraCore
package import OrchestraKafka
import OrchestraSilo
import Synchronization

/// A record codec with an in-memory schema registry. It can simulate registry outages and uncached schemas.
package final class MemoryCodec: RecordCoding {
    private struct State {
        var ids: [String: Int32] = [:]
        var subjects: [String: String] = [:]
        var fetched: Set<Int32> = []
        var isReachable = true
        var fetches = 0
    }

    private let state = Mutex(State())
    /// Whether a schema must be fetched before the first decoding.
    private let needsFetching: Bool

    package init(needsFetching: Bool = false) {
        self.needsFetching = needsFetching
    }

    package var isReachable: Bool {
        get { state.withLock { $0.isReachable } }
        set { state.withLock { $0.isReachable = newValue } }
    }
    package var subjects: [String: String] { state.withLock { $0.subjects } }
    package var fetches: Int { state.withLock { $0.fetches } }

    package func register<R: AvroRecord>(_ record: R.Type, subject: String) async throws {
        state.withLock { state in
            state.subjects[subject] = R.avroName
            _ = id(of: R.self, &state)
        }
    }

    package func encode<R: AvroRecord>(_ record: R) throws(AvroError) -> Bytes {
        let id = knownID(of: R.self)
        var writer = AvroWriter()
        record.write(to: &writer)
        return [0, 0, 0, 0, UInt8(id)] + writer.bytes
    }

    package func decodeIfKnown<R: AvroRecord>(_ record: R.Type, from bytes: Bytes) throws(AvroError) -> R? {
        guard bytes.count >= 5, bytes.first == 0 else { throw AvroError(.notFramed, "\(bytes.count) bytes") }
        let written = Int32(bytes[bytes.startIndex + 4])
        let expected = knownID(of: R.self)
        let isKnown = !needsFetching || hasFetched(written)
        guard written < 200 else { throw AvroError(.unknownSchemaID, "schema \(written)") }
        guard isKnown else { return nil }
        guard written == expected else { throw AvroError(.wrongRecord, "schema \(written), not \(expected)") }
        var reader = AvroReader(bytes.dropFirst(5))
        let value = try R(from: &reader)
        try reader.finish()
        return value
    }

    package func decode<R: AvroRecord>(_ record: R.Type, from bytes: Bytes) async throws(AvroError) -> R {
        let isReachable = fetch(bytes)
        guard isReachable else { throw AvroError(.registryUnavailable, "the test made the registry unreachable") }
        guard let value = try decodeIfKnown(R.self, from: bytes) else {
            throw AvroError(.unknownSchemaID, "the schema is still unknown after it was fetched")
        }
        return value
    }

    private func knownID<R: AvroRecord>(of record: R.Type) -> Int32 { state.withLock { id(of: record, &$0) } }

    private func hasFetched(_ id: Int32) -> Bool { state.withLock { $0.fetched.contains(id) } }

    private func fetch(_ bytes: Bytes) -> Bool {
        state.withLock { state in
            state.fetches += 1
            if state.isReachable, bytes.count >= 5 { state.fetched.insert(Int32(bytes[bytes.startIndex + 4])) }
            return state.isReachable
        }
    }

    private func id<R: AvroRecord>(of record: R.Type, _ state: inout State) -> Int32 {
        let name = R.avroName.isEmpty ? "\(R.self)" : R.avroName
        if let id = state.ids[name] { return id }
        let id = Int32(state.ids.count + 1)
        state.ids[name] = id
        return id
    }

    /// Decodes a record that the runtime wrote.
    package func read<R: AvroRecord>(_ record: R.Type, _ bytes: Bytes?) throws -> R {
        guard let bytes, let value = try decodeIfKnown(R.self, from: bytes) else {
            throw AvroError(.unknownSchemaID, "the \(R.self) record is missing or its schema is unknown")
        }
        return value
    }

    package func read<R: AvroRecord>(_ record: R.Type, _ written: ProducerRecord?) throws -> R {
        try read(R.self, written?.value)
    }
}
