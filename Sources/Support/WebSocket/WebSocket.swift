import Crypto
import Foundation
package import NIOCore
import NIOPosix
import NIOWebSocket
public import OrchestraCore
import OrchestraTLS

/// A WebSocket connection (RFC 6455) without compression.
///
/// One task at a time may call ``receive()``, and any number of tasks may call ``send(_:)``. The connection reads from
/// the network and responds to pings only while a task waits in ``receive()``.
///
/// ```swift
/// let socket = try await WebSocket.connect(to: "wss://chat.example.com/events")
/// try await socket.send(.text("hello"))
/// let reply = try await socket.receive()
/// await socket.close()
/// ```
public struct WebSocket: Sendable {
    /// A complete message.
    public enum Message: Sendable, Hashable {
        /// A text message.
        case text(String)
        /// A binary message.
        case binary([UInt8])
    }

    /// The error that reports the end of a connection.
    public struct Closed: Error, Sendable, Hashable, CustomStringConvertible {
        /// The status code of the close frame. It is 1005 if the frame had none, and 1006 if the connection was lost.
        public let code: Int
        /// The reason that the close frame gave, or a description of the network error.
        public let reason: String

        /// The code and the reason.
        public var description: String {
            "The WebSocket was closed with code \(code)\(reason.isEmpty ? "" : ": \(reason)")"
        }
    }

    private let channel: any Channel
    private let handler: NIOLoopBound<WebSocketHandler>

    /// Adds the handlers to a channel, and sends this side's handshake. Call it on the channel's event loop.
    private init(
        _ channel: any Channel, at position: ChannelPipeline.SynchronousOperations.Position,
        _ handler: WebSocketHandler, handshake lines: [String]
    ) throws {
        let pipeline = channel.pipeline.syncOperations
        let encoder = WebSocketFrameEncoder()
        try pipeline.addHandlers([encoder, handler], position: position)
        let text = ByteBuffer(
            string: (lines + ["Upgrade: websocket", "Connection: Upgrade", "", ""]).joined(separator: "\r\n"))
        try pipeline.context(handler: encoder).writeAndFlush(NIOAny(text), promise: nil)
        self.channel = channel
        self.handler = NIOLoopBound(handler, eventLoop: channel.eventLoop)
    }

    /// Opens a connection to a server.
    ///
    /// - Parameters:
    ///   - url: A `ws` or `wss` URL. For `wss`, the server's certificate is verified with the system's trusted roots.
    ///     Proxies are not supported.
    ///   - maximumMessageSize: The size of the largest message that is accepted, in bytes. The default is 16 MiB.
    /// - Returns: The connection. An error in the handshake is thrown by the first call of ``receive()`` or
    ///   ``send(_:)``.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid URL, or with `unavailable` if no TCP connection
    ///   is established within 10 seconds.
    public static func connect(
        to url: String, maximumMessageSize: Int = 16 << 20
    ) async throws(OrchestraError) -> WebSocket {
        guard let parsed = URL(string: url), ["ws", "wss"].contains(parsed.scheme), let host = parsed.host() else {
            throw OrchestraError(
                .invalidArgument, "The WebSocket URL is invalid.", nextStep: "Use a URL such as wss://example.com/path."
            )
        }
        let isSecure = parsed.scheme == "wss"
        let port = parsed.port ?? (isSecure ? 443 : 80)
        let key = Data((0..<16).map { _ in UInt8.random(in: 0...255) }).base64EncodedString()
        let target = (parsed.path().isEmpty ? "/" : parsed.path()) + (parsed.query().map { "?\($0)" } ?? "")
        let authority = (host.contains(":") ? "[\(host)]" : host) + (parsed.port.map { ":\($0)" } ?? "")
        let request = [
            "GET \(target) HTTP/1.1", "Host: \(authority)", "Sec-WebSocket-Key: \(key)", "Sec-WebSocket-Version: 13",
        ]
        do {
            let tls = isSecure ? try TLSContext.publicClient() : nil
            // Reading starts after the handlers have been added.
            let channel = try await ClientBootstrap(group: .singletonMultiThreadedEventLoopGroup)
                .connectTimeout(.seconds(10)).channelOption(.autoRead, value: false)
                .connect(host: host, port: port).get()
            return try await channel.eventLoop.submit {
                if let tls { try channel.pipeline.syncOperations.addHandler(TLSHandler(tls, host: host)) }
                let handler = WebSocketHandler(.client(expecting: acceptValue(for: key)), maximumMessageSize)
                defer { _ = channel.setOption(.autoRead, value: true) }
                return try WebSocket(channel, at: .last, handler, handshake: request)
            }.get()
        } catch {
            throw OrchestraError(.unavailable, "Cannot connect to \(host):\(port): \(error)", cause: error)
        }
    }

    /// Takes over a server's HTTP connection after an upgrade request, and sends the response.
    ///
    /// The HTTP handlers stay in the pipeline, but they receive no more data and their output is discarded.
    ///
    /// - Parameters:
    ///   - firstHTTPHandler: The type of the first handler that expects HTTP. The socket's handlers go before it.
    ///   - key: The request's `Sec-WebSocket-Key`.
    ///   - subprotocol: The subprotocol that the server has selected, if any.
    ///   - limiter: The limits of the client's input. By default, only the size of a message is limited.
    package static func accept(
        _ channel: any Channel, before firstHTTPHandler: (some ChannelHandler & SendableMetatype).Type, key: String,
        subprotocol: String?, maximumMessageSize: Int, limiter: InputLimiter? = nil
    ) async throws -> WebSocket {
        let response =
            ["HTTP/1.1 101 Switching Protocols", "Sec-WebSocket-Accept: \(acceptValue(for: key))"]
            + (subprotocol.map { ["Sec-WebSocket-Protocol: \($0)"] } ?? [])
        return try await channel.eventLoop.submit {
            try WebSocket(
                channel, at: .before(channel.pipeline.syncOperations.handler(type: firstHTTPHandler)),
                WebSocketHandler(.server, maximumMessageSize, limiter: limiter),
                handshake: response)
        }.get()
    }

    private static func acceptValue(for key: String) -> String {
        let digest = Insecure.SHA1.hash(data: Array((key + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11").utf8))
        return Data(digest).base64EncodedString()
    }

    /// Waits for the next message. Cancelling the task drops the connection.
    ///
    /// - Throws: ``Closed`` if the connection has ended or the peer has violated the protocol.
    public func receive() async throws(Closed) -> Message {
        let result = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                channel.eventLoop.execute { handler.value.receive(continuation) }
            }
        } onCancel: {
            channel.close(promise: nil)
        }
        return try result.get()
    }

    /// Sends a message, and waits until the operating system has accepted it.
    ///
    /// - Throws: ``Closed`` if the connection has ended. It ends if the peer reads nothing for 30 to 45 seconds.
    public func send(_ message: Message) async throws(Closed) {
        let result = await withCheckedContinuation { continuation in
            channel.eventLoop.execute { handler.value.send(message, continuation) }
        }
        try result.get()
    }

    /// Sends a close frame, and waits up to two seconds for the peer to end the connection. It does nothing if the
    /// connection has already ended.
    ///
    /// - Parameters:
    ///   - code: The status code, from 1000 to 4999. The default is 1000, a normal closure.
    ///   - reason: A description, which is truncated to 123 bytes. The default is empty.
    public func close(code: Int = 1_000, reason: String = "") async {
        channel.eventLoop.execute { handler.value.close(Closed(code: code, reason: reason)) }
        try? await channel.closeFuture.get()
    }
}
