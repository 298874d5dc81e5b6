package import OrchestraCore
import Synchronization

/// A command that is waiting for its turn, its commit and its reply.
///
/// Only the first result is delivered, whether it comes from the partition's batch loop or from the caller's deadline.
package final class PendingCall: Sendable {
    package let request: GrainCallRequest
    /// The instant at which the caller stops waiting.
    package let deadline: ContinuousClock.Instant
    private let hasAnswer = Atomic(false)
    private let completion: @Sendable (Result<GrainCallReply, OrchestraError>) -> Void

    /// Creates a call that passes its result to `completion`.
    package init(
        _ request: GrainCallRequest, deadline: ContinuousClock.Instant,
        completion: @escaping @Sendable (Result<GrainCallReply, OrchestraError>) -> Void = { _ in }
    ) {
        self.completion = completion
        self.request = request
        self.deadline = deadline
    }

    /// The approximate size of the call in memory, in bytes.
    package var size: Int { request.payload.count + request.requestID.utf8.count + request.grain.key.utf8.count + 256 }

    package var isAnswered: Bool { hasAnswer.load(ordering: .relaxed) }

    package func answer(_ result: Result<GrainCallReply, OrchestraError>) {
        if !hasAnswer.exchange(true, ordering: .relaxed) { completion(result) }
    }

    package func succeed(_ reply: GrainCallReply) { answer(.success(reply)) }

    package func fail(_ error: OrchestraError) { answer(.failure(error)) }

    /// Marks the call as cancelled by its caller. Its turn may still run.
    func cancel() { fail(OrchestraError(.outcomeUnknown, "The call to \(request.method) was cancelled.")) }
}

/// A query that is waiting for a change before it is evaluated again.
package final class QueryWait: Sendable {
    package let grain: GrainID
    /// The instant at which the caller stops waiting.
    package let deadline: ContinuousClock.Instant
    private let outcome = OneShot<Result<Void, OrchestraError>>()

    package init(grain: GrainID, deadline: ContinuousClock.Instant) {
        self.grain = grain
        self.deadline = deadline
    }

    package var isOver: Bool { outcome.isResolved }

    /// Wakes the query because its condition may have been met.
    package func wake() { outcome.resolve(.success(())) }

    package func fail(_ error: OrchestraError) { outcome.resolve(.failure(error)) }

    /// Waits until the query should be evaluated again.
    package func value() async throws(OrchestraError) {
        let gone = OrchestraError(.unavailable, "The query was cancelled.")
        try await outcome.value(ifCancelled: .failure(gone)).get()
    }
}
