package import NIOCore
import ServiceLifecycle

/// Waits until the surrounding service group shuts down gracefully or the task is cancelled.
///
/// Unlike `gracefulShutdown()`, it returns normally in both cases, so that a service always runs its cleanup.
package func waitForShutdownOrCancellation() async {
    try? await gracefulShutdown()
}

extension EventLoop {
    /// Runs `body` on the event loop and waits for it.
    ///
    /// It does nothing if the event loop has shut down, because the state that `body` would change is no longer used.
    package func runUnlessShutDown(_ body: @escaping @Sendable () -> Void) async {
        try? await submit { body() }.get()
    }
}
