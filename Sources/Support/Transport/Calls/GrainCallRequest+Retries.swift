package import OrchestraCore
import Synchronization

extension GrainCallRequest {
    private static let minimumQueryAttemptTimeout = Duration.seconds(5)
    /// The number of queries that this process has in progress.
    private static let queryCount = Atomic(0)
    /// The timeout for one attempt at a query. It keeps a long poll from hanging after a lost response or a change of
    /// owner.
    ///
    /// It grows with the number of queries, so that idle long polls together cause at most 200 attempts per second.
    private static var queryAttemptTimeout: Duration {
        max(minimumQueryAttemptTimeout, .milliseconds(5) * queryCount.load(ordering: .relaxed))
    }
    /// The maximum number of attempts at a command that can end in `outcomeUnknown`. The limit exists because the
    /// command itself may be crashing the silos.
    private static let maximumUnknownOutcomes = 3

    /// Makes a call, and retries it with the same request ID until it gets a response or times out.
    ///
    /// The retries hide partition moves and silo failures from the caller. Other nodes on the call's path do not retry.
    ///
    /// - Parameter attempt: A closure that makes one attempt. `hasFailed` is `true` if the previous attempt could not
    ///   reach a silo, but never twice in a row.
    /// - Throws: The ``OrchestraError`` that the grain throws, or the last retryable error once the deadline passes. If
    ///   a command may have been committed, the code is `outcomeUnknown`.
    package func withRetries(
        _ attempt: (GrainCallRequest, _ hasFailed: Bool) async throws(OrchestraError) -> GrainCallReply
    ) async throws(OrchestraError) -> GrainCallReply {
        let deadline = ContinuousClock.now + min(timeLeft, .seconds(86_400))
        var request = self
        request.hops = 1
        let isQuery = kind != .command
        let isLongPoll = isQuery && timeLeft > GrainCallRequest.minimumQueryAttemptTimeout * 2
        if isQuery { GrainCallRequest.queryCount.add(1, ordering: .relaxed) }
        defer { if isQuery { GrainCallRequest.queryCount.subtract(1, ordering: .relaxed) } }
        var unknown: OrchestraError?
        var unknownCount = 0
        var hasFailed = false
        var hasTimedOut = false
        do throws(OrchestraError) {
            return try await retry(
                Backoff(minimum: .milliseconds(20), maximum: .milliseconds(320)),
                ifCancelled: unknown ?? OrchestraError(.unavailable, "The call to \(grain) was cancelled.")
            ) { () async throws(OrchestraError) -> GrainCallReply in
                var next = request
                if isQuery { next.timeLeft = min(next.timeLeft, GrainCallRequest.queryAttemptTimeout) }
                return try await attempt(next, hasFailed)
            } delay: { error, backoff in
                if isLongPoll, error.code == .overloaded {
                    // The caller would poll again at once, so the call waits here for as long as it would at the silo.
                    let delay = min(GrainCallRequest.queryAttemptTimeout, deadline - .now - .seconds(1))
                    request.timeLeft = deadline - .now - delay
                    return delay > .zero ? delay : nil
                }
                let isTransient = [.notOwner, .unavailable, .outcomeUnknown].contains(error.code)
                guard isTransient || isQuery && error.code == .deadlineExceeded else { return nil }
                if error.code == .outcomeUnknown {
                    unknown = error
                    unknownCount += 1
                    guard unknownCount < GrainCallRequest.maximumUnknownOutcomes else { return nil }
                }
                hasFailed = error.code == .unavailable && !hasFailed
                // Back off with jitter, because many calls may be waiting for the same partition.
                let delay = backoff.nextWithJitter()
                request.timeLeft = deadline - .now - delay
                hasTimedOut = request.timeLeft <= .zero
                return hasTimedOut ? nil : delay
            }
        } catch {
            // A timeout does not resolve the unknown outcome of an earlier attempt.
            throw hasTimedOut || error.code == .deadlineExceeded ? unknown ?? error : error
        }
    }
}
