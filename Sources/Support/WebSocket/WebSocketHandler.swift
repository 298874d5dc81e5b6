import NIOCore
import NIOWebSocket
import OrchestraCore
import OrchestraTLS

/// Connects a ``WebSocket`` to its channel. The handler is confined to the channel's event loop.
///
/// It reads only on demand, and a sender waits for its write. Both directions therefore have backpressure and need no
/// queue.
final class WebSocketHandler: ChannelDuplexHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundIn = NIOAny
    typealias OutboundOut = WebSocketFrame
    typealias Receiver = CheckedContinuation<Result<WebSocket.Message, WebSocket.Closed>, Never>
    typealias Sender = CheckedContinuation<Result<Void, WebSocket.Closed>, Never>

    enum Role: Equatable {
        case server
        /// A client, with the `Sec-WebSocket-Accept` value that the server must send.
        case client(expecting: String)
    }

    private enum State {
        /// A client waits for the server's response, and holds back the messages that it was asked to send.
        case handshaking(accept: String, unsent: [(WebSocket.Message, Sender)])
        case open
        case closed(WebSocket.Closed)
    }

    private static let pingInterval = TimeAmount.seconds(15)
    /// The number of ping intervals without progress that are tolerated. The next one drops the connection.
    private static let maximumIdleIntervals = 2
    private static let closeTimeout = TimeAmount.seconds(2)
    private static let maximumHandshakeSize = 32 << 10

    private let isClient: Bool
    private var state = State.open
    private var context: ChannelHandlerContext?
    private var assembler: MessageAssembler
    private var input = ByteBuffer()
    private var receiver: Receiver?
    /// The reason why no more input will arrive. Buffered messages are still delivered.
    private var inputEnd: String?
    private var timer: Scheduled<Void>?
    private var silentIntervals = 0
    /// The number of intervals in which the write buffer has not shrunk, and its size.
    private var stall = (intervals: 0, bytes: 0)

    init(_ role: Role, _ maximumMessageSize: Int, limiter: InputLimiter? = nil) {
        isClient = role != .server
        assembler = MessageAssembler(expectsMask: !isClient, maximumSize: maximumMessageSize)
        assembler.limiter = limiter
        if case .client(let accept) = role { state = .handshaking(accept: accept, unsent: []) }
    }

    // MARK: Operations

    func receive(_ receiver: Receiver) {
        if case .closed(let status) = state { return receiver.resume(returning: .failure(status)) }
        precondition(self.receiver == nil, "Only one task at a time may receive from a WebSocket.")
        self.receiver = receiver
        processInput()
        if let context { read(context: context) }
    }

    func send(_ message: WebSocket.Message, _ sender: Sender) {
        switch state {
        case .handshaking(let accept, let unsent):
            state = .handshaking(accept: accept, unsent: unsent + [(message, sender)])
        case .closed(let status): sender.resume(returning: .failure(status))
        case .open:
            let promise = context?.eventLoop.makePromise(of: Void.self)
            promise?.futureResult.assumeIsolated().whenComplete { result in
                self.stall.intervals = 0
                sender.resume(returning: result.mapError { WebSocket.Closed(code: 1_006, reason: "\($0)") })
            }
            switch message {
            case .text(let text): write(.text, payload: ByteBuffer(string: text), promise: promise)
            case .binary(let bytes): write(.binary, payload: ByteBuffer(bytes: bytes), promise: promise)
            }
        }
    }

    /// Sends a close frame and closes the output. Input is discarded until the peer ends the connection, because
    /// unread input would cause a reset that can destroy the frame.
    func close(_ status: WebSocket.Closed) {
        guard let context else { return }
        if case .handshaking = state { return drop(status.reason) }
        guard case .open = state else { return }
        var payload = ByteBuffer()
        if status.code != 1_005 {
            payload.writeInteger(UInt16(clamping: status.code))
            payload.writeString(status.reason.cut(toUTF8Length: 123))
        }
        let written = context.eventLoop.makePromise(of: Void.self)
        write(.connectionClose, payload: payload, promise: written)
        end(status)
        timer = context.eventLoop.assumeIsolated().scheduleTask(in: WebSocketHandler.closeTimeout) {
            context.close(promise: nil)
        }
        written.futureResult.assumeIsolated().whenComplete { _ in
            context.close(mode: self.inputEnd == nil ? .output : .all, promise: nil)
        }
        context.read()
    }

    // MARK: Channel events

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        guard context.channel.isActive else { return drop("The connection was lost.") }
        scheduleCheck(context)
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        end(WebSocket.Closed(code: 1_006, reason: "The connection was lost."))
        self.context = nil
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        if case .closed = state { return }
        silentIntervals = 0
        var bytes = unwrapInboundIn(data)
        if input.readableBytes == 0 { input = bytes } else { input.writeBuffer(&bytes) }
        processInput()
    }

    func channelReadComplete(context: ChannelHandlerContext) {}

    func channelInactive(context: ChannelHandlerContext) {
        inputEnd = inputEnd ?? "The connection was lost."
        processInput()
        end(finalStatus())
        context.fireChannelInactive()
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        guard case ChannelEvent.inputClosed = event else { return }
        inputEnd = "The peer ended the connection without a close frame."
        if case .closed = state { context.close(promise: nil) } else { processInput() }
    }

    func channelWritabilityChanged(context: ChannelHandlerContext) { read(context: context) }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        inputEnd = "\(error)"
        context.close(promise: nil)
    }

    func read(context: ChannelHandlerContext) {
        // A peer that sends pings and reads no pongs must not fill the write buffer.
        if case .open = state, receiver == nil || !context.channel.isWritable { return }
        context.read()
    }

    /// Discards the output of the HTTP handlers that served the upgrade request.
    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) { promise?.succeed() }

    // MARK: Helpers

    private func processInput() {
        defer { reserveBufferedInput() }
        if case .handshaking(let accept, let unsent) = state { readHandshake(expecting: accept, unsent) }
        while case .open = state, receiver != nil {
            do throws(WebSocket.Closed) {
                switch try assembler.next(from: &input) {
                case .message(let message): receiver.take()?.resume(returning: .success(message))
                case .ping(let payload): write(.pong, payload: payload, promise: nil)
                case .close(let status): close(status)
                case nil:
                    if let inputEnd { drop(inputEnd) }
                    return
                }
            } catch {
                close(error)
            }
        }
    }

    private func reserveBufferedInput() {
        input.releaseUnusedStorage()
        let size = input.readableBytes + assembler.partialSize
        guard case .open = state, assembler.limiter?.setBufferedSize(size) == false else { return }
        close(WebSocket.Closed(code: 1_013, reason: "Too many messages are incomplete. Reconnect and try again."))
    }

    /// Returns the status for a connection that has ended. A close frame can still be among the unread input.
    private func finalStatus() -> WebSocket.Closed {
        while case .open = state, let event = try? assembler.next(from: &input) {
            if case .close(let status) = event { return status }
        }
        return WebSocket.Closed(code: 1_006, reason: inputEnd ?? "")
    }

    private func readHandshake(expecting accept: String, _ unsent: [(WebSocket.Message, Sender)]) {
        guard let end = input.readableBytesView.firstRange(of: "\r\n\r\n".utf8)?.upperBound else {
            if input.readableBytes > WebSocketHandler.maximumHandshakeSize { drop("The handshake is too large.") }
            return
        }
        let lines = (input.readString(length: end - input.readerIndex) ?? "").split(separator: "\r\n")
        let isAccepted = lines.contains { $0.lowercased().hasPrefix("sec-websocket-accept:") && $0.contains(accept) }
        guard lines.first?.hasPrefix("HTTP/1.1 101") == true, isAccepted else {
            return drop("The server did not accept the upgrade: \(lines.first?.prefix(100) ?? "")")
        }
        state = .open
        for (message, sender) in unsent { send(message, sender) }
    }

    private func write(_ opcode: WebSocketOpcode, payload: ByteBuffer, promise: EventLoopPromise<Void>?) {
        let frame = WebSocketFrame(fin: true, opcode: opcode, maskKey: isClient ? .random() : nil, data: payload)
        context?.writeAndFlush(wrapOutboundOut(frame), promise: promise)
    }

    private func scheduleCheck(_ context: ChannelHandlerContext) {
        timer = context.eventLoop.assumeIsolated().scheduleTask(in: WebSocketHandler.pingInterval) {
            self.checkPeer(context)
        }
    }

    /// Drops the connection of a peer that has stopped reading or responding. Otherwise it sends a ping.
    private func checkPeer(_ context: ChannelHandlerContext) {
        guard case .open = state else { return drop("The handshake timed out.") }
        assembler.limiter?.countInterval()
        let buffered = (try? context.channel.syncOptions?.getOption(.bufferedWritableBytes)) ?? 0
        stall = (buffered > 0 && buffered >= stall.bytes ? stall.intervals + 1 : 0, buffered)
        // A pong cannot arrive while this side is not reading.
        silentIntervals = receiver != nil && buffered == 0 ? silentIntervals + 1 : 0
        guard max(stall.intervals, silentIntervals) <= WebSocketHandler.maximumIdleIntervals else {
            return drop("The peer has stopped responding.")
        }
        scheduleCheck(context)
        if buffered == 0 { write(.ping, payload: ByteBuffer(), promise: nil) }
    }

    private func drop(_ reason: String) {
        end(WebSocket.Closed(code: 1_006, reason: reason))
        context?.close(promise: nil)
    }

    /// Fails the waiting and all later operations.
    private func end(_ status: WebSocket.Closed) {
        timer.take()?.cancel()
        if case .closed = state { return }
        if case .handshaking(_, let unsent) = exchange(&state, with: .closed(status)) {
            for (_, sender) in unsent { sender.resume(returning: .failure(status)) }
        }
        input = ByteBuffer()
        assembler.limiter?.setBufferedSize(0)
        receiver.take()?.resume(returning: .failure(status))
    }
}
