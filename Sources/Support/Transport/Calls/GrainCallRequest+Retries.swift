package import OrchestraCore
import Synchronization

extension GrainCallRequest {
    /// The timeout for one attempt at a query. It keeps a long poll from hanging after a lost response or a change of
    /// owner.
    private static let queryAttemptTimeout = Duration.seconds(5)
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
        // Only a query with time for several attempts can be a long poll.
        let poll = isQuery && timeLeft > GrainCallRequest.queryAttemptTimeout * 2 ? LongPoll(to: grain) : nil
        defer { poll?.end() }
        var unknown: OrchestraError?
        var unknownCount = 0
        var hasFailed = false
        var hasTimedOut = false
        do throws(OrchestraError) {
            return try await retry(
                Backoff(minimum: .milliseconds(20), maximum: .milliseconds(320)),
                ifCancelled: unknown ?? cancellationError
            ) { () async throws(OrchestraError) -> GrainCallReply in
                var next = request
                let attemptTimeout = max(GrainCallRequest.queryAttemptTimeout, poll?.minimumInterval ?? .zero)
                if isQuery { next.timeLeft = min(next.timeLeft, attemptTimeout) }
                return try await attempt(next, hasFailed)
            } delay: { error, backoff in
                if error.code == .overloaded, let interval = poll?.minimumInterval,
                    interval > GrainCallRequest.queryAttemptTimeout
                {
                    // Thousands of callers would poll again at once, so the call waits here instead of at the silo.
                    let delay = min(interval, deadline - .now - .seconds(1))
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

/// A long poll in progress. This process counts them for each tenant, to limit the rate of their attempts.
private struct LongPoll {
    private static let counts = Mutex<[Tenant: Int]>([:])

    private let tenant: Tenant

    init(to grain: GrainID) {
        let tenant = Tenant(owning: grain.key)
        self.tenant = tenant
        LongPoll.counts.withLock { $0[tenant, default: 0] += 1 }
    }

    /// The time between two attempts with which all polls of the tenant together make 200 attempts per second.
    var minimumInterval: Duration { .milliseconds(5) * LongPoll.counts.withLock { $0[tenant, default: 0] } }

    func end() {
        LongPoll.counts.withLock { counts in
            let rest = counts[tenant, default: 1] - 1
            counts[tenant] = rest > 0 ? rest : nil
        }
    }
}
