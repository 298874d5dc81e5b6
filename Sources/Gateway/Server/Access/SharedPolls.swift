import OrchestraCore
import OrchestraWorkflows
import Synchronization

/// Sends identical long polls to the silos only once, and gives the result to all of them.
///
/// Opening another stream costs a client almost nothing. Without sharing, each commit would make a silo evaluate and
/// send the same reply once for each stream. Only the polls of the same caller are identical, so the silos still
/// authorize every reply.
final class SharedPolls: GrainCallHandler {
    private struct Poll: Hashable {
        let grain: GrainID
        let method: String
        let payload: Bytes
        let newerThan: UInt64?
        let after: GrainCallRequest.Position?
        /// The caller's encoding. Two different users can have names that are equal as strings.
        let caller: [UInt8]

        init(_ request: GrainCallRequest) {
            grain = request.grain
            method = request.method
            payload = request.payload
            newerThan = request.newerThan
            after = request.after
            caller = Array(request.caller.recorded.utf8)
        }
    }

    private enum Outcome {
        case result(Result<GrainCallReply, OrchestraError>, sentAt: ContinuousClock.Instant)
        /// The poll that was sent has timed out or was cancelled, so one of the others must take its place.
        case abandoned
        case cancelled
    }

    /// The errors with which a call ends when its time is up, which say nothing about a call with a later deadline.
    private static let timeoutCodes: [OrchestraError.Code] = [
        .deadlineExceeded, .unavailable, .notOwner, .outcomeUnknown,
    ]

    private let next: any GrainCallHandler
    /// The calls that wait for each poll in progress, other than the one that has sent it.
    private let waiters = Mutex<[Poll: [ObjectIdentifier: OneShot<Outcome>]]>([:])

    init(next: any GrainCallHandler) {
        self.next = next
    }

    /// The number of calls that are waiting for the result of another call.
    var waiterCount: Int { waiters.withLock { $0.values.reduce(0) { $0 + $1.count } } }

    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        guard request.isLongPoll else { return try await next.handle(request) }
        let poll = Poll(request)
        let start = ContinuousClock.now
        let deadline = start + request.timeLeft
        var request = request
        while let waiter = join(poll) {
            let outcome = await withTimeout(deadline - .now) { await waiter.value(ifCancelled: .cancelled) }
            waiters.withLock { $0[poll]?[ObjectIdentifier(waiter)] = nil }
            switch outcome {
            case .result(.success(let reply), _) where request.newerThan != nil: return reply
            // Any other result could be outdated, such as the end of a workflow that has been reset since.
            case .result(let result, let sentAt) where sentAt >= start: return try result.get()
            case .result, .abandoned, .cancelled, nil: break
            }
            if Task.isCancelled { throw request.cancellationError }
            request.timeLeft = deadline - .now
            guard request.timeLeft > .zero else {
                throw OrchestraError(.deadlineExceeded, "\(request.grain) did not change before the call's deadline.")
            }
        }
        return try await send(request, as: poll)
    }

    /// Returns the outcome to wait for, or `nil` if the caller must send the poll.
    private func join(_ poll: Poll) -> OneShot<Outcome>? {
        waiters.withLock { waiters in
            guard waiters[poll] != nil else {
                waiters[poll] = [:]
                return nil
            }
            let waiter = OneShot<Outcome>()
            waiters[poll]?[ObjectIdentifier(waiter)] = waiter
            return waiter
        }
    }

    private func send(_ request: GrainCallRequest, as poll: Poll) async throws(OrchestraError) -> GrainCallReply {
        let sentAt = ContinuousClock.now
        do {
            let reply = try await next.handle(request)
            finish(poll, with: .result(.success(reply), sentAt: sentAt))
            return reply
        } catch {
            let isAbandoned = SharedPolls.timeoutCodes.contains(error.code) || Task.isCancelled
            finish(poll, with: isAbandoned ? .abandoned : .result(.failure(error), sentAt: sentAt))
            throw error
        }
    }

    private func finish(_ poll: Poll, with outcome: Outcome) {
        let others = waiters.withLock { $0.removeValue(forKey: poll) } ?? [:]
        for waiter in others.values { waiter.resolve(outcome) }
    }
}

extension GrainCallRequest {
    /// Whether the call waits for anything that follows a known version or event.
    var isLongPoll: Bool { kind == .query && (newerThan != nil || method == GetEvents.name) }
}
