#if DEBUG && canImport(Glibc)
    import Foundation
    import OrchestraFuzzSupport
    import Glibc
    import Logging
    import NIOCore
    import OrchestraCore

    @testable import OrchestraLocalBroker

    /// Fuzzes a running broker. Each case opens one connection and sends up to 20 requests.
    ///
    /// The fuzzer writes one record to a topic at the start. At the end, the topic must still contain exactly one
    /// record.
    final class LiveFuzzer {
        private let directory: String
        private let broker: Task<Void, any Error>
        private let port: Int
        private static let topic = "precious"

        init() async throws {
            directory = FileManager.default.temporaryDirectory.appendingPathComponent("fuzz-\(UUID().uuidString)").path
            let broker = try LocalBroker(
                LocalBrokerConfiguration(dataDirectory: directory),
                logger: Logger(label: "fuzz") { _ in SwiftLogNoOpLogHandler() })
            self.broker = Task { try await broker.run() }
            port = try await broker.boundPort()
            _ = try exchange(
                Self.frame(
                    CreateTopicsRequest(topics: [
                        CreatableTopic(name: Self.topic, partitionCount: 1, replicationFactor: 1)
                    ])))
            let good = RecordBatch.build(
                records: [14, 0, 0, 0, 1, 2, 120, 0], recordCount: 1, lastOffsetDelta: 0, baseOffset: 0, attributes: 0,
                baseTimestamp: 0, maximumTimestamp: 0, producer: .none, baseSequence: -1)
            _ = try exchange(Self.frame(Self.produce(good.bytes, to: Self.topic)))
        }

        func run(_ random: inout SeededGenerator) async throws {
            let socket = try connect()
            defer { close(socket) }
            for _ in 0...random.below(20) {
                var frame = Self.request(&random)
                if random.below(4) == 0 { random.mutate(&frame) }
                let sent = frame.withUnsafeBytes { send(socket, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL)) }
                guard sent == frame.count else { return }  // The broker is allowed to close the connection.
            }
        }

        /// Verifies that the broker still responds and that the topic's end offset is unchanged, then stops the broker.
        func finish() async throws {
            let listed = try exchange(
                Self.frame(
                    ListOffsetsRequest(topics: [
                        ListOffsetsTopic(name: Self.topic, partitions: [ListOffsetsPartition(index: 0, timestamp: -1)])
                    ])))
            // The response ends with the offset and the leader epoch.
            let end = listed.dropLast(4).suffix(8).reduce(Int64(0)) { $0 << 8 | Int64($1) }
            guard end == 1 else { throw FuzzFailure("Expected the end offset 1, but found \(end).") }
            broker.cancel()
            try? await broker.value
            try? FileManager.default.removeItem(atPath: directory)
        }

        // MARK: Frames

        /// Returns a random request frame.
        ///
        /// The frame is either a valid header with a body from `RequestFuzzer`, or a produce request with a mutated
        /// batch for a topic that does not exist.
        private static func request(_ random: inout SeededGenerator) -> [UInt8] {
            if random.below(3) == 0 {
                var batch = BatchFuzzer.batch(&random)
                random.mutate(&batch)
                return frame(produce(batch, to: "nowhere"))
            }
            let api = KafkaAPI.all[random.below(KafkaAPI.all.count)]
            let version = api.versions.lowerBound + Int16(random.below(api.versions.count))
            var bytes: [UInt8] = []
            bytes.append(bigEndian: api.key.rawValue)
            bytes.append(bigEndian: version)
            bytes.append(bigEndian: Int32(1))
            bytes.append(bigEndian: Int16(-1))
            if api.isFlexible(version) { bytes.append(0) }
            return framed(bytes + RequestFuzzer.body(&random))
        }

        private static func produce(_ batch: [UInt8], to topic: String) -> ProduceRequest {
            ProduceRequest(
                acks: -1, timeoutMilliseconds: 1000,
                topics: [ProduceTopic(name: topic, partitions: [ProducePartition(records: .batches([batch]))])])
        }

        /// Encodes a complete frame in the highest version that does not use the flexible encoding.
        private static func frame<Request: WireRequest>(_ request: Request) -> [UInt8] {
            let version = min(Request.api.versions.upperBound, Request.api.flexibleSince - 1)
            var request = request
            var wire = WireCodec(writingTo: ByteBuffer(), version: version, isFlexible: false)
            var header = RequestHeader(
                apiKey: Request.api.key.rawValue, apiVersion: version, correlationID: 1, clientID: "fuzz")
            do throws(WireError) {
                try header.fields(&wire)
                try wire.structure(&request)
            } catch {
                preconditionFailure("\(error)")
            }
            return framed(Array(wire.takeBuffer().readableBytesView))
        }

        private static func framed(_ body: [UInt8]) -> [UInt8] {
            var bytes: [UInt8] = []
            bytes.append(bigEndian: Int32(body.count))
            return bytes + body
        }

        // MARK: Sockets

        private func connect() throws -> Int32 {
            let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
            var address = sockaddr_in()
            address.sin_family = sa_family_t(AF_INET)
            address.sin_port = in_port_t(port).bigEndian
            address.sin_addr.s_addr = in_addr_t(0x7f00_0001).bigEndian
            let status = withUnsafePointer(to: &address) {
                $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                    Glibc.connect(descriptor, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
                }
            }
            guard descriptor >= 0, status == 0 else {
                throw FuzzFailure("Cannot connect to the broker (errno \(errno)).")
            }
            var timeout = timeval(tv_sec: 10, tv_usec: 0)
            setsockopt(descriptor, SOL_SOCKET, SO_RCVTIMEO, &timeout, socklen_t(MemoryLayout<timeval>.size))
            return descriptor
        }

        /// Sends one frame and returns the response without its length prefix.
        private func exchange(_ frame: [UInt8]) throws -> [UInt8] {
            let socket = try connect()
            defer { close(socket) }
            _ = frame.withUnsafeBytes { send(socket, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL)) }
            var response = [UInt8](repeating: 0, count: 65536)
            var count = 0
            while count < 4 || count < 4 + response[..<4].reduce(0, { $0 << 8 | Int($1) }) {
                let received = response.withUnsafeMutableBytes {
                    recv(socket, $0.baseAddress! + count, $0.count - count, 0)
                }
                guard received > 0 else { throw FuzzFailure("The broker did not respond (errno \(errno)).") }
                count += received
            }
            return Array(response[4..<count])
        }
    }
#endif
