package import NIOCore

/// A channel handler that encrypts outbound data and decrypts inbound data.
///
/// Writes are buffered until the handshake completes. A ``TLSError`` is passed to the next handler before the channel
/// closes. A connection may close without `close_notify`, so the application protocol must detect truncated messages,
/// for example with length-prefixed frames.
package final class TLSHandler: ChannelDuplexHandler {
    package typealias InboundIn = ByteBuffer
    package typealias InboundOut = ByteBuffer
    package typealias OutboundIn = ByteBuffer
    package typealias OutboundOut = ByteBuffer

    private enum Phase {
        /// The channel is not active yet. The next phase is `handshaking` or `ended`.
        case idle
        /// The handshake is in progress. The next phase is `open` or `ended`.
        case handshaking
        /// The handshake is complete. The next phase is `ended`.
        case open
        /// The final phase, in which nothing is encrypted or decrypted.
        case ended
    }

    private let session: TLSSession
    private let onInput: ((_ excessMemory: Int) -> Void)?
    private var phase = Phase.idle
    /// The writes that are waiting for the handshake or for a flush.
    private var writes = CircularBuffer<(bytes: ByteBuffer, promise: EventLoopPromise<Void>?)>()
    /// The number of buffered writes that have been flushed.
    private var flushed = 0
    /// Whether a later handler has requested a read and has not received data yet.
    private var isReadPending = false
    private var hasDelivered = false
    /// Whether the peer has closed its sending side.
    private var hasPeerEnded = false

    /// Creates a handler. Throws ``TLSError`` if OpenSSL is out of memory.
    ///
    /// - Parameters:
    ///   - host: The name that the server's certificate must have. By default, the caller checks the names.
    ///   - onInput: Receives ``TLSSession/excessMemory`` whenever input has been processed.
    package init(
        _ context: TLSContext, host: String? = nil, onInput: ((_ excessMemory: Int) -> Void)? = nil
    ) throws(TLSError) {
        self.onInput = onInput
        session = try TLSSession(context)
        if let host { try session.expect(host: host) }
    }

    /// The URIs in the subject alternative names of the peer's certificate. They are available after the handshake.
    package var peerURIs: [String] { session.peerURIs }

    // MARK: Inbound

    package func handlerAdded(context: ChannelHandlerContext) {
        if context.channel.isActive { begin(context) }
    }

    package func handlerRemoved(context: ChannelHandlerContext) {
        end(failing: ChannelError.ioOnClosedChannel)
    }

    package func channelActive(context: ChannelHandlerContext) {
        begin(context)
        context.fireChannelActive()
    }

    package func channelInactive(context: ChannelHandlerContext) {
        if phase == .handshaking {
            end(failing: ChannelError.ioOnClosedChannel) {
                context.fireErrorCaught(TLSError(.connection, "the peer closed the connection during the handshake"))
            }
        }
        end(failing: ChannelError.ioOnClosedChannel)
        context.fireChannelInactive()
    }

    package func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        // OpenSSL would keep everything that follows `close_notify`, which RFC 8446 says to ignore.
        guard phase != .ended, !hasPeerEnded else { return }
        do throws(TLSError) {
            try session.receive(unwrapInboundIn(data))
            if phase == .handshaking { try performHandshake(context) }
            if phase == .open { try deliver(context) }
            onInput?(session.excessMemory)
        } catch {
            fail(context, error)
        }
    }

    package func channelReadComplete(context: ChannelHandlerContext) {
        // Only handshake data or a partial record arrived, so read again to satisfy the pending read.
        if isReadPending, !hasDelivered { context.read() }
        hasDelivered = false
        context.fireChannelReadComplete()
    }

    // MARK: Outbound

    package func read(context: ChannelHandlerContext) {
        isReadPending = true
        context.read()
    }

    package func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        guard phase != .ended else {
            promise?.fail(ChannelError.ioOnClosedChannel)
            return
        }
        writes.append((unwrapOutboundIn(data), promise))
    }

    package func flush(context: ChannelHandlerContext) {
        flushed = writes.count
        do throws(TLSError) { try encrypt(context) } catch { fail(context, error) }
        context.flush()
    }

    package func close(context: ChannelHandlerContext, mode: CloseMode, promise: EventLoopPromise<Void>?) {
        switch mode {
        case .all: break
        case .output:
            // Keep reading, because the peer may still send data.
            sendCloseNotify(context)
            return context.close(mode: .output, promise: promise)
        case .input:
            promise?.fail(ChannelError.operationUnsupported)
            return
        }
        sendCloseNotify(context)
        end(failing: ChannelError.ioOnClosedChannel) { context.close(mode: mode, promise: promise) }
    }

    // MARK: Handshake

    private func begin(_ context: ChannelHandlerContext) {
        guard phase == .idle else { return }
        phase = .handshaking
        do throws(TLSError) { try performHandshake(context) } catch { fail(context, error) }
    }

    private func performHandshake(_ context: ChannelHandlerContext) throws(TLSError) {
        let isDone = try session.performHandshake()
        sendOutput(context)
        guard isDone, phase == .handshaking else { return }
        phase = .open
        try encrypt(context)
        context.flush()
    }

    // MARK: Plaintext

    private func deliver(_ context: ChannelHandlerContext) throws(TLSError) {
        var text = context.channel.allocator.buffer(capacity: 0)
        var result = TLSSession.ReadResult.bytes
        var failure: TLSError?
        do throws(TLSError) {
            while result == .bytes { result = try session.read(into: &text) }
        } catch {
            failure = error
        }
        // Data that was decrypted before an error or a close is valid, so deliver it.
        if text.readableBytes > 0 {
            hasDelivered = true
            isReadPending = false
            text.releaseUnusedStorage()
            context.fireChannelRead(wrapInboundOut(text))
        }
        guard phase == .open else { return }
        if let failure { throw failure }
        // Reading can produce output, such as a response to the peer's key update.
        sendOutput(context)
        if result == .closed { handleCloseNotify(context) }
    }

    /// Handles the peer's `close_notify`. As without TLS, the channel's options determine whether it stays half-open.
    private func handleCloseNotify(_ context: ChannelHandlerContext) {
        if (try? context.channel.syncOptions?.getOption(.allowRemoteHalfClosure)) == true {
            guard !hasPeerEnded else { return }
            hasPeerEnded = true
            context.fireUserInboundEventTriggered(ChannelEvent.inputClosed)
        } else {
            sendCloseNotify(context)
            end(failing: ChannelError.ioOnClosedChannel) { context.close(promise: nil) }
        }
    }

    package func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        if case .inputClosed? = event as? ChannelEvent {
            guard !hasPeerEnded else { return }
            hasPeerEnded = true
        }
        context.fireUserInboundEventTriggered(event)
    }

    private func encrypt(_ context: ChannelHandlerContext) throws(TLSError) {
        while phase == .open, flushed > 0, let (bytes, promise) = writes.popFirst() {
            flushed -= 1
            do throws(TLSError) {
                let encrypted = try session.write(bytes, allocator: context.channel.allocator)
                context.write(wrapOutboundOut(encrypted), promise: promise)
            } catch {
                promise?.fail(error)
                throw error
            }
        }
    }

    private func sendOutput(_ context: ChannelHandlerContext) {
        guard let output = session.takeOutput(allocator: context.channel.allocator) else { return }
        context.writeAndFlush(wrapOutboundOut(output), promise: nil)
    }

    // MARK: Closing

    private func sendCloseNotify(_ context: ChannelHandlerContext) {
        guard phase == .open else { return }
        session.close()
        sendOutput(context)
    }

    /// Sends the pending alert, passes the error to the next handler and closes the channel.
    private func fail(_ context: ChannelHandlerContext, _ error: TLSError) {
        guard phase != .ended else { return }
        sendOutput(context)
        end(failing: error) {
            context.fireErrorCaught(error)
            context.close(promise: nil)
        }
    }

    /// Enters the final phase, runs `body` and then fails all buffered writes.
    private func end(failing error: any Error, _ body: () -> Void = {}) {
        phase = .ended
        let unwritten = writes
        writes.removeAll()
        flushed = 0
        body()
        for (_, promise) in unwritten { promise?.fail(error) }
    }
}
