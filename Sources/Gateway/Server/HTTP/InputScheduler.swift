import DequeModule
import NIOCore
import NIOPosix
import OrchestraCore

#if canImport(Darwin)
    import Darwin
#else
    import Glibc
#endif

/// Lets the addresses of a port's clients take turns at having their input decrypted and parsed on an event loop.
///
/// By itself, an event loop processes the input of all readable connections before it does anything else. A client with
/// many connections and expensive input, such as tiny TLS records or pipelined requests, would delay everyone.
///
/// The scheduler allows a short *slice* of such work. Further input waits in an ``InputOrder`` for a later slice.
/// Only waiting input begins a new slice, so even the input of a nearly idle port sometimes waits for a moment.
///
/// The scheduler is confined to its event loop.
final class InputScheduler {
    /// The time after which a slice ends. The input that is being processed is never interrupted.
    private static let sliceLength = TimeAmount.milliseconds(2)

    private let requestSlice: () -> Void
    private var waiting = InputOrder<ScheduledInputHandler>()
    private var usedTime = TimeAmount.zero

    /// Creates a scheduler.
    ///
    /// - Parameter requestSlice: Arranges a later call of ``runSlice()``.
    init(requestSlice: @escaping () -> Void) { self.requestSlice = requestSlice }

    /// Whether new input can be processed without waiting.
    var isAvailable: Bool { waiting.isEmpty && usedTime < InputScheduler.sliceLength }

    /// Processes input at once, and counts the time toward the current slice.
    func process(_ body: () -> Void) {
        let start = NIODeadline.now()
        body()
        usedTime += .now() - start
    }

    /// Calls the handler's ``ScheduledInputHandler/processNextBuffer()`` when it is the turn of its address.
    func enqueue(_ handler: ScheduledInputHandler, size: Int, from address: String) {
        if waiting.isEmpty { requestSlice() }
        waiting.append(handler, size: size, from: address)
    }

    /// Begins a new slice, and processes waiting input until that slice ends.
    func runSlice() {
        usedTime = .zero
        while usedTime < InputScheduler.sliceLength, let handler = waiting.popFirst() {
            process(handler.processNextBuffer)
        }
        if !waiting.isEmpty { requestSlice() }
    }

    /// Discards the waiting input, whose handlers refer to this scheduler.
    func stop() { waiting = InputOrder() }
}

/// Begins each slice of a scheduler when the process has caught up with the previous one.
///
/// A request for a slice first passes through the thread pool, behind the tasks that the previous slice has woken. The
/// backlog of a flood therefore stays in the scheduler, where other clients can overtake it. The request then passes
/// through a pipe, because an event loop does not poll its sockets for as long as a task or a timer is due.
///
/// This is the handler of that pipe's channel.
private final class SliceTrigger: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer

    let scheduler: InputScheduler

    init(pipe: any Channel) {
        scheduler = InputScheduler {
            // The task does not wait for anything, so it needs no owner. It has the priority of the requests' tasks.
            Task(priority: .medium) { pipe.writeAndFlush(ByteBuffer(bytes: [0]), promise: nil) }
        }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) { scheduler.runSlice() }

    func handlerRemoved(context: ChannelHandlerContext) { scheduler.stop() }
}

/// The schedulers of a port, one for each event loop.
struct InputSchedulers: Sendable {
    private var schedulers: [ObjectIdentifier: NIOLoopBound<InputScheduler>] = [:]

    /// Returns the scheduler of the event loop that the caller runs on.
    subscript(eventLoop: any EventLoop) -> InputScheduler? { schedulers[ObjectIdentifier(eventLoop)]?.value }

    /// Runs a scheduler on each event loop of a group until `body` returns.
    ///
    /// - Throws: ``OrchestraError`` with `unavailable` if the process cannot open a pipe, or the error of `body`.
    static func run(on group: some EventLoopGroup, _ body: (InputSchedulers) async throws -> Void) async throws {
        var result = InputSchedulers()
        var pipes: [any Channel] = []
        defer { for pipe in pipes { pipe.close(promise: nil) } }
        for eventLoop in group.makeIterator() {
            var ends: [CInt] = [-1, -1]
            guard pipe(&ends) == 0 else {
                throw OrchestraError(
                    .unavailable, "Cannot open a pipe: \(String(cString: strerror(errno)))",
                    nextStep: "Raise the limit on open files with ulimit -n.")
            }
            for end in ends { _ = fcntl(end, F_SETFD, FD_CLOEXEC) }
            let channel = try await NIOPipeBootstrap(group: eventLoop)
                .takingOwnershipOfDescriptors(input: ends[0], output: ends[1]).get()
            pipes.append(channel)
            result.schedulers[ObjectIdentifier(eventLoop)] = try await eventLoop.submit {
                let trigger = SliceTrigger(pipe: channel)
                try channel.pipeline.syncOperations.addHandler(trigger)
                return NIOLoopBound(trigger.scheduler, eventLoop: eventLoop)
            }.get()
        }
        try await body(result)
    }
}

/// The first handler of a connection. It holds input until the ``InputScheduler`` has time for it, and reads no more in
/// the meantime.
///
/// The handler is confined to its channel's event loop.
final class ScheduledInputHandler: ChannelDuplexHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer
    typealias OutboundIn = ByteBuffer

    private let scheduler: InputScheduler
    private let memory: ConnectionMemory.Account
    private var context: ChannelHandlerContext?
    /// The input that is waiting. It can be long, because a channel reads everything when its peer stops sending.
    private var buffers = Deque<ByteBuffer>()
    /// Whether a later handler has asked for more input while some was waiting. It had not seen the waiting input then,
    /// so its backpressure begins one read late.
    private var isReadDeferred = false
    /// The events that must not overtake the waiting input, such as its end or the start of a graceful shutdown.
    private var deferredEvents: [Any] = []

    init(scheduler: InputScheduler, memory: ConnectionMemory.Account) {
        self.scheduler = scheduler
        self.memory = memory
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        if scheduler.isAvailable { return scheduler.process { context.fireChannelRead(data) } }
        let buffer = unwrapInboundIn(data)
        buffers.append(buffer)
        memory.changeQueuedSize(by: buffer.readableBytes)
        scheduler.enqueue(self, size: buffer.readableBytes, from: memory.address)
    }

    func channelReadComplete(context: ChannelHandlerContext) {
        if buffers.isEmpty { context.fireChannelReadComplete() }
    }

    /// Passes the oldest waiting buffer to the next handler, unless the connection has closed.
    func processNextBuffer() {
        guard let context, let buffer = buffers.popFirst() else { return }
        memory.changeQueuedSize(by: -buffer.readableBytes)
        context.fireChannelRead(wrapInboundOut(buffer))
        context.fireChannelReadComplete()
        guard buffers.isEmpty else { return }
        for event in exchange(&deferredEvents, with: []) { context.fireUserInboundEventTriggered(event) }
        if exchange(&isReadDeferred, with: false) { context.read() }
    }

    func read(context: ChannelHandlerContext) {
        if buffers.isEmpty { context.read() } else { isReadDeferred = true }
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        if buffers.isEmpty { context.fireUserInboundEventTriggered(event) } else { deferredEvents.append(event) }
    }

    func channelInactive(context: ChannelHandlerContext) {
        // As in TCP, a reset discards unprocessed input. Otherwise a client could use it to skip the queue.
        memory.changeQueuedSize(by: -buffers.reduce(0) { $0 + $1.readableBytes })
        buffers = []
        isReadDeferred = false
        deferredEvents = []
        context.fireChannelInactive()
    }

    func handlerAdded(context: ChannelHandlerContext) { self.context = context }

    func handlerRemoved(context: ChannelHandlerContext) { self.context = nil }
}
