package import OrchestraCore
package import OrchestraGrains
package import OrchestraRecords
import OrchestraWorkflows

/// The permanent record of one ``Effect``, which prevents a tool from applying the effect twice.
///
/// A run reserves the record, renews the reservation while the tool runs, and then settles it with the outcome. The
/// record's key is a digest, so a record whose arguments and result were erased contains no user data.
package struct EffectRecord: ErasableGrain, Codable {
    package static let type: GrainType = "effect"
    package static let hasSeveralUsers = false
    package static let access = AccessPolicy<Self>.closed
    package static let options = GrainOptions(essentialCommands: [Settle.name, EraseData.name])

    /// The run that has the reservation. A live run renews its reservation periodically.
    private var runner: String?
    /// Whether others must wait for the runner. This has no expiry time, because the record's next silo may have
    /// another clock.
    private var isHeld = false
    /// The number of polls by each waiting run since the last renewal. The counts are separate, because many waiting
    /// runs do not indicate that the runner has crashed.
    private var pollCounts: [String: Int] = [:]
    /// The run that most recently started the tool. Another run may have reserved the record since then to reconcile
    /// it.
    private var lastStartedRun: String?
    /// The time of the earliest attempt whose outcome is still unknown, and the run that made the attempt.
    private var firstAttemptTime: Timestamp?
    private var firstAttemptRun: String?
    private var arguments = ""
    /// The encoded ``ToolResult``, or a reference to it, once the effect has been applied.
    private var receipt: String?
    /// The owner id of the user for whom the effect was started.
    private var user: String?
    /// The last 10 conversations that reserved the effect. Deleting one of them erases the arguments and the result.
    private var conversations: [String] = []
    /// Whether the arguments and the result were deleted together with their conversation or user.
    private var isErased = false
    /// Whether a person has reported that another user's call had no effect. Later calls reuse its idempotency key, so
    /// if the report was wrong, the receiver returns that user's result.
    @OmittedIfFalse private var resultMayBelongToAnotherUser = false

    package init() {}

    package var listing: GrainListing? {
        isErased ? nil : .erasable(owner: user, at: firstAttemptTime ?? Timestamp(millisecondsSinceEpoch: 0))
    }

    /// The period during which an idempotent effect may be retried. Receivers such as grains remember an idempotency
    /// key for a day, and a run can last an hour.
    private static let idempotencyWindow = Duration.hours(23)

    /// The result of a reservation.
    enum ReservationResult: Codable, Sendable, Hashable {
        /// The caller has the reservation and may run the tool.
        case begin
        /// The caller has the reservation, but must first reconcile an earlier run whose outcome is unknown.
        ///
        /// - Parameters:
        ///   - run: The earlier run.
        ///   - isOld: Whether the idempotency key may have expired, so that a retry is unsafe even for an idempotent
        ///     effect.
        ///   - arguments: The arguments of the earlier run, unless they were erased or belong to another user.
        case unclear(run: String?, isOld: Bool, arguments: String?)
        /// Another run is applying the effect.
        case underway
        case applied(receipt: String, arguments: String)
        /// The effect was applied for another user, whose arguments and result the caller must not see.
        case doneForAnotherUser
        /// The effect was applied, and its arguments and result have been deleted.
        case erased
    }

    struct Reserve: GrainCommand {
        typealias Reply = ReservationResult
        var runner: String
        var arguments: String
        /// A run that had no effect, according to an operator. The verdict does not apply to any later run.
        var runWithoutEffect: String?
        /// The owner id of the user for whom the tool runs, if that user is authenticated.
        var user: String?
        /// The id of the outermost conversation for which the tool runs.
        var conversation: String?
    }

    struct Settle: GrainCommand {
        struct Reply: Codable, Sendable {
            /// Whether the run's user must not see the result of the effect.
            @OmittedIfFalse var isResultWithheld = false
        }

        static let name = "Settle"
        var runner: String
        var end: Outcome
        /// The notifications to publish if this command records that the effect was applied.
        var notifications: [NotificationEvent] = []
        /// The settling run's own call, if that call has applied the effect. A run that has reconciled another has none.
        var appliedBy: Call?
    }

    struct Call: Codable, Sendable {
        /// The owner id of the user for whom the tool has run, if that user is authenticated.
        var user: String?
        var arguments: String
    }

    enum Outcome: Codable, Sendable, Hashable {
        case applied(receipt: String)
        /// This run had no effect. The next run may start, unless the outcome of an earlier run is unknown.
        case notApplied
        case unknown
    }

    package static let handlers = Handlers<Self> {
        Command(Reserve.self) { effect, reservation, turn in
            let result = effect.reserve(reservation, at: turn.now)
            if let id = reservation.conversation, effect.receipt == nil, effect.runner == reservation.runner,
                !effect.isErased, !effect.conversations.contains(id)
            {
                effect.conversations = effect.conversations.suffix(9) + [id]
                try turn.register(asDependentOf: id)
            }
            return result
        }
        Command(EraseData.self) { effect, erasure, turn in
            try effect.erase(erasure.source, &turn)
            return NoReply()
        }
        Command(Settle.self) { effect, settle, turn in
            guard effect.receipt == nil else {
                return Settle.Reply(isResultWithheld: effect.resultMayBelongToAnotherUser)
            }
            switch settle.end {
            case .applied where effect.resultMayBelongToAnotherUser:
                effect.receipt = ""
                effect.arguments = ""
                effect.user = nil
                effect.conversations = []
                effect.isErased = true
            case .applied where effect.isErased: effect.receipt = ""
            case .applied(let receipt):
                effect.receipt = receipt
                // A run can end after another has replaced it, and its result belongs to its own user.
                if let call = settle.appliedBy {
                    effect.user = call.user
                    effect.arguments = call.arguments
                }
                try turn.countReferences(toBlobsIn: effect.arguments + receipt, by: 1)
                for var notification in settle.notifications {
                    // A run that reconciles the effect may belong to another user, who must not learn the result.
                    notification.audience = notification.audience.replacingPublisher(with: effect.user)
                    try turn.publish(notification)
                }
            // Any run may report that the effect was applied. Only the current runner may report another outcome.
            case _ where effect.runner != settle.runner: break
            case .notApplied where effect.firstAttemptRun == settle.runner:
                effect.runner = nil
                effect.firstAttemptTime = nil
                effect.arguments = ""
                effect.conversations = []
                effect.isErased = false
            // The runner knows only its own outcome. An earlier run may have applied the effect.
            case .notApplied, .unknown: effect.isHeld = false
            }
            return Settle.Reply(isResultWithheld: effect.resultMayBelongToAnotherUser)
        }
    }

    private mutating func erase(_ source: EraseData.Source, _ turn: inout Turn) throws {
        switch source {
        case .workflow(let id): guard conversations.contains(id) else { return }
        case .user(let owners): guard owners.contains(where: { $0 == user }) else { return }
        case .everything: break
        }
        // The effect was not applied and no run may have applied it, so the record is not needed.
        guard runner != nil || receipt != nil else { return turn.deleteState() }
        if let receipt { try turn.countReferences(toBlobsIn: arguments + receipt, by: -1) }
        arguments = ""
        receipt = receipt.map { _ in "" }
        user = nil
        conversations = []
        isErased = true
    }

    mutating func reserve(_ reservation: Reserve, at now: Timestamp) -> ReservationResult {
        if receipt != nil, isErased { return .erased }
        let isVisible = reservation.user == nil || reservation.user == user
        if let receipt {
            return isVisible ? .applied(receipt: receipt, arguments: arguments) : .doneForAnotherUser
        }
        let isFreeOrOwn = runner == nil || runner == reservation.runner
        if !isFreeOrOwn {
            let polls = pollCounts[reservation.runner, default: 0]
            if isHeld, polls < EffectRun.pollsBeforeTakeover {
                pollCounts[reservation.runner] = polls + 1
                return .underway
            }
            // After a takeover, no run can guarantee that the earlier attempt had no effect.
            firstAttemptRun = nil
        }
        let hadNoEffect = reservation.runWithoutEffect != nil && reservation.runWithoutEffect == lastStartedRun
        runner = reservation.runner
        isHeld = true
        pollCounts = [:]
        guard isFreeOrOwn || hadNoEffect else {
            let isOld = firstAttemptTime.map { now >= $0 + EffectRecord.idempotencyWindow } ?? true
            return .unclear(run: lastStartedRun, isOld: isOld, arguments: isVisible && !isErased ? arguments : nil)
        }
        if hadNoEffect, !isVisible { resultMayBelongToAnotherUser = true }
        if hadNoEffect || firstAttemptTime == nil {
            firstAttemptTime = now
            firstAttemptRun = reservation.runner
        }
        // Store the arguments only when a run starts, so that reconciliation keeps those of the earlier run.
        // A renewal must not store them again after they were erased.
        if lastStartedRun != reservation.runner { isErased = false }
        lastStartedRun = reservation.runner
        if !isErased {
            arguments = reservation.arguments
            user = reservation.user
        }
        return .begin
    }
}
