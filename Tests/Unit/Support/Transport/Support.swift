import Logging
import NIOCore
import NIOPosix
import OrchestraCore
import OrchestraTestSupport
import OrchestraTransport
import ServiceLifecycle
import Synchronization
import Testing

/// A call handler whose behavior is defined by closures.
struct ScriptedHandler: GrainCallHandler {
    var body: @Sendable (GrainCallRequest) async throws(OrchestraError) -> GrainCallReply
    /// Returns an inline response, or `nil` to handle the call asynchronously.
    var inlineReply: @Sendable (GrainCallRequest) throws(OrchestraError) -> GrainCallReply? = {
        _ throws(OrchestraError) in nil
    }
    /// Queues a call without a task and returns a closure that cancels it, or returns `nil` to decline.
    var queue: @Sendable (GrainCallRequest, @escaping ReplyCallback) -> (@Sendable () -> Void)? = { _, _ in nil }

    func enqueue(_ request: GrainCallRequest, answer: @escaping ReplyCallback) -> (@Sendable () -> Void)? {
        queue(request, answer)
    }

    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        try await body(request)
    }

    func replyImmediately(_ request: GrainCallRequest) throws(OrchestraError) -> GrainCallReply? {
        try inlineReply(request)
    }

    static let echo = ScriptedHandler { request async throws(OrchestraError) in
        GrainCallReply(version: UInt64(request.payload.count), payload: request.payload)
    }
}

/// Suspends handlers until the gate opens or they are cancelled, and counts them.
final class Gate: Sendable {
    private let opened = Promise<Void>()
    let waiting = Atomic(0)
    let cancelled = Atomic(0)

    func open() { opened.finish(.success(())) }

    func pass() async {
        waiting.add(1, ordering: .sequentiallyConsistent)
        do { try await opened.value() } catch { cancelled.add(1, ordering: .sequentiallyConsistent) }
        waiting.subtract(1, ordering: .sequentiallyConsistent)
    }

    var handler: ScriptedHandler {
        ScriptedHandler { request async throws(OrchestraError) in
            await self.pass()
            return GrainCallReply(version: 1, payload: request.payload)
        }
    }
}

func request(
    _ payload: Bytes = [1, 2, 3], kind: GrainCallRequest.Kind = .query, key: String = "k",
    timeLeft: Duration = .seconds(20), newerThan: UInt64? = nil
) -> GrainCallRequest {
    GrainCallRequest(
        requestID: "r-1", grain: grain(key), kind: kind, method: "echo", payload: payload, timeLeft: timeLeft,
        newerThan: newerThan)
}

func grain(_ key: String) -> GrainID {
    do { return try GrainID(type: "test", key: key) } catch { fatalError("\(error)") }
}

/// Runs a server until `body` returns, then cancels it without a graceful shutdown.
func withServer<R>(
    _ handler: any GrainCallHandler, identity: NodeIdentity = NodeIdentity(nodeID: "s1", role: .silo),
    port: Int = 0, limits: TransportLimits = TransportLimits(),
    _ body: (CallServer, Int) async throws -> R
) async throws -> R {
    let server = CallServer(
        host: "127.0.0.1", port: port, handler: handler, identity: identity, limits: limits, logger: quiet)
    return try await whileRunning(server) { try await body(server, server.boundPort()) }
}

/// Runs a client until `body` returns.
func withClient<R>(
    _ port: Int, identity: NodeIdentity = NodeIdentity(nodeID: "g1", role: .gateway),
    limits: TransportLimits = TransportLimits(), _ body: (CallClient) async throws -> R
) async throws -> R {
    let client = CallClient(
        peers: [HostAndPort(host: "127.0.0.1", port: port)], identity: identity, limits: limits, logger: quiet)
    return try await whileRunning(client) { try await body(client) }
}

func nonce(_ byte: UInt8) -> [UInt8] { [UInt8](repeating: byte, count: Hello.nonceLength) }

/// A TCP peer that sends and receives raw bytes.
final class RawPeer: Sendable {
    private final class Collector: ChannelInboundHandler, Sendable {
        typealias InboundIn = ByteBuffer
        let received: Mutex<ByteBuffer> = Mutex(ByteBuffer())

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            var bytes = unwrapInboundIn(data)
            received.withLock { _ = $0.writeBuffer(&bytes) }
        }

        func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }
    }

    let channel: any Channel
    private let collector: Collector

    init(port: Int, reads: Bool = true) async throws {
        let collector = Collector()
        self.collector = collector
        channel = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .channelOption(.autoRead, value: reads)
            .channelOption(.socketOption(.so_rcvbuf), value: reads ? 1 << 20 : 4096)
            .channelInitializer { channel in channel.pipeline.addHandler(collector) }
            .connect(host: "127.0.0.1", port: port).get()
    }

    func send(_ bytes: ByteBuffer) { channel.writeAndFlush(bytes, promise: nil) }
    func send(_ bytes: [UInt8]) { send(ByteBuffer(bytes: bytes)) }

    var received: ByteBuffer { collector.received.withLock { $0 } }
    var isOpen: Bool { channel.isActive }

    func frames() throws -> [Frame] {
        var splitter = FrameSplitter(maximumLength: 1 << 24)
        splitter.append(received)
        var frames: [Frame] = []
        while let frame = try splitter.next() { frames.append(frame) }
        return frames
    }

    /// Sends the dialer's entire handshake. Without a cluster secret, it does not depend on the server's response.
    func sendHandshake(clusterName: String = "orchestra", versions: ClosedRange<UInt16> = Hello.supportedVersions) {
        send(RawPeer.hello(clusterName: clusterName, versions: versions))
    }

    static func hello(clusterName: String = "orchestra", versions: ClosedRange<UInt16> = Hello.supportedVersions)
        -> ByteBuffer
    {
        var bytes = ByteBuffer()
        // Use a unique node ID, because each node can have only one call connection.
        let identity = NodeIdentity(
            clusterName: clusterName, nodeID: "raw-\(UInt64.random(in: 0 ... .max))", role: .agent)
        Hello(identity: identity, versions: versions, purpose: .calls, nonce: nonce(1)).write(to: &bytes)
        bytes.writeFrame(.proof)
        return bytes
    }

    func close() { channel.close(promise: nil) }
}
