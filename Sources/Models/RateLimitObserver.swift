/// Tells a worker that a provider has rejected a request because of a rate limit.
package enum RateLimitObserver {
    /// The closure to call for each such response to a request of the current task.
    @TaskLocal package static var notify: (@Sendable () -> Void)?
}
