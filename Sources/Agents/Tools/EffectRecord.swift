import Foundation
import Logging
package import OrchestraCore
package import OrchestraGrains
import OrchestraKernel
package import OrchestraRecords
import OrchestraWorkflows

/// The permanent record of one ``Effect``, which prevents a tool from applying the effect twice.
///
/// A run reserves the record, renews the reservation while the tool runs, and then settles it with the outcome. The
/// record's key is a digest, so a record whose arguments and result were erased contains no user data.
package struct EffectRecord: ErasableGrain, Codable, BuiltInGrain {
    package static let type: GrainType = "effect"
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
    private var receipt: String?
    /// The owner id of the user for whom the effect was started.
    private var user: String?
    /// The last 10 conversations that reserved the effect. Deleting one of them erases the arguments and the result.
    private var conversations: [String]?
    /// Whether the arguments and the result were deleted together with their conversation or user.
    private var isErased: Bool?

    package init() {}

    package var listing: GrainListing? {
        isErased == true ? nil : .erasable(owner: user, at: firstAttemptTime ?? Timestamp(millisecondsSinceEpoch: 0))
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
        case unclear(run: String?, isOld: Bool? = nil)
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
        var undone: String?
        /// The owner id of the user for whom the tool runs, if that user is authenticated.
        var user: String?
        /// The id of the outermost conversation for which the tool runs.
        var conversation: String?
    }

    struct Settle: GrainCommand {
        typealias Reply = NoReply
        static let name = "Settle"
        var runner: String
        var end: Outcome
        /// The notifications to publish if this command records that the effect was applied.
        var notifications: [NotificationEvent]?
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
                effect.isErased != true, effect.conversations?.contains(id) != true
            {
                effect.conversations = (effect.conversations ?? []).suffix(9) + [id]
                try turn.register(asDependentOf: id)
            }
            return result
        }
        Command(EraseData.self) { effect, erasure, turn in
            try effect.erase(erasure.source, &turn)
            return NoReply()
        }
        Command(Settle.self) { effect, settle, turn in
            guard effect.receipt == nil else { return NoReply() }
            switch settle.end {
            case .applied where effect.isErased == true: effect.receipt = ""
            case .applied(let receipt):
                effect.receipt = receipt
                try turn.countReferences(toBlobsIn: effect.arguments + receipt, by: 1)
                for notification in settle.notifications ?? [] { try turn.publish(notification) }
            // Any run may report that the effect was applied. Only the current runner may report another outcome.
            case _ where effect.runner != settle.runner: break
            case .notApplied where effect.firstAttemptRun == settle.runner:
                effect.runner = nil
                effect.firstAttemptTime = nil
                effect.arguments = ""
                effect.conversations = nil
                effect.isErased = nil
            // The runner knows only its own outcome. An earlier run may have applied the effect.
            case .notApplied, .unknown: effect.isHeld = false
            }
            return NoReply()
        }
    }

    private mutating func erase(_ source: EraseData.Source, _ turn: inout Turn) throws {
        switch source {
        case .workflow(let id): guard conversations?.contains(id) == true else { return }
        case .user(let owners): guard owners.contains(where: { $0 == user }) else { return }
        case .everything: break
        }
        // The effect was not applied and no run may have applied it, so the record is not needed.
        guard runner != nil || receipt != nil else { return turn.deleteState() }
        if let receipt { try turn.countReferences(toBlobsIn: arguments + receipt, by: -1) }
        arguments = ""
        receipt = receipt.map { _ in "" }
        user = nil
        conversations = nil
        isErased = true
    }

    mutating func reserve(_ reservation: Reserve, at now: Timestamp) -> ReservationResult {
        if receipt != nil, isErased == true { return .erased }
        if let receipt {
            let isVisible = reservation.user == nil || reservation.user == user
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
        let isUndone = reservation.undone != nil && reservation.undone == lastStartedRun
        runner = reservation.runner
        isHeld = true
        pollCounts = [:]
        guard isFreeOrOwn || isUndone else {
            return .unclear(
                run: lastStartedRun, isOld: firstAttemptTime.map { now >= $0 + EffectRecord.idempotencyWindow } ?? true)
        }
        if isUndone || firstAttemptTime == nil {
            firstAttemptTime = now
            firstAttemptRun = reservation.runner
        }
        // Store the arguments only when a run starts, so that reconciliation keeps those of the earlier run.
        // A renewal must not store them again after they were erased.
        if lastStartedRun != reservation.runner { isErased = nil }
        lastStartedRun = reservation.runner
        if isErased != true {
            arguments = reservation.arguments
            user = reservation.user
        }
        return .begin
    }
}

/// One attempt to apply an effect, which coordinates with other attempts through the effect's record.
struct EffectRun {
    let call: AgentTool.Call
    let effect: Effect
    let context: ToolContext
    let record: GrainReference<EffectRecord>
    /// The id of the outermost conversation.
    var conversation: String?
    /// The amount that the effect takes from a budget, if it has one.
    var charge: EffectCharge?
    var pollInterval = Duration.milliseconds(500)
    /// The unique id of this run. The task id is not enough, because two workers can have the same task after a
    /// rebalance.
    let runner = UUID().uuidString

    /// The number of polls without a renewal after which a waiting run takes over the reservation.
    fileprivate static let pollsBeforeTakeover = 20
    private static let renewalInterval = Duration.seconds(3)

    /// An operator's decision about a run whose outcome could not be reconciled.
    enum OperatorVerdict: String, Codable, Sendable {
        case applied, notApplied
    }

    /// Applies the effect unless it was already applied, and returns its result.
    ///
    /// - Parameters:
    ///   - verdict: An operator's verdict on an earlier run, if there is one.
    ///   - run: The run that the verdict refers to, as reported by ``ToolReply/unknown(run:)``.
    ///   - note: The operator's note, such as a booking number. It becomes part of the result.
    /// - Throws: ``ToolError`` if this call had no effect.
    func result(_ verdict: OperatorVerdict? = nil, of run: String? = nil, note: String? = nil) async throws -> ToolReply
    {
        while true {
            switch try await reserve(undone: verdict == .notApplied ? run : nil) {
            // The operator may have applied the effect manually, even if no worker started it.
            case .begin where verdict == .applied, .unclear where verdict == .applied:
                return try await recordApplied(
                    "An operator confirmed that the action was done" + (note.map { ": \($0)" } ?? "."))
            case .begin: return try await self.run()
            case .unclear(let lastStartedRun, let isOld):
                return try await reconcile(lastStartedRun, mayRepeat: isOld != true)
            case .underway: try await Task.sleep(for: pollInterval)
            case .erased:
                throw ToolError("The \(effect.action) of \(effect.subject) was already done. Its details were deleted.")
            case .doneForAnotherUser:
                throw ToolError("The \(effect.action) of \(effect.subject) was already done for another user.")
            case .applied(let receipt, let arguments):
                guard arguments == call.arguments else {
                    throw ToolError(
                        "The \(effect.action) of \(effect.subject) was already done with other arguments: "
                            + "\(arguments). Its result was: \(receipt)")
                }
                return .text(try await context.cluster.blobs.resolve(receipt))
            }
        }
    }

    private struct TakenOver: Error {
        var status: EffectRecord.ReservationResult
    }

    private func reserve(undone: String? = nil) async throws(OrchestraError) -> EffectRecord.ReservationResult {
        try await record.send(
            EffectRecord.Reserve(
                runner: runner, arguments: call.arguments, undone: undone,
                user: context.caller.ownerID, conversation: conversation))
    }

    /// Runs the tool and renews the reservation until the tool returns.
    private func hold() async throws -> String {
        try await withThrowingTaskGroup(of: String.self) { group in
            group.addTask { try await call.run(context) }
            group.addTask {
                while true {
                    try await Task.sleep(for: EffectRun.renewalInterval)
                    // Another run takes over if this process is paused or disconnected for too long.
                    guard let status = try? await reserve(), status != .begin else { continue }
                    throw TakenOver(status: status)
                }
            }
            defer { group.cancelAll() }
            return try await group.next() ?? ""
        }
    }

    /// Reserves the effect's amount, and returns the approval that is missing if the budget cannot cover it.
    private func chargeBudget() async throws -> ToolApproval? {
        guard let charge else { return nil }
        let isCovered: Bool
        do {
            isCovered = try await charge.reserve()
        } catch {
            try await settle(.notApplied)
            throw error
        }
        if isCovered { return nil }
        try await settle(.notApplied)
        return effect.approvalBeyondBudget
    }

    private func run() async throws -> ToolReply {
        if let approval = try await chargeBudget() {
            return .needsApproval(approval, arguments: call.arguments, isOnce: !effect.isIdempotent)
        }
        let receipt: String
        do {
            receipt = try await hold()
        } catch let loss as TakenOver {
            guard case .unclear(let lastStartedRun, let isOld) = loss.status else { return try await result() }
            // This run has the reservation again, but the effect may have been applied in the meantime.
            return try await reconcile(lastStartedRun, mayRepeat: isOld != true)
        } catch let rejection as ToolError {
            try await settle(.notApplied)
            throw rejection
        } catch let error as OrchestraError where call.isUntouchedIfUnavailable && error.code == .unavailable {
            try await settle(.notApplied)
            throw error
        } catch {
            guard !Task.isCancelled else { throw error }
            return try await reconcile(runner, after: error)
        }
        // This is outside the `do` block, because the effect was applied even if settling fails.
        try await settle(.applied(receipt: receipt))
        // The record has a shortened result if the blob store has failed.
        return BlobReference.isNeeded(for: receipt) ? try await result() : .text(receipt)
    }

    /// Asks the tool whether an earlier run took effect, and then completes, retries or reports an unknown outcome.
    ///
    /// - Parameters:
    ///   - run: The run whose outcome is unknown.
    ///   - failure: The error of that run, if it is the current run.
    ///   - mayRepeat: Whether the receiver still remembers the idempotency key.
    private func reconcile(
        _ run: String?, after failure: (any Error)? = nil, mayRepeat: Bool = true
    ) async throws -> ToolReply {
        if run != runner { charge?.keepForEarlierRun() }
        switch try await outcome() {
        case .applied(let receipt): return try await recordApplied(receipt)
        case .notApplied:
            // Reserve again, because another run may have taken over during reconciliation.
            guard let failure else { return try await result() }
            try await settle(.notApplied)
            throw ToolError("The call failed and had no effect: \(failure)")
        case .unknown:
            let mayRepeat = mayRepeat && effect.isIdempotent
            if mayRepeat, failure == nil { return try await result() }
            // The receiver responded with an error, so it did not apply the effect.
            let isRejected = mayRepeat && (failure as? OrchestraError)?.isDefiniteRejection == true
            try await settle(isRejected ? .notApplied : .unknown)
            // A retry of the task also retries the effect.
            if mayRepeat, let failure { throw failure }
            return .unknown(run: run)
        }
    }

    private func outcome() async throws -> EffectOutcome<String> {
        // Discard the notifications of the run that failed.
        _ = context.notifications.take()
        do {
            return try await call.reconcile(context)
        } catch {
            // Release the reservation, so that other runs do not wait for this one.
            try? await settle(.unknown)
            throw error
        }
    }

    /// Records that the effect was applied and returns the receipt. It throws if the effect had other arguments.
    private func recordApplied(_ receipt: String) async throws -> ToolReply {
        try await settle(.applied(receipt: receipt))
        return try await result()
    }

    private func settle(_ end: EffectRecord.Outcome) async throws {
        var end = end
        let notifications = context.notifications.take()
        if case .applied(let receipt) = end {
            do {
                end = .applied(receipt: try await context.cluster.blobs.offload(receipt))
            } catch {
                // The effect has been applied, so it must be recorded even if its result cannot be stored.
                context.kernel.logger.warning(
                    "Truncated the result of a tool, because it could not be stored", metadata: ["error": "\(error)"])
                let note = "The call succeeded, but its result could not be stored. It begins: "
                end = .applied(receipt: note + receipt.truncated(toBytes: 10_000))
            }
        }
        let settle = EffectRecord.Settle(
            runner: runner, end: end, notifications: notifications.isEmpty ? nil : notifications)
        // Settle the budget first, because the next run of this effect has the same reservation id.
        await charge?.settle(end)
        _ = try await record.send(settle, timeout: .seconds(30))
    }
}

extension OrchestraError {
    /// Whether the error is a definite rejection by the receiver. Otherwise the request may have taken effect.
    package var isDefiniteRejection: Bool {
        ![.unavailable, .overloaded, .outcomeUnknown, .deadlineExceeded].contains(code)
    }
}
