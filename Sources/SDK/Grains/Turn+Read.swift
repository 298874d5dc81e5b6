public import OrchestraCore

extension Turn {
    /// Runs a query on another grain's committed state.
    ///
    /// An event handler that queries the event's sender sees at least the state that was committed with the event.
    ///
    /// The query waits for a commit in progress but not for other turns, so grains that query each other cannot
    /// deadlock. The other grain may change again before this turn commits. A grain that queries itself sees its state
    /// from before this turn. The query counts toward the turn's 2-second timeout.
    ///
    /// If the other grain's owner is unavailable and the handler rethrows that error, the turn does not count as
    /// failed. The silo retries its event, one-way command or reminder until the owner is available, and the
    /// partition's later inputs wait. A direct command returns the error to its caller instead.
    ///
    /// - Parameters:
    ///   - query: The query to run.
    ///   - type: The type of the other grain.
    ///   - key: The key of the other grain, 1 to 512 bytes.
    ///   - acrossTenants: Pass `true` to use the key literally. By default, the key is confined to this grain's tenant.
    /// - Returns: The query's reply.
    /// - Throws: `OrchestraError` with `notFound` if the query handler throws ``QueryNotReady``, or `invalidArgument`
    ///   if the key is invalid. The code is `unavailable`, `notOwner`, `overloaded` or `deadlineExceeded` if the owner
    ///   cannot be reached. Other errors from the query handler are also thrown.
    public mutating func query<Q: GrainQuery>(
        _ query: Q, of type: GrainType, key: String, acrossTenants: Bool = false
    ) async throws(OrchestraError) -> Q.Reply {
        let target = try GrainID(type: type, key: resolve(key, acrossTenants: acrossTenants))
        guard let calls, let deadline = calls.deadline else {
            throw OrchestraError(
                .internalError, "This turn of \(grain) cannot query \(target) because it cannot suspend.")
        }
        let now = calls.now()
        let timeLeft = now.duration(to: deadline) - environment.limits.turnTime * Turn.readReserve
        var request = GrainCallRequest(
            requestID: "read", grain: target, kind: .read, method: Q.name, payload: try MessageCoding.encode(query),
            timeLeft: timeLeft, traceParent: traceParent)
        request.caller = identity.inherited
        let reply: GrainCallReply
        do {
            reply = try await calls.handler.handle(request)
        } catch {
            // If the turn had already used most of its time, a timeout does not mean that the owner is unavailable.
            let hadTime = timeLeft >= environment.limits.turnTime / 2 || error.code != .deadlineExceeded
            if error.isUnanswered, hadTime { unavailableReason = error }
            throw error
        }
        return try MessageCoding.decodeReply(Q.Reply.self, to: Q.name, from: reply.payload)
    }

    /// The fraction of the turn's timeout that a query leaves unused, so that the handler sees the error before the
    /// turn is abandoned.
    private static let readReserve = 0.05
}

/// The resources that a turn uses to reach other grains and the committed elements of its lists.
package struct TurnCalls: Sendable {
    package var handler: any GrainCallHandler
    package var now: @Sendable () -> ContinuousClock.Instant
    /// The time at which the turn is abandoned, or `nil` for a synchronous turn.
    package var deadline: ContinuousClock.Instant?
    /// Whether the turn's input has crashed several silos in a row.
    package var isPoisonMessage = false
    /// The error with which Kafka rejected the transaction of this turn's input, if any.
    package var rejection: OrchestraError?
    /// The committed elements of the grain's lists.
    package var lists = ListStore()
    /// The grains of this batch whose tenants are over their storage quota.
    package var quota = QuotaDecisions()
    /// The time that the tenants have used in this batch.
    package let timeShares = BatchTimeShares()

    package init(handler: any GrainCallHandler, now: @escaping @Sendable () -> ContinuousClock.Instant) {
        self.handler = handler
        self.now = now
    }
}

extension OrchestraError {
    /// Whether the call failed to reach its grain but may succeed on a retry.
    package var isUnanswered: Bool {
        [.unavailable, .notOwner, .overloaded, .deadlineExceeded].contains(code)
    }
}
