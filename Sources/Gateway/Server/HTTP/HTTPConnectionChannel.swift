import HTTPTypes
import HummingbirdCore
import Logging
import NIOCore
import NIOHTTP1
import NIOHTTPTypes
import OrchestraCore
import OrchestraTLS
import OrchestraTransport

#if canImport(Darwin)
    import Darwin
#else
    import Glibc
#endif

/// Sets up and serves the connections of a port. It wraps Hummingbird's HTTP/1.1 channel with TLS and with limits.
struct HTTPConnectionChannel: ServerChildChannel {
    struct Value: ServerChildChannelValue {
        let http: HTTP1Channel
        let stream: HTTP1Channel.Value
        let memory: ConnectionMemory.Account

        var channel: any Channel { stream.channel }
    }

    let responder: HTTP1Channel.Responder
    let limits: HTTPPort.Limits
    let tls: RenewedContexts<TLSContext>?
    /// Limits the number of connections of each address.
    let addresses: ConcurrencyLimiter
    let budget: ConnectionMemory
    let schedulers: InputSchedulers

    func setup(channel: any Channel, logger: Logger) -> EventLoopFuture<Value> {
        let memory = ConnectionMemory.Account(in: budget, address: channel.remoteAddress?.limitedAddress ?? "")
        return channel.eventLoop.makeCompletedFuture {
            // The server runs on the same event loops as the schedulers, so this does not fail.
            guard let scheduler = schedulers[channel.eventLoop] else { throw EventLoopError.unsupportedOperation }
            try channel.pipeline.syncOperations.addHandler(ScheduledInputHandler(scheduler: scheduler, memory: memory))
            if let tls {
                let handler = try TLSHandler(tls.current) { memory.setSessionSize($0) }
                try channel.pipeline.syncOperations.addHandler(handler)
            }
            let input = UnparsedInputHandler(memory: memory)
            try channel.pipeline.syncOperations.addHandler(input)
            return httpChannel(input: NIOLoopBound(input, eventLoop: channel.eventLoop), memory: memory)
        }.flatMap { http in
            http.setup(channel: channel, logger: logger).map { @Sendable stream in
                Value(http: http, stream: stream, memory: memory)
            }
        }
    }

    private func httpChannel(input: NIOLoopBound<UnparsedInputHandler>, memory: ConnectionMemory.Account)
        -> HTTP1Channel
    {
        let configuration = HTTP1Channel.Configuration(
            additionalChannelHandlers: [
                ConnectionHandler(limits: limits, addresses: addresses, input: input.value, memory: memory)
            ],
            idleTimeout: TimeAmount(limits.idleTimeout),
            httpDecoderConfiguration: .init(
                maxHeaderFieldSize: 16 << 10, maxHeaderListSize: 32 << 10, maxHeaderFieldCount: 100))
        return HTTP1Channel(
            responder: { [responder] request, writer, channel in
                defer { memory.endRequest() }
                try await responder(request, writer, channel)
            }, configuration: configuration)
    }

    /// Serves a connection until it has closed and its last request has ended, or until it is evicted.
    func handle(value connection: Value, logger: Logger) async {
        defer { connection.memory.end() }
        await withTaskGroup { group in
            group.addTask {
                await ConnectionMemory.Account.$current.withValue(connection.memory) {
                    await connection.http.handle(value: connection.stream, logger: logger)
                }
            }
            group.addTask {
                guard await connection.memory.eviction.value(ifCancelled: false) else { return }
                connection.channel.triggerUserOutboundEvent(ConnectionHandler.Drop(), promise: nil)
            }
            await group.next()
            // The task holds the requests that have been parsed, so closing the connection would not free them.
            group.cancelAll()
        }
    }
}

/// Limits the input that the HTTP decoder holds. The decoder limits only the fields of a head. It would keep any amount
/// of space between those fields, and everything after a request for another protocol.
///
/// The handler is confined to its channel's event loop.
final class UnparsedInputHandler: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer

    /// The maximum number of unparsed bytes. The largest valid head fits, together with the rest of one read.
    private static let maximumSize = 96 << 10

    private let memory: ConnectionMemory.Account
    private var size = 0
    /// The largest size so far. The decoder's buffer does not shrink for as long as a single byte remains in it.
    private var peakSize = 0
    private var latestReadSize = 0
    private var hasOverflowed = false

    init(memory: ConnectionMemory.Account) { self.memory = memory }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard !hasOverflowed else { return }
        latestReadSize = unwrapInboundIn(data).readableBytes
        size += latestReadSize
        context.fireChannelRead(data)
        if size > peakSize {
            peakSize = size
            memory.setUnparsedSize(peakSize)
        }
        guard size > UnparsedInputHandler.maximumSize else { return }
        hasOverflowed = true
        // The server responds to this error with 400, and closes the connection.
        context.fireErrorCaught(HTTPParserError.headerOverflow)
    }

    /// Records that the decoder has consumed about `count` bytes for a part of a request.
    func didParse(_ count: Int) {
        // The part has ended within the latest read, so errors in the counts of earlier parts do not add up.
        size = min(max(size - count, 0), latestReadSize)
    }
}

extension HTTPRequestPart {
    /// The approximate size of the text that this part was parsed from, in bytes.
    var textSize: Int {
        switch self {
        case .head(let head): head.lineSize + head.headerFields.textSize
        case .body(let chunk): chunk.readableBytes
        case .end(let trailers): trailers?.textSize ?? 0
        }
    }
}

extension HTTPRequest {
    /// The approximate memory of a request apart from its text, in bytes.
    private static let overhead = 512

    /// The approximate memory of the head, in bytes.
    var memorySize: Int { HTTPRequest.overhead + lineSize + headerFields.memorySize }

    /// The approximate size of the request line and the `Host` header, in bytes.
    fileprivate var lineSize: Int {
        "OPTIONS  HTTP/1.1\r\nHost: \r\n\r\n".utf8.count + (path?.utf8.count ?? 0) + (authority?.utf8.count ?? 0)
    }
}

extension HTTPFields {
    /// The approximate memory of a field apart from its text, in bytes.
    private static let fieldOverhead = 96

    /// The approximate memory of the fields, in bytes.
    var memorySize: Int { textSize + count * HTTPFields.fieldOverhead }

    fileprivate var textSize: Int {
        reduce(0) { $0 + $1.name.rawName.utf8.count + ": \r\n".utf8.count + $1.withUnsafeBytesOfValue(\.count) }
    }
}

extension SocketAddress {
    /// The name under which limits count this peer. It is an IPv4 address, or the first 64 bits of an IPv6 address,
    /// because one host can use all addresses with that prefix.
    var limitedAddress: String? {
        guard case .v6(let peer) = self else { return ipAddress }
        let bytes = withUnsafeBytes(of: peer.address.sin6_addr, Array.init)
        let prefix = bytes.prefix(8)
        // The loopback address and the IPv4 peers of a dual-stack listener have a prefix of zeros.
        guard prefix.contains(where: { $0 != 0 }) else { return ipAddress }
        let groups = stride(from: 0, to: 8, by: 2).map { String(Int(bytes[$0]) << 8 | Int(bytes[$0 + 1]), radix: 16) }
        return groups.joined(separator: ":") + "::/64"
    }
}
