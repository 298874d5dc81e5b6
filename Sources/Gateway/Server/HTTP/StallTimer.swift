import NIOCore

/// Closes a connection whose peer has stopped reading from the write buffer.
///
/// The timer is confined to its channel's event loop.
final class StallTimer {
    private let timeout: TimeAmount
    private var check: Scheduled<Void>?

    /// Creates a timer that has not started.
    ///
    /// - Parameter timeout: The time within which the buffer must shrink.
    init(timeout: TimeAmount) { self.timeout = timeout }

    /// Watches the write buffer until ``stop()`` is called.
    func start(in context: ChannelHandlerContext) {
        stop()
        guard let earlierSize = context.bufferedSize else { return }
        check = context.eventLoop.assumeIsolated().scheduleTask(in: timeout) {
            guard let size = context.bufferedSize, size < earlierSize else { return context.close(promise: nil) }
            self.start(in: context)
        }
    }

    func stop() { check?.cancel() }
}

extension ChannelHandlerContext {
    /// The number of bytes in the connection's write buffer, or `nil` if the connection has closed.
    fileprivate var bufferedSize: Int? {
        // Reading the option fails only after the connection has closed.
        try? channel.syncOptions?.getOption(.bufferedWritableBytes)
    }
}
