internal import OrchestraCRdKafka

/// The state machine of a transactional producer. It receives the result of each librdkafka call and returns the next
/// action.
///
/// It follows librdkafka's rules for transactional errors ("Introduction to librdkafka", Transactional producer):
///
/// - A fatal error makes the producer unusable.
/// - An error that requires an abort aborts the transaction.
/// - A retriable error causes the same call to be retried.
/// - Any other error is fatal.
///
/// There is one exception: a producer whose transactional id has expired counts as fenced. The broker has forgotten
/// the epoch, so nothing proves that another producer did not take over in the meantime (KAFKA-18019). librdkafka
/// treats the expiry as abortable and registers the id again during the abort. See ``aborted(_:from:to:)``.
struct TransactionMachine {
    enum Phase: String, Sendable {
        /// Can transition to: initializing, closed.
        case created
        /// Can transition to: ready, created (after a timeout, so that it can be retried), fenced, fatal.
        case initializing
        /// Can transition to: inTransaction, fatal, fenced, closed.
        case ready
        /// Can transition to: committing, aborting, fenced, fatal.
        case inTransaction
        /// Can transition to: ready, aborting, fenced, fatal (including when the outcome remains unknown).
        case committing
        /// Can transition to: ready, fenced, fatal.
        case aborting
        /// A newer producer has the transactional id, or the id has expired. Can transition to: closed.
        case fenced
        /// Can transition to: closed.
        case fatal
        /// The final state.
        case closed

        fileprivate var validTransitions: Set<Phase> {
            switch self {
            case .created: [.initializing, .closed]
            case .initializing: [.ready, .created, .fenced, .fatal]
            case .ready: [.inTransaction, .fatal, .fenced, .closed]
            case .inTransaction: [.committing, .aborting, .fenced, .fatal]
            case .committing: [.ready, .aborting, .fenced, .fatal]
            case .aborting: [.ready, .fenced, .fatal]
            case .fenced, .fatal: [.closed]
            case .closed: []
            }
        }
    }

    /// The action to perform after a call has failed.
    enum Directive: Sendable {
        /// Retry the call with the same arguments.
        case retry
        /// Abort the transaction, and then report the error.
        case abort(KafkaError)
        /// Report the error without making further calls.
        case stop(KafkaError)
    }

    private(set) var phase = Phase.created
    let transactionalID: String
    /// Whether the transaction that is being aborted may already have been committed.
    private var abortFollowsCommit = false

    init(transactionalID: String) {
        self.transactionalID = transactionalID
    }

    /// Moves to the next phase.
    ///
    /// - Precondition: The transition is valid. An invalid transition is a bug in this module.
    mutating func enter(_ next: Phase) {
        precondition(
            phase.validTransitions.contains(next),
            "The transactional producer \(transactionalID) cannot transition from \(phase) to \(next).")
        phase = next
    }

    /// Returns the error that prevents a transaction from beginning, or `nil` if one can begin.
    func errorIfNotReady() -> KafkaError? {
        switch phase {
        case .ready: nil
        case .created:
            KafkaError(
                kind: .retriable, name: "_STATE",
                message: "The transactional producer \(transactionalID) is not initialized.",
                nextStep: "Call initialize(timeout:) first.")
        case .fenced:
            KafkaError(
                kind: .fenced, name: "_FENCED",
                message: "The transactional producer \(transactionalID) was fenced, or its id has expired.")
        case .fatal:
            KafkaError(
                kind: .fatal, name: "_FATAL", message: "The transactional producer \(transactionalID) has failed.",
                nextStep: "Close it and create a new one.")
        case .closed: .closed(transactionalID)
        case .initializing, .inTransaction, .committing, .aborting:
            KafkaError(
                kind: .retriable, name: "_STATE",
                message: "The transactional producer \(transactionalID) is busy (\(phase.rawValue)).")
        }
    }

    /// Returns the action for a call that failed in the current phase.
    ///
    /// - Parameters:
    ///   - failure: librdkafka's classification of the failure.
    ///   - error: The same failure as an ``KafkaError``.
    ///   - canRetry: Whether there is time left to retry the call.
    ///   - allDelivered: Whether every record of the transaction has been acknowledged. Only then can a commit have
    ///     reached the coordinator, so only then is its outcome in doubt.
    mutating func failed(
        _ failure: CallFailure, error: KafkaError, canRetry: Bool, allDelivered: Bool
    ) -> Directive {
        let isInDoubt = phase == .committing && allDelivered
        if failure.isFatal || failure.code == RD_KAFKA_RESP_ERR__FATAL {
            let isFenced = error.kind == .fenced
            enter(isFenced ? .fenced : .fatal)
            return .stop(isInDoubt ? error.with(.outcomeUnknown) : error.with(isFenced ? .fenced : .fatal))
        }
        let hasExpired = failure.code == RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING
        if hasExpired || error.kind == .fenced {
            enter(.fenced)
            return .stop(error.with(isInDoubt ? .outcomeUnknown : .fenced))
        }
        if phase != .aborting { abortFollowsCommit = isInDoubt }
        switch phase {
        case .initializing:
            if failure.isRetriable && canRetry { return .retry }
            guard failure.isRetriable else { break }
            enter(.created)
            return .stop(error.with(error.kind == .timedOut ? .timedOut : .retriable))
        case .inTransaction:
            if failure.requiresAbort { return abort(error) }
            if failure.isRetriable { return canRetry ? .retry : abort(error) }
        case .committing:
            if failure.requiresAbort { return abort(error) }
            if failure.isRetriable && canRetry { return .retry }
            guard failure.isRetriable else { break }
            // If a record is still unacknowledged, no commit was sent and the transaction could be aborted. However,
            // librdkafka rejects an abort once a commit has begun. The next producer with this id aborts it.
            enter(.fatal)
            return .stop(error.with(.outcomeUnknown))
        case .aborting:
            if failure.isRetriable && canRetry { return .retry }
        case .ready:
            guard failure.isRetriable else { break }
            return canRetry ? .retry : .stop(error.with(.abortable))
        case .created, .fenced, .fatal, .closed: break
        }
        enter(.fatal)
        return .stop(isInDoubt ? error.with(.outcomeUnknown) : error.with(.fatal))
    }

    /// Completes an abort, and fences the producer unless it has kept its producer id.
    ///
    /// After many errors, such as a message timeout or a rejected record, librdkafka sends `InitProducerId` during the
    /// abort and does not report it. If the broker still knows the transactional id, it verifies the current epoch and
    /// keeps the producer id. If the transactional id has expired, it assigns a new producer id without any check.
    ///
    /// - Parameters:
    ///   - cause: The error that caused the abort.
    ///   - before: The producer id before the abort, or `nil` if it is unknown.
    ///   - after: The producer id after the abort, or `nil` if it is unknown.
    /// - Returns: The error to report for the transaction.
    mutating func aborted(_ cause: KafkaError, from before: Int64?, to after: Int64?) -> KafkaError {
        if let before, before == after {
            enter(.ready)
            return cause
        }
        enter(.fenced)
        return KafkaError(
            kind: abortFollowsCommit ? .outcomeUnknown : .fenced, name: "_FENCED",
            message: "The transactional producer \(transactionalID) did not keep its producer id, so its transactional "
                + "id may have expired. The transaction was aborted after this error: \(cause.message)")
    }

    private mutating func abort(_ error: KafkaError) -> Directive {
        enter(.aborting)
        switch error.kind {
        case .tooLarge, .unknownTopic: return .abort(error)
        default: return .abort(error.with(.abortable))
        }
    }
}

extension KafkaError {
    /// Returns a copy of this error from an abort, with the error that caused the abort added to its message.
    func addingAbortCause(_ cause: KafkaError) -> KafkaError {
        var copy = self
        copy.message += " (cause of the abort: \(cause.message))"
        return copy
    }

    /// Returns a copy of this error with a different kind.
    func with(_ kind: Kind) -> KafkaError {
        var copy = self
        copy.kind = kind
        return copy
    }
}
