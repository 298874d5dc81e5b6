import HTTPTypes
import Hummingbird
import NIOCore
import NIOHTTPTypes
import OrchestraCore
import OrchestraTLS
import OrchestraTransport

/// Handles the parts of an HTTP/1.1 connection that Hummingbird leaves to the application.
///
/// - It responds to `Expect: 100-continue`, unless the declared body is too large. Otherwise curl would wait for a
///   second.
/// - It closes the connection after a response with `Connection: close`. It closes the output first, so that a peer
///   that is still sending can read the response. It closes the rest a moment later, even if the peer has more to send.
/// - It delays closing until all responses have left the write buffer. With a slow peer, most of a large response is
///   still buffered after it has been written.
/// - It tells the writer of a body when its data has left the write buffer. See ``BodySent``.
/// - It adds a body to the 400 response for bytes that are not HTTP.
/// - It fails a request body that does not arrive in time. The endpoint that reads the body returns that error.
/// - It fails a body that arrives in too many small chunks, each of which costs time on an event loop that all
///   connections share.
/// - It keeps the receive buffers small. A connection keeps them while it is idle, and no budget counts them.
/// - It prevents one address from using nearly all connections.
/// - It counts requests and unsent responses in the connection's ``ConnectionMemory/Account``.
/// - It closes the connection if the peer does not read its responses in time.
///
/// The handler is confined to its channel's event loop.
final class ConnectionHandler: ChannelDuplexHandler, RemovableChannelHandler {
    typealias InboundIn = HTTPRequestPart
    typealias InboundOut = HTTPRequestPart
    typealias OutboundIn = HTTPResponsePart
    typealias OutboundOut = HTTPResponsePart

    /// An outbound event whose promise completes when the body parts before it have been written to the socket.
    struct BodySent {}
    /// An outbound event that closes the connection without waiting for its responses to be sent.
    struct Drop {}

    /// The time for which a peer may keep sending after a response with `Connection: close`.
    private static let lingerTimeout = TimeAmount.seconds(2)
    /// The time after which a closing connection is dropped if the peer reads none of the remaining response.
    private static let stallTimeout = TimeAmount.seconds(10)

    /// The number of bytes that must arrive within the body timeout for the timeout to restart.
    private static let minimumProgress = 4 << 20
    /// The number of chunks that a body can have regardless of their size.
    private static let freeChunks = 1_024
    /// The number of bytes that allow one more chunk.
    private static let bytesPerChunk = 512
    /// The maximum size of a receive buffer, in bytes.
    private static let receiveBufferSize = 8 << 10
    /// The number of reads in one round of the event loop, each of which has its own buffer.
    private static let readsPerRound: UInt = 2
    /// The approximate memory of an unsent response apart from its body, in bytes.
    private static let responseOverhead = 1 << 10

    private let maximumBodySize: Int
    private let bodyTimeout: Duration
    private let addresses: ConcurrencyLimiter
    private let input: UnparsedInputHandler
    private let memory: ConnectionMemory.Account
    /// Whether the connection counts against its address's limit.
    private var isAdmitted = false
    private var closesAfterResponse = false
    private var isClosing = false
    private var isParserResponse = false
    private var lingerTimer: Scheduled<Void>?
    /// Whether a request has been only partly received.
    private var isReceiving = false
    /// The timer for the body timeout. It is set only if the body does not arrive together with the head.
    private var bodyEnd: Scheduled<Void>?
    /// The number of body bytes that have arrived since the timer was set.
    private var progress = 0
    /// The number of chunks and bytes of the current body. They also count everything after the last response.
    private var received = (chunks: 0, bytes: 0)
    private var isChunked = false
    private var hasTooManyChunks = false
    /// Completes when the latest part of a response body has been written to the socket.
    private var lastBodyPart: EventLoopFuture<Void>?
    /// The number of responses that have not been completely sent.
    private var unsentResponses = 0
    /// Runs while the write buffer is full.
    private let fullBufferTimer: StallTimer
    /// Runs while the connection waits for its last responses to be sent.
    private let closingTimer = StallTimer(timeout: ConnectionHandler.stallTimeout)
    /// The close operation to perform after all responses have been sent.
    private var closesWhenSent: CloseMode?

    init(
        limits: HTTPPort.Limits, addresses: ConcurrencyLimiter, input: UnparsedInputHandler,
        memory: ConnectionMemory.Account
    ) {
        maximumBodySize = limits.maximumBodySize
        bodyTimeout = limits.bodyTimeout
        fullBufferTimer = StallTimer(timeout: TimeAmount(limits.bodyTimeout))
        self.addresses = addresses
        self.input = input
        self.memory = memory
    }

    func channelActive(context: ChannelHandlerContext) {
        isAdmitted = addresses.acquire(for: ConcurrencyLimiter.Holder(memory.address))
        guard isAdmitted else { return context.close(promise: nil) }
        let allocator = AdaptiveRecvByteBufferAllocator(
            minimum: 64, initial: 2 << 10, maximum: ConnectionHandler.receiveBufferSize)
        // These fail only if the connection has already closed.
        _ = context.channel.setOption(.recvAllocator, value: allocator)
        _ = context.channel.setOption(.maxMessagesPerRead, value: ConnectionHandler.readsPerRound)
        context.fireChannelActive()
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        var part = unwrapInboundIn(data)
        input.didParse(part.textSize)
        count(part, context: context)
        // Read and discard data after the last response, so that the peer is not reset before it reads the response.
        guard !isClosing, !hasTooManyChunks else { return }
        switch part {
        case .head(let head):
            memory.addRequest(size: head.memorySize)
            isReceiving = true
            received = (chunks: 0, bytes: 0)
            isChunked = head.headerFields[.contentLength] == nil
            if head.headerFields[.expect]?.lowercased() == "100-continue",
                head.headerFields[.contentLength].flatMap({ Int($0) }) ?? 0 <= maximumBodySize
            {
                context.writeAndFlush(wrapOutboundOut(.head(HTTPResponse(status: .continue))), promise: nil)
            }
        case .body(var chunk):
            chunk.releaseUnusedStorage()
            part = .body(chunk)
            memory.addBody(size: chunk.readableBytes)
            progress += chunk.readableBytes
            if progress >= ConnectionHandler.minimumProgress { resetBodyTimer() }
        case .end(let trailers):
            if let trailers { memory.addBody(size: trailers.memorySize) }
            hasReceived()
        }
        context.fireChannelRead(wrapInboundOut(part))
    }

    /// Fails a body that has too many chunks, and drops the connection if the peer keeps sending them.
    private func count(_ part: HTTPRequestPart, context: ChannelHandlerContext) {
        guard isChunked || isClosing else { return }
        received.chunks += 1
        if case .body(let chunk) = part { received.bytes += chunk.readableBytes }
        let excess = received.chunks - received.bytes / ConnectionHandler.bytesPerChunk - ConnectionHandler.freeChunks
        guard excess > 0 else { return }
        if !exchange(&hasTooManyChunks, with: true) { context.fireErrorCaught(ConnectionHandler.smallChunks) }
        if excess == ConnectionHandler.freeChunks { context.close(promise: nil) }
    }

    private static var smallChunks: Problem {
        var problem = Problem(
            .badRequest, code: "invalidArgument", detail: "The request body has too many small chunks.",
            nextStep: "Send chunks of at least 1 KiB, or send a Content-Length.")
        problem.closesConnection = true
        return problem
    }

    func channelReadComplete(context: ChannelHandlerContext) {
        // A chunk that spans two reads arrives as two parts.
        if !hasTooManyChunks { received.chunks = max(received.chunks - 1, 0) }
        if isReceiving, bodyEnd == nil {
            bodyEnd = context.eventLoop.assumeIsolated().scheduleTask(in: TimeAmount(bodyTimeout)) {
                context.fireErrorCaught(self.lateBody)
            }
        }
        context.fireChannelReadComplete()
    }

    private func hasReceived() {
        isReceiving = false
        resetBodyTimer()
    }

    private func resetBodyTimer() {
        bodyEnd?.cancel()
        bodyEnd = nil
        progress = 0
    }

    private var lateBody: Problem {
        var problem = Problem(
            .requestTimeout, code: "deadlineExceeded", detail: "The request body did not arrive within \(bodyTimeout).",
            nextStep: "Send the body faster.")
        problem.closesConnection = true
        return problem
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        switch unwrapOutboundIn(data) {
        case .head(var head) where head.status == .badRequest && head.headerFields[.contentLength] == "0":
            // This is Hummingbird's own response to a request that it cannot parse.
            let problem = ConnectionHandler.unparsable
            head.headerFields = problem.headers
            closesAfterResponse = true
            isParserResponse = true
            context.write(wrapOutboundOut(.head(head)), promise: promise)
        case .head(let head):
            if head.headerFields[.connection] == "close" { closesAfterResponse = true }
            context.write(data, promise: promise)
        case .body(let chunk):
            let sent = promise ?? context.eventLoop.makePromise()
            countOutput(size: chunk.readableBytes, until: sent.futureResult)
            lastBodyPart = sent.futureResult
            context.write(data, promise: sent)
        case .end:
            if isParserResponse {
                isParserResponse = false
                context.write(wrapOutboundOut(.body(ConnectionHandler.unparsableBody)), promise: nil)
            }
            let sent = promise ?? context.eventLoop.makePromise()
            countOutput(size: ConnectionHandler.responseOverhead, until: sent.futureResult)
            unsentResponses += 1
            sent.futureResult.assumeIsolated().whenComplete { _ in self.hasSent(context) }
            context.write(data, promise: sent)
            if closesAfterResponse { closeSoon(context) }
        }
    }

    private func countOutput(size: Int, until sent: EventLoopFuture<Void>) {
        memory.addOutput(size: size)
        sent.whenComplete { [memory] _ in memory.removeOutput(size: size) }
    }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        if context.channel.isWritable { fullBufferTimer.stop() } else { fullBufferTimer.start(in: context) }
        context.fireChannelWritabilityChanged()
    }

    func triggerUserOutboundEvent(context: ChannelHandlerContext, event: Any, promise: EventLoopPromise<Void>?) {
        switch event {
        case is BodySent: (lastBodyPart ?? context.eventLoop.makeSucceededVoidFuture()).cascade(to: promise)
        case is Drop: context.close(promise: promise)
        default: context.triggerUserOutboundEvent(event, promise: promise)
        }
    }

    private func hasSent(_ context: ChannelHandlerContext) {
        unsentResponses -= 1
        guard unsentResponses == 0 else { return }
        closingTimer.stop()
        if isClosing {
            linger(context)
        } else if let mode = closesWhenSent {
            context.close(mode: mode, promise: nil)
        }
    }

    private func linger(_ context: ChannelHandlerContext) {
        context.close(mode: .output, promise: nil)
        lingerTimer?.cancel()
        lingerTimer = context.eventLoop.assumeIsolated().scheduleTask(in: ConnectionHandler.lingerTimeout) {
            context.close(promise: nil)
        }
    }

    private func closeSoon(_ context: ChannelHandlerContext) {
        isClosing = true
        context.flush()
        if unsentResponses > 0 { closingTimer.start(in: context) }
    }

    func close(context: ChannelHandlerContext, mode: CloseMode, promise: EventLoopPromise<Void>?) {
        // If the input is already closed, closing the output closes the whole connection and discards buffered data.
        guard mode != .input, unsentResponses > 0 else { return context.close(mode: mode, promise: promise) }
        promise.map { context.channel.closeFuture.cascade(to: $0) }
        let isWatched = isClosing || closesWhenSent != nil
        if closesWhenSent != .all { closesWhenSent = mode }
        guard !isWatched else { return }
        context.flush()
        closingTimer.start(in: context)
    }

    func channelInactive(context: ChannelHandlerContext) {
        lingerTimer?.cancel()
        closingTimer.stop()
        fullBufferTimer.stop()
        hasReceived()
        if exchange(&isAdmitted, with: false) { addresses.release(for: ConcurrencyLimiter.Holder(memory.address)) }
        memory.close()
        context.fireChannelInactive()
    }

    private static let unparsableProblem = Problem(
        .badRequest, code: "invalidArgument", detail: "The received bytes are not an HTTP/1.1 request.",
        nextStep: "Check the request line, the headers and their sizes.")

    private static let unparsableBody = ByteBuffer(bytes: unparsableProblem.document(path: "").json.jsonBytes)

    private static let unparsable: Response = {
        var response = unparsableProblem.response(path: "")
        response.headers[.contentLength] = String(unparsableBody.readableBytes)
        response.headers[.connection] = "close"
        return response
    }()
}
