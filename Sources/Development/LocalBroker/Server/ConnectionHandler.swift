import DequeModule
import Logging
import Metrics
import NIOCore

// This handler serves one client connection. It starts requests in the order in which they arrive and sends the
// responses in the same order, even if the requests complete out of order. These rules keep one client from affecting
// the others:
//
// - A frame that is malformed or declares a length above the limit closes only this connection. The memory for a frame
//   grows with the bytes received, not with the declared length.
// - Reading pauses while too many requests are in flight, while the client is not reading its responses, and while the
//   broker is overloaded with pending disk writes. Processing of buffered requests pauses too.
// - The broker counts the bytes of incomplete requests and unread responses across all connections. If a total exceeds
//   its limit, the broker closes the connection that holds the most bytes.
//
/// Splits a connection's byte stream into requests and sends the responses in request order.
final class ConnectionHandler: ChannelDuplexHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private let core: BrokerCore
    private let limits: LocalBrokerConfiguration.Limits
    private var context: ChannelHandlerContext?
    private var received = ByteBuffer()
    private var slots: Deque<ResponseSlot> = []
    private var isReadWanted = false
    private var isFlushScheduled = false
    /// The last response of the current event loop tick. It is held back and written together with the flush.
    private var unwritten: ByteBuffer?
    private var unflushedBytes = 0
    /// The number of response bytes that have been flushed to the channel but not yet sent to the client.
    private(set) var outboundBytes = 0
    /// The number of buffered request bytes that this connection has added to the broker's total.
    private(set) var inboundBytes = 0
    private var isClosing = false
    private var isProcessing = false
    /// The number of responses that are being read from the database. The next request waits until they are complete.
    private var coldReads = 0
    private(set) var clientHost = ""
    /// The broker's IP address on this connection.
    private(set) var localHost: String?
    private(set) var lastActivity = NIODeadline.now()
    /// This connection's fetches that are waiting for data.
    var delayedFetches: [ObjectIdentifier: DelayedFetch] = [:]

    init(core: BrokerCore) {
        self.core = core
        limits = core.configuration.limits
    }

    // MARK: Lifecycle

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        clientHost = "/" + (context.remoteAddress?.ipAddress ?? "unknown")
        localHost = context.localAddress?.ipAddress
        core.connections[ObjectIdentifier(self)] = self
    }

    func channelInactive(context: ChannelHandlerContext) {
        detach()
        context.fireChannelInactive()
    }

    func handlerRemoved(context: ChannelHandlerContext) { detach() }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        core.logger.debug("Connection failed", metadata: ["client": "\(clientHost)", "error": "\(error)"])
        close()
    }

    private func detach() {
        guard context != nil else { return }
        context = nil
        isClosing = true
        core.connections[ObjectIdentifier(self)] = nil
        for fetch in Array(delayedFetches.values) { fetch.abandon() }
        delayedFetches = [:]
        slots = []
        received = ByteBuffer()
        countInbound()
        core.outboundBytes -= unflushedBytes
        unflushedBytes = 0
        unwritten = nil
    }

    func close() {
        isClosing = true
        context?.close(promise: nil)
    }

    /// Closes the connection and immediately releases its buffers and pending requests.
    func abandon() {
        close()
        detach()
    }

    /// Closes the connection if it has been idle for longer than `limit`.
    func closeIfIdle(now: NIODeadline, limit: TimeAmount) {
        guard now - lastActivity > limit else { return }
        core.logger.debug("Closing an idle connection", metadata: ["client": "\(clientHost)"])
        close()
    }

    // MARK: Requests

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        lastActivity = .now()
        var bytes = unwrapInboundIn(data)
        guard self.context != nil else { return }
        core.metrics.receivedBytes.increment(by: bytes.readableBytes)
        if received.readableBytes == 0 {
            received = bytes
        } else {
            received.writeBuffer(&bytes)
        }
        processRequests()
        countInbound()
        core.limitInbound()
    }

    private func countInbound() {
        core.inboundBytes += received.readableBytes - inboundBytes
        inboundBytes = received.readableBytes
    }

    /// Pauses request processing while a response is read from the database.
    func beginColdRead() { coldReads += 1 }

    func endColdRead() { coldReads -= 1 }

    /// Whether the client is reading its responses fast enough for the broker to prepare more.
    private var canBufferResponses: Bool {
        coldReads == 0 && unflushedBytes < BrokerCore.largeResponseBytes && context?.channel.isWritable == true
    }

    /// Processes buffered requests until none is complete or back pressure applies.
    private func processRequests() {
        // An immediate response calls this method again. Without this guard, thousands of small requests would overflow
        // the stack.
        guard !isProcessing else { return }
        isProcessing = true
        defer { isProcessing = false }
        while !isClosing, core.acceptsRequests, !core.isOverloaded, canBufferResponses,
            slots.count < limits.maximumRequestsInFlight,
            let frame = nextFrame()
        {
            let slot = ResponseSlot(connection: self)
            slots.append(slot)
            do throws(WireError) {
                try core.handle(frame, slot: slot, clientHost: clientHost)
            } catch {
                closeAsInvalid(reason: "\(error)")
            }
        }
        if received.readableBytes == 0 {
            received = ByteBuffer()
        } else if received.readerIndex > 1 << 16 {
            received.discardReadBytes()
        }
        countInbound()
    }

    private func nextFrame() -> ByteBuffer? {
        guard let length = received.getInteger(at: received.readerIndex, as: Int32.self) else { return nil }
        guard length >= 8, Int(length) <= limits.maximumRequestBytes else {
            closeAsInvalid(
                reason: "The frame declares \(length) bytes, but its size must be 8 to \(limits.maximumRequestBytes).")
            return nil
        }
        guard received.readableBytes >= 4 + Int(length) else { return nil }
        received.moveReaderIndex(forwardBy: 4)
        return received.readSlice(length: Int(length))
    }

    private func closeAsInvalid(reason: String) {
        core.logger.info(
            "Closing a connection that sent an invalid request",
            metadata: ["client": "\(clientHost)", "reason": "\(reason)"])
        core.metrics.rejectedConnections.increment()
        close()
    }

    // MARK: Responses

    /// Writes all consecutive ready responses at the front of the queue. A slot calls this method when it is filled.
    func slotIsReady() {
        guard let context, !isClosing else { return }
        var hasWritten = false
        while let slot = slots.first, slot.isReady {
            slots.removeFirst()
            guard let frame = slot.takeFrame() else { continue }
            hasWritten = true
            write(frame, context)
        }
        if hasWritten { scheduleFlush(context) }
        if received.readableBytes > 0 { processRequests() }
        resumeReading()
    }

    private func write(_ frame: ByteBuffer, _ context: ChannelHandlerContext) {
        if let unwritten { context.write(wrapOutboundOut(unwritten), promise: nil) }
        unwritten = frame
        unflushedBytes += frame.readableBytes
        core.outboundBytes += frame.readableBytes
        core.metrics.sentBytes.increment(by: frame.readableBytes)
    }

    /// Schedules a single flush for all responses of the current event loop tick.
    private func scheduleFlush(_ context: ChannelHandlerContext) {
        guard !isFlushScheduled else { return }
        isFlushScheduled = true
        context.eventLoop.assumeIsolated().execute { [self] in
            isFlushScheduled = false
            lastActivity = .now()
            flush()
        }
    }

    /// Flushes the responses to the channel. They count as outbound bytes until the last one has been written to the
    /// socket.
    private func flush() {
        guard let context, let last = unwritten else { return }
        unwritten = nil
        let byteCount = unflushedBytes
        unflushedBytes = 0
        outboundBytes += byteCount
        let promise = context.eventLoop.makePromise(of: Void.self)
        promise.futureResult.assumeIsolated().whenComplete { [self] _ in
            outboundBytes -= byteCount
            core.outboundBytes -= byteCount
        }
        context.writeAndFlush(wrapOutboundOut(last), promise: promise)
        core.limitOutbound()
        resume()
    }

    // MARK: Back pressure

    func read(context: ChannelHandlerContext) {
        if mayRead(context) {
            context.read()
        } else {
            isReadWanted = true
        }
    }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        resume()
        context.fireChannelWritabilityChanged()
    }

    /// Resumes processing and reading after broker overload or a slow client paused them.
    func resume() {
        if received.readableBytes > 0 { processRequests() }
        resumeReading()
    }

    private func resumeReading() {
        guard isReadWanted, let context, mayRead(context) else { return }
        isReadWanted = false
        context.read()
    }

    private func mayRead(_ context: ChannelHandlerContext) -> Bool {
        slots.count < limits.maximumRequestsInFlight && coldReads == 0 && context.channel.isWritable
            && !core.isOverloaded
    }
}

/// A placeholder that reserves a response's position in its connection's response order.
final class ResponseSlot {
    private(set) weak var connection: ConnectionHandler?
    private(set) var isReady = false
    private var frame: ByteBuffer?

    init(connection: ConnectionHandler?) { self.connection = connection }

    /// Stores the response and notifies the connection.
    ///
    /// - Parameter frame: The encoded response, or `nil` for a request that has no response (`acks=0`).
    func fill(_ frame: ByteBuffer?) {
        guard !isReady else { return }
        self.frame = frame
        isReady = true
        connection?.slotIsReady()
    }

    func takeFrame() -> ByteBuffer? {
        defer { frame = nil }
        return frame
    }
}

/// The information needed to respond to an in-flight request.
struct RequestContext {
    let api: KafkaAPI
    let version: Int16
    let correlationID: Int32
    let clientID: String
    let clientHost: String
    let slot: ResponseSlot
    let logger: Logger
    /// The timer that records the request's latency.
    let latency: Metrics.Timer?
    private let started = NIODeadline.now()

    init(
        api: KafkaAPI, version: Int16, correlationID: Int32, clientID: String, clientHost: String, slot: ResponseSlot,
        logger: Logger, latency: Metrics.Timer? = nil
    ) {
        self.api = api
        self.version = version
        self.correlationID = correlationID
        self.clientID = clientID
        self.clientHost = clientHost
        self.slot = slot
        self.logger = logger
        self.latency = latency
    }

    var connection: ConnectionHandler? { slot.connection }

    @inline(never)
    func respond(_ response: some WireStructure, sizeHint: Int = 128) {
        latency?.recordNanoseconds((NIODeadline.now() - started).nanoseconds)
        do throws(WireError) {
            slot.fill(
                try ResponseFrame.encode(
                    response, api: api, version: version, correlationID: correlationID, sizeHint: sizeHint,
                    allocator: ByteBufferAllocator()))
        } catch {
            logger.error("Failed to encode a response", metadata: ["api": "\(api.key)", "error": "\(error)"])
            slot.connection?.close()
        }
    }

    func completeWithoutResponse() { slot.fill(nil) }
}
