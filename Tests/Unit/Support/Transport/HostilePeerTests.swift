import NIOCore
import NIOPosix
import OrchestraCore
import OrchestraTestSupport
import OrchestraTransport
import Synchronization
import Testing

/// Tests that a server disconnects a hostile or faulty peer, counts the violation, and keeps serving other peers.
@Suite struct HostilePeerTests {
    private func limits(_ change: (inout TransportLimits) -> Void) -> TransportLimits {
        var limits = TransportLimits()
        limits.pingInterval = .milliseconds(200)
        change(&limits)
        return limits
    }

    /// Runs `attack` while a well-behaved client keeps calling on its one connection.
    private func withHealthyClient(
        _ handler: any GrainCallHandler = ScriptedHandler.echo, limits: TransportLimits = TransportLimits(),
        _ attack: (CallServer, Int) async throws -> Void
    ) async throws {
        try await withServer(handler, limits: limits) { server, port in
            try await withClient(port, limits: limits) { client in
                let before = try await client.handle(request([1])).payload
                #expect(before == [1])
                try await attack(server, port)
                let after = try await client.handle(request([2])).payload
                #expect(after == [2])
                #expect(client.counters.connections == 1, "the good client was never disconnected")
            }
        }
    }

    @Test func randomBytesCloseConnection() async throws {
        try await withHealthyClient { server, port in
            var random = SeededGenerator(seed: 42)
            for _ in 0..<50 {
                let peer = try await RawPeer(port: port)
                peer.send((0..<200).map { _ in UInt8.random(in: 0...255, using: &random) })
                try await eventually("the connection is closed") { !peer.isOpen }
            }
            #expect(server.counters.violations.values.reduce(0, +) == 50)
            #expect(server.counters.connections == 1)
        }
    }

    @Test func mutatedSessionsAreClosed() async throws {
        try await withHealthyClient { _, port in
            var random = SeededGenerator(seed: 7)
            for _ in 0..<50 {
                var bytes = ByteBuffer()
                bytes.writeImmutableBuffer(RawPeer.hello())
                for sample in WireTests.samples { bytes.writeImmutableBuffer(sample) }
                var mutated = Array(bytes.readableBytesView)
                mutated[Int.random(in: 0..<mutated.count, using: &random)] ^= 0x41
                let peer = try await RawPeer(port: port)
                peer.send(mutated)
                try await eventually("the connection is closed") { !peer.isOpen }
            }
        }
    }

    @Test(
        arguments: [
            Array("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".utf8), [0xFF, 0xFF, 0xFF, 0xFF, 1, 0], [0, 0, 0, 0],
            [0, 0, 4, 1, 1, 0],
        ] as [[UInt8]])
    func rejectsInvalidLengthsAndOtherProtocols(bytes: [UInt8]) async throws {
        try await withHealthyClient { server, port in
            let peer = try await RawPeer(port: port)
            peer.send(bytes)
            try await eventually("the connection is closed") { !peer.isOpen }
            #expect(server.counters.violations == [.badLength: 1])
        }
    }

    @Test func rejectsFourGigabyteFrameAfterHandshake() async throws {
        try await withHealthyClient { server, port in
            let peer = try await RawPeer(port: port)
            peer.sendHandshake()
            peer.send([0xFF, 0xFF, 0xFF, 0xFF, 3, 0])
            try await eventually("the connection is closed") { !peer.isOpen }
            #expect(server.counters.violations == [.badLength: 1])
        }
    }

    @Test func rejectsCallBeforeHelloWithReason() async throws {
        try await withHealthyClient { server, port in
            let peer = try await RawPeer(port: port)
            var bytes = ByteBuffer()
            CallCodec.write(request(), id: 1, timeLeft: .seconds(1), to: &bytes)
            peer.send(bytes)
            try await eventually("the connection is closed") { !peer.isOpen }
            let refusal = try Refusal(from: #require(try peer.frames().first))
            #expect(refusal.reason.contains("did not identify itself"))
            #expect(server.counters.violations == [.incompatible: 1])
        }
    }

    @Test func rejectsUnsupportedVersionWithReason() async throws {
        try await withHealthyClient { server, port in
            let peer = try await RawPeer(port: port)
            peer.sendHandshake(versions: 7...9)
            try await eventually("the connection is closed") { !peer.isOpen }
            let refusal = try Refusal(from: #require(try peer.frames().first))
            #expect(refusal.reason.contains("7 to 9"))
            #expect(server.counters.violations == [.incompatible: 1])
        }
    }

    @Test func silentConnectionsAreClosed() async throws {
        try await withHealthyClient(limits: limits { $0.handshakeTimeout = .seconds(2) }) { server, port in
            var peers: [RawPeer] = []
            for _ in 0..<50 { peers.append(try await RawPeer(port: port)) }
            try await eventually("all connections are closed") { peers.allSatisfy { !$0.isOpen } }
            #expect(server.counters.violations == [.silent: 50])
        }
    }

    @Test func incompleteFrameTimesOut() async throws {
        try await withHealthyClient(limits: limits { $0.silenceTimeout = .seconds(2) }) { server, port in
            let peer = try await RawPeer(port: port)
            peer.sendHandshake()
            try await eventually("the server sends its hello") { try peer.frames().first?.kind == .hello }
            var sendCount = 0
            try await eventually("the connection is closed") {
                // Only complete frames reset the silence timeout. An occasional byte does not.
                peer.send(sendCount == 0 ? [0, 0, 0x10, 0, 3, 0] : [0])
                sendCount += 1
                return !peer.isOpen
            }
            #expect(server.counters.violations == [.silent: 1])
        }
    }

    @Test func rejectsDuplicateCallID() async throws {
        let gate = Gate()
        try await withServer(gate.handler) { server, port in
            let peer = try await RawPeer(port: port)
            peer.sendHandshake()
            var bytes = ByteBuffer()
            for _ in 0..<2 { CallCodec.write(request(), id: 5, timeLeft: .seconds(9), to: &bytes) }
            peer.send(bytes)
            try await eventually("the connection is closed") { !peer.isOpen }
            #expect(server.counters.violations == [.malformed: 1])
            try await eventually("the peer's call is cancelled") { server.callsInProgress == 0 }
        }
    }

    @Test func disconnectsPeerThatDoesNotRead() async throws {
        let handler = ScriptedHandler { request async throws(OrchestraError) in
            GrainCallReply(version: 1, payload: Bytes(repeating: 1, count: request.payload == [2] ? 1 : 1 << 20))
        }
        let limits = limits {
            $0.writeStallTimeout = .milliseconds(500)
            // With compression, all responses would fit in the socket buffer.
            $0.compressionThreshold = .max
        }
        try await withServer(handler, limits: limits) { server, port in
            let peer = try await RawPeer(port: port, reads: false)
            peer.sendHandshake()
            var bytes = ByteBuffer()
            for id in 0..<64 { CallCodec.write(request(), id: UInt64(id), timeLeft: .seconds(60), to: &bytes) }
            peer.send(bytes)
            try await eventually("the peer is disconnected") { server.counters.violations[.slowReader] == 1 }
            try await withClient(port, limits: limits) { client in
                let answer = try await client.handle(request([2])).version
                #expect(answer == 1)
            }
            peer.close()
        }
    }

    @Test func rejectsConnectionsOverLimit() async throws {
        try await withHealthyClient(limits: limits { $0.maximumConnections = 5 }) { server, port in
            var peers: [RawPeer] = []
            for _ in 0..<10 {
                let peer = try await RawPeer(port: port)
                peer.sendHandshake()
                peers.append(peer)
            }
            try await eventually("six connections are closed") { peers.count { !$0.isOpen } == 6 }
            #expect(server.counters.rejected == 6)
            for peer in peers { peer.close() }
            try await eventually("the server accepts connections again") {
                let peer = try await RawPeer(port: port)
                peer.sendHandshake()
                defer { peer.close() }
                for _ in 0..<20 where try peer.frames().isEmpty { try await Task.sleep(for: .milliseconds(5)) }
                return try !peer.frames().isEmpty
            }
        }
    }

    @Test func disconnectCancelsPeersCalls() async throws {
        let gate = Gate()
        try await withServer(gate.handler) { server, port in
            for _ in 0..<20 {
                let peer = try await RawPeer(port: port)
                peer.sendHandshake()
                var bytes = ByteBuffer()
                for id in 0..<10 { CallCodec.write(request(), id: UInt64(id), timeLeft: .seconds(60), to: &bytes) }
                peer.send(bytes)
                try await eventually("the peer's calls are running; violations \(server.counters.violations)") {
                    try #require(peer.isOpen, "the connection was closed: \(server.counters.violations)")
                    return server.callsInProgress == 10
                }
                peer.close()
                try await eventually("the peer's calls are cancelled") { server.callsInProgress == 0 }
            }
            #expect(server.counters.abandoned == 200)
        }
    }
}

/// A listener that accepts connections but never sends data.
struct SilentListener {
    private let channel: any Channel

    var port: Int { channel.localAddress?.port ?? 0 }

    init() async throws {
        channel = try await ServerBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .bind(host: "127.0.0.1", port: 0).get()
    }

    func close() async throws { try await channel.close() }
}
