import Logging
import NIOCore
import OrchestraCore
import OrchestraTLS

/// The channel handler for one connection between two nodes.
///
/// It performs the handshake, decodes incoming frames, writes outgoing frames in prioritized batches, sends pings and
/// enforces timeouts.
///
/// This class is `@unchecked Sendable` because its state is confined to the node's event loop.
final class Connection: ChannelDuplexHandler, @unchecked Sendable {
    typealias InboundIn = ByteBuffer
    typealias OutboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private enum Phase {
        /// Next states: open, closing, closed.
        case handshaking
        /// Next states: closing, closed.
        case open
        /// The connection ignores input, writes its queued frames and then closes. Next state: closed.
        case closing
        /// The terminal state.
        case closed
    }

    let table: ConnectionTable
    let isDialer: Bool
    /// The address that this node dialed, or `nil` for an accepted connection.
    let address: HostAndPort?
    /// The remote node, once it has identified itself.
    private(set) var remote: RemoteNode?
    /// Whether the connection was accepted and has not finished its handshake. The table maintains this flag.
    var isPendingHandshake = false
    /// The values of the table's event counter when the connection was accepted and when it opened.
    var acceptedAt = 0
    var openedAt = 0
    private(set) var wasOpened = false

    private var context: ChannelHandlerContext?
    private var phase = Phase.handshaking
    private var handshake: Handshake
    private var session: (any ConnectionSession)?
    private var splitter: FrameSplitter
    private var queue = WriteQueue()
    private var hasBegun = false
    private var isReadPending = false
    /// The time since the last complete frame arrived.
    private var silence: InactivityTimer
    /// The time for which the peer has not read pending data.
    private var stall: InactivityTimer
    private let watchInterval: TimeAmount
    private var sincePing = TimeAmount.zero
    private var watchdog: RepeatedTask?
    private var end: ConnectionEnd?
    /// The callback that receives the result of the dial, exactly once. Accepted connections have none.
    private var outcome: ((Result<Connection, ConnectionEnd>) -> Void)?

    init(
        table: ConnectionTable, side: Handshake.Side, purpose: ConnectionPurpose, address: HostAndPort?,
        outcome: ((Result<Connection, ConnectionEnd>) -> Void)? = nil
    ) {
        self.table = table
        self.address = address
        self.outcome = outcome
        isDialer = side != .listener
        handshake = Handshake(side, hello: table.makeHello(purpose), secret: table.settings.secret)
        let limits = table.limits
        splitter = FrameSplitter(maximumLength: limits.maximumHandshakeFrameLength, acceptsCompressed: false)
        let shortest = min(
            limits.handshakeTimeout, limits.silenceTimeout, limits.writeStallTimeout, limits.pingInterval)
        watchInterval = TimeAmount(min(max(shortest / 4, .milliseconds(10)), .seconds(1)))
        silence = InactivityTimer(step: watchInterval, now: .now())
        stall = silence
    }

    private var limits: TransportLimits { table.limits }

    /// The peer's name in logs: the dialed address, or the remote IP address of an accepted connection.
    var peerName: String {
        address?.description ?? context?.channel.remoteAddress.flatMap(\.ipAddress) ?? "?"
    }

    // MARK: Sending

    /// Whether more frames can be sent without building up a backlog.
    var isWritable: Bool {
        phase == .open && context?.channel.isWritable ?? false && queue.bytes < 1 << 20
    }

    var isOpen: Bool { phase == .open }

    /// The number of bytes in the write queue, excluding those in the kernel's buffer.
    var queuedBytes: Int { queue.bytes }

    /// Queues a frame that is usually small. The next ``flush()`` writes it.
    ///
    /// A large frame is compressed, and is queued with bulk priority if it is still large.
    func append(_ write: (inout ByteBuffer) -> Void) {
        guard phase == .open else { return }
        var large: ByteBuffer?
        queue.appendUrgent { buffer in
            let start = buffer.writerIndex
            write(&buffer)
            let length = buffer.writerIndex - start
            guard length >= limits.compressionThreshold else { return }
            FrameCompression.compress(&buffer, frameAt: start, threshold: limits.compressionThreshold)
            guard buffer.writerIndex - start > Connection.maximumUrgentLength else { return }
            large = buffer.getSlice(at: start, length: buffer.writerIndex - start)
            buffer.moveWriterIndex(to: start)
        }
        if let large { queue.append(large, .bulk) }
        if queue.bytes > limits.maximumUnsentBytes {
            fail(WireError(.slowReader, "the peer is reading too slowly, and \(queue.bytes) bytes are queued for it"))
        }
    }

    private static let maximumUrgentLength = 64 << 10

    /// Queues a complete frame. The next ``flush()`` writes it.
    func append(_ frame: ByteBuffer, _ priority: FramePriority) {
        guard phase == .open else { return }
        var frame = frame
        FrameCompression.compress(&frame, frameAt: frame.readerIndex, threshold: limits.compressionThreshold)
        queue.append(frame, priority)
    }

    /// Writes queued frames for as long as the channel is writable.
    func flush() {
        guard let context, phase != .closed, !queue.isEmpty else { return }
        while context.channel.isWritable, let chunk = queue.next() {
            context.write(wrapOutboundOut(chunk), promise: nil)
        }
        context.flush()
    }

    // MARK: Channel events

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        // Align the timer with those of the other connections, so that an idle process wakes once for all of them.
        let step = UInt64(watchInterval.nanoseconds)
        let first = watchInterval - .nanoseconds(Int64(NIODeadline.now().uptimeNanoseconds % step))
        watchdog = context.eventLoop.scheduleRepeatedTask(initialDelay: first, delay: watchInterval) { _ in
            self.watch(now: .now())
        }
        if context.channel.isActive { begin() }
    }

    func channelActive(context: ChannelHandlerContext) {
        begin()
        context.fireChannelActive()
    }

    /// Starts the handshake, at most once.
    ///
    /// A dialed channel is already active when this handler is added, but it may still fire `channelActive`.
    private func begin() {
        guard !hasBegun else { return }
        hasBegun = true
        silence = InactivityTimer(step: watchInterval, now: .now())
        stall = silence
        queue.appendUrgent { handshake.begin(to: &$0) }
        flush()
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        // Discard data that arrives while the connection is closing.
        guard phase == .handshaking || phase == .open else { return }
        splitter.append(unwrapInboundIn(data))
        do throws(WireError) {
            while phase == .handshaking || phase == .open, let frame = try splitter.next() {
                silence.reset()
                try receive(frame)
            }
        } catch {
            fail(error)
        }
    }

    func channelReadComplete(context: ChannelHandlerContext) {
        session?.readCompleted()
        flush()
        context.fireChannelReadComplete()
    }

    /// Whether the connection can read more data.
    ///
    /// Reading pauses while responses are backed up or the peer's messages are not being consumed. It does not pause
    /// merely because the channel is unwritable. The peer's channel may be unwritable too, and the two nodes would
    /// deadlock if neither read.
    private var mayRead: Bool { queue.bytes <= limits.maximumUnsentBytes / 2 && session?.isPaused != true }

    func read(context: ChannelHandlerContext) {
        if mayRead { context.read() } else { isReadPending = true }
    }

    /// Resumes reading if backpressure no longer applies.
    func resumeReading() {
        guard isReadPending, mayRead, let context else { return }
        isReadPending = false
        context.read()
    }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        if context.channel.isWritable {
            stall.reset()
            flush()
            session?.becameWritable()
            resumeReading()
        }
        context.fireChannelWritabilityChanged()
    }

    func channelInactive(context: ChannelHandlerContext) {
        finish()
        context.fireChannelInactive()
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        finish()
        self.context = nil
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        guard phase != .closed else { return }
        if let error = error as? TLSError {
            return fail(
                WireError(
                    .badTLS,
                    "TLS failed because one side does not use TLS or does not trust the other's certificate: \(error)"
                ))
        }
        // Other errors are I/O failures, such as a connection reset.
        end = end ?? .lost("the connection failed: \(error)")
        context.close(promise: nil)
    }

    private func finish() {
        guard phase != .closed || watchdog != nil else { return }
        phase = .closed
        watchdog?.cancel()
        watchdog = nil
        let reason = end ?? .lost("the peer closed the connection")
        table.ended(self)
        session?.ended(reason)
        session = nil
        reportOutcome(.failure(reason))
    }

    private func reportOutcome(_ result: Result<Connection, ConnectionEnd>) {
        let outcome = outcome
        self.outcome = nil
        outcome?(result)
    }

    // MARK: Frames

    private func receive(_ frame: Frame) throws(WireError) {
        guard phase == .open else { return try receiveHandshake(frame) }
        switch frame.kind {
        case .ping: append { $0.writeFrame(.pong) }
        case .pong: break
        case .hello, .proof, .welcome, .refusal:
            throw WireError(.badKind, "unexpected \(frame.kind) frame after the handshake")
        default: try session?.received(frame)
        }
    }

    private func receiveHandshake(_ frame: Frame) throws(WireError) {
        var output = ByteBuffer()
        defer { queue.append(output, .urgent) }
        switch try handshake.receive(frame, to: &output) {
        case .waiting:
            break
        case .introduced(let peer):
            remote = peer
            try checkCertificate(of: peer.identity)
            try table.admitOutbound(self, to: peer)
            handshake.prove(to: &output)
        case .proven(let peer):
            remote = peer
            try checkCertificate(of: peer.identity)
            try table.admitInbound(self, peer)
            handshake.welcome(to: &output)
            queue.append(output, .urgent)
            output = ByteBuffer()
            open(peer)
        case .opened(let peer):
            open(peer)
        }
    }

    /// Verifies that the peer's certificate names the identity that the peer claims.
    private func checkCertificate(of peer: NodeIdentity) throws(WireError) {
        guard table.settings.tls != nil else { return }
        let names = (try? context?.pipeline.syncOperations.handler(type: TLSHandler.self))?.peerURIs ?? []
        guard !names.contains(where: { CertificateName($0)?.covers(peer) == true }) else { return }
        throw WireError(
            .wrongCertificate,
            "the certificate of \(peer) needs the subject alternative name URI:\(CertificateName(peer)), "
                + "but has \(names.isEmpty ? "no URI" : names.joined(separator: ", "))")
    }

    private func open(_ peer: RemoteNode) {
        phase = .open
        wasOpened = true
        splitter.maximumLength = limits.maximumFrameLength
        splitter.acceptsCompressed = true
        session = table.opened(self, peer)
        reportOutcome(.success(self))
        if peer.purpose == .probe, isDialer { close("the probe succeeded") }
    }

    // MARK: Timeouts

    private func watch(now: NIODeadline) {
        guard let context else { return }
        let silence = silence.advance(to: now)
        let stall = stall.advance(to: now)
        // A graceful close can also stall if the peer does not read the remaining frames.
        let isStalled = !context.channel.isWritable || phase == .closing
        if !isStalled { self.stall.reset() }
        if isStalled, stall > TimeAmount(limits.writeStallTimeout) {
            if phase == .closing { return abort() }
            return fail(WireError(.slowReader, "the peer read no data for \(limits.writeStallTimeout)"))
        }
        switch phase {
        case .handshaking where silence > TimeAmount(limits.handshakeTimeout):
            if isDialer { end = .timedOut }
            fail(WireError(.silent, "the handshake did not finish within \(limits.handshakeTimeout)"))
        case .open where silence > TimeAmount(limits.silenceTimeout) && !isStalled && session?.isPaused != true:
            fail(WireError(.silent, "no complete frame arrived within \(limits.silenceTimeout)"))
        case .open:
            ping()
            session?.tick(at: now)
        case .handshaking, .closing, .closed:
            break
        }
    }

    /// Sends a ping if one is due.
    ///
    /// Both sides enforce the silence timeout, so an idle connection needs traffic in both directions. Only the dialer
    /// sends pings, and the listener responds to them.
    private func ping() {
        sincePing = sincePing + watchInterval
        guard isDialer, sincePing >= TimeAmount(limits.pingInterval), context?.channel.isWritable == true else {
            return
        }
        sincePing = .zero
        queue.appendUrgent { $0.writeFrame(.ping) }
        flush()
    }

    /// Closes the connection if it is still handshaking when the dial's overall timeout expires.
    func handshakeTimedOut() {
        guard phase == .handshaking else { return }
        end = .timedOut
        phase = .closing
        context?.close(promise: nil)
        if context == nil { finish() }
    }

    // MARK: Closing

    /// Whether the connection is still needed when its socket connects.
    var isWanted: Bool { phase == .handshaking }

    /// Closes the connection after writing the queued frames.
    func close(_ reason: String) {
        guard phase == .handshaking || phase == .open else { return }
        end = end ?? .closed(reason)
        closeAfterWriting()
    }

    /// Closes the connection immediately.
    func abort() {
        end = end ?? .closed("this node aborted the connection")
        context?.close(promise: nil)
        if context == nil { finish() }
    }

    /// Handles a dial that failed before a channel was established.
    func connectFailed(_ error: any Error) {
        guard phase == .handshaking else { return }
        end = end ?? ConnectionEnd(connecting: error)
        if let context { context.close(promise: nil) }
        finish()
    }

    /// Closes the connection because of a protocol error or a rejection by either side.
    ///
    /// Violations are counted and logged. During the handshake, the peer also receives the reason where that is useful.
    func fail(_ error: WireError) {
        guard phase == .handshaking || phase == .open else { return }
        end = end ?? .failed(error)
        if error.isViolation {
            (isDialer ? table.dialed : table.accepted).count(error.kind)
            log(error)
        }
        if phase == .handshaking, !handshake.wasRefused, shouldSendRefusal(error) {
            queue.appendUrgent { Refusal(error).write(to: &$0) }
            closeAfterWriting()
        } else {
            phase = .closing
            context?.close(promise: nil)
        }
    }

    /// Returns whether to send the peer a ``Refusal``. Invalid data and timeouts get no response.
    private func shouldSendRefusal(_ error: WireError) -> Bool {
        switch error.kind {
        case .badLength, .badKind, .malformed, .silent, .slowReader, .badTLS: false
        default: true
        }
    }

    private func log(_ error: WireError) {
        guard let suppressed = table.logLimiter.admit("\(peerName) \(error.kind.rawValue)", now: .now) else { return }
        var metadata: Logger.Metadata = [
            "peer": "\(peerName)", "reason": "\(error.kind.rawValue)", "detail": "\(error.message)",
            "suppressed": "\(suppressed)",
        ]
        if let remote { metadata["node"] = "\(remote.identity)" }
        table.logger.warning(
            isDialer ? "Connection to a peer failed" : "Rejected or closed a connection", metadata: metadata)
    }

    private func closeAfterWriting() {
        phase = .closing
        stall.reset()
        guard let context else { return finish() }
        while let chunk = queue.next() { context.write(wrapOutboundOut(chunk), promise: nil) }
        context.writeAndFlush(wrapOutboundOut(ByteBuffer())).whenComplete { _ in
            self.context?.close(promise: nil)
        }
    }
}
