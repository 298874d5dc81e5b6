import Dispatch
import Synchronization

/// TLS contexts that are reloaded periodically, so that certificates can be renewed without a restart.
///
/// The files are read at every interval without checking for changes, so it does not matter how they were replaced.
/// Open connections keep their original context.
package final class RenewedContexts<Contexts: Sendable>: Sendable {
    private let interval: Duration
    private let read: @Sendable () throws(TLSError) -> Contexts
    private let failed: @Sendable (TLSError) -> Void
    private let contexts: Mutex<Contexts>
    /// The queue that reads the files. Connections never wait for it, because the files may be on an unresponsive
    /// mount.
    private let queue = DispatchQueue(label: "orchestra.tls.files", qos: .utility)

    /// Loads the contexts and schedules reloading.
    ///
    /// - Parameters:
    ///   - interval: The time between reloads. The default is 1 minute.
    ///   - read: A closure that creates the contexts from the files. It is called immediately, and later on a
    ///     background queue.
    ///   - failed: A closure that is called for the first of consecutive failed reloads. The previous contexts stay in
    ///     use.
    /// - Throws: ``TLSError`` if the initial load fails.
    package init(
        interval: Duration = .seconds(60), read: @escaping @Sendable () throws(TLSError) -> Contexts,
        failed: @escaping @Sendable (TLSError) -> Void
    ) throws(TLSError) {
        self.interval = interval
        self.read = read
        self.failed = failed
        contexts = Mutex(try read())
        readLater(isOutdated: false)
    }

    /// The contexts to use for a new connection.
    package var current: Contexts { contexts.withLock { $0 } }

    /// Schedules the next reload. `isOutdated` indicates whether the previous reload failed.
    private func readLater(isOutdated: Bool) {
        let (seconds, attoseconds) = interval.components
        let time = DispatchTimeInterval.nanoseconds(Int(seconds * 1_000_000_000 + attoseconds / 1_000_000_000))
        queue.asyncAfter(deadline: .now() + time) { [weak self] in self?.readAgain(isOutdated: isOutdated) }
    }

    private func readAgain(isOutdated: Bool) {
        do throws(TLSError) {
            let new = try read()
            contexts.withLock { $0 = new }
            readLater(isOutdated: false)
        } catch {
            if !isOutdated { failed(error) }
            readLater(isOutdated: true)
        }
    }
}
