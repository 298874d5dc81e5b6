/// Tells a worker that a provider has rejected a request because of a rate limit.
///
/// The closure is wrapped in a struct, because a task-local closure crashes optimized builds of Swift 6.3.
package struct RateLimitObserver: Sendable {
    /// The observer of the current task's requests.
    @TaskLocal package static var current: RateLimitObserver?

    package let notify: @Sendable () -> Void

    package init(notify: @escaping @Sendable () -> Void) { self.notify = notify }
}
