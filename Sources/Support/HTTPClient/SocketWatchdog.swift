import Dispatch
import Foundation
import OrchestraCore
import Synchronization

/// Shuts sockets down when their deadline passes.
///
/// libcurl checks its timeouts only between calls to the TLS library, and such a call does not return for as long as a
/// server keeps sending records that the library skips. Shutting the socket down from another thread ends the call.
final class SocketWatchdog: Sendable {
    /// The timer of an open socket.
    private struct Watch: @unchecked Sendable {
        // `@unchecked Sendable` is safe because dispatch sources are thread-safe.
        let timer: any DispatchSourceTimer
        let deadline: ContinuousClock.Instant
    }

    private let queue = DispatchQueue(label: "orchestra-http-watchdog")
    private let watches = Mutex<[Int32: Watch]>([:])

    /// Starts to watch a socket, which must later be closed with ``close(_:)``.
    func watch(_ socket: Int32, until deadline: ContinuousClock.Instant) {
        let timer = DispatchSource.makeTimerSource(queue: queue)
        timer.schedule(deadline: .now() + .milliseconds(Int((deadline - .now).wholeMilliseconds) + 1))
        timer.setEventHandler { self.shutDown(socket, ifDeadlineIs: deadline) }
        let watch = Watch(timer: timer, deadline: deadline)
        watches.withLock { $0[socket] = watch }
        timer.activate()
    }

    /// Stops watching a socket, and closes it.
    func close(_ socket: Int32) {
        watches.withLock { $0.removeValue(forKey: socket)?.timer.cancel() }
        Foundation.close(socket)
    }

    private func shutDown(_ socket: Int32, ifDeadlineIs deadline: ContinuousClock.Instant) {
        watches.withLock { watches in
            // The socket may have been closed since the timer fired, and another one may now have its number.
            guard watches[socket]?.deadline == deadline else { return }
            shutdown(socket, Int32(SHUT_RDWR))
        }
    }
}
