import Foundation
import Logging
package import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// One attempt to apply an effect, which coordinates with other attempts through the effect's record.
struct EffectRun {
    /// The number of polls without a renewal after which a waiting run takes over the reservation.
    static let pollsBeforeTakeover = 20
    private static let renewalInterval = Duration.seconds(3)

    let call: ExecutableCall
    let effect: Effect
    let context: ToolContext
    let record: GrainReference<EffectRecord>
    /// The amount that the effect takes from a budget, if it has one.
    var charge: EffectCharge?
    var pollInterval = Duration.milliseconds(500)
    /// The unique id of this run. The task id is not enough, because two workers can have the same task after a
    /// rebalance.
    let runner = UUID().uuidString
    /// Whether this run repeats one whose outcome is unknown.
    var isRepetition = false

    /// A run that may or may not have applied the effect.
    private struct UnclearRun {
        var id: String?
        /// Whether the receiver may have forgotten the idempotency key.
        var isOld = false
        /// The run's arguments, unless this run must not see them.
        var arguments: String?
        /// The run's error, if it is the current run.
        var failure: (any Error)?
    }

    private struct TakenOver: Error {
        var status: EffectRecord.ReservationResult
    }

    /// Applies the effect unless it was already applied, and returns its result.
    ///
    /// - Parameter resolution: A person's answer about an earlier run, if there is one.
    /// - Throws: ``ToolError`` if this call had no effect.
    func reply(after resolution: ToolTask.Resolution? = nil) async throws -> ToolTask.Reply {
        let runWithoutEffect = resolution?.choice == .happened ? nil : resolution?.run
        while true {
            switch try await reserve(runWithoutEffect: runWithoutEffect) {
            case .begin:
                guard let resolution else { return try await run() }
                return try await follow(resolution)
            case .unclear(let run, let isOld, let arguments):
                if let resolution, resolution.choice == .happened { return try await follow(resolution) }
                // The person has not seen this run, so their answer does not say what became of it.
                return try await reconcile(
                    UnclearRun(id: run, isOld: isOld, arguments: arguments), resolution: resolution)
            case .underway:
                // Another run has the reservation. The record counts these polls to decide on a takeover.
                try await Task.sleep(for: pollInterval)
            case .erased:
                return try duplicate("was already done. Its details were deleted.", resolution: resolution)
            case .doneForAnotherUser:
                return try duplicate("was already done for another user.", resolution: resolution)
            case .applied(let receipt, let arguments):
                let text = try await context.cluster.blobs.resolve(receipt)
                let result = try MessageCoding.decode(ToolResult.self, from: Bytes(text.utf8))
                guard arguments == call.arguments else {
                    let output = result.content.text.truncated(toBytes: 10_000)
                    return try duplicate(
                        "was already done with other arguments: \(arguments). Its result was: \(output)",
                        resolution: resolution)
                }
                return .ended(result: result)
            }
        }
    }

    /// Ends a call whose effect another call has applied.
    ///
    /// - Throws: ``ToolError``, unless a person has confirmed that this call took effect too.
    private func duplicate(_ explanation: String, resolution: ToolTask.Resolution?) throws -> ToolTask.Reply {
        if let result = resolution?.result, result.outcome == .succeeded { return .ended(result: result) }
        throw ToolError("The \(effect.action) of \(effect.subject) \(explanation)")
    }

    /// Acts on a person's answer. This run must have the reservation.
    private func follow(_ resolution: ToolTask.Resolution) async throws -> ToolTask.Reply {
        switch resolution.choice {
        // The person may have applied the effect manually, even if no worker started it.
        case .happened: return try await recordApplied(resolution.confirmation, resolution: resolution)
        case .retry: return try await run()
        case .failed:
            try await settle(.notApplied)
            return .ended(result: resolution.failure)
        }
    }

    // MARK: Running the tool

    private func run() async throws -> ToolTask.Reply {
        if let approval = try await chargeBudget() {
            return .needsApproval(approval: PendingApproval(requirement: approval, arguments: call.arguments))
        }
        let output: MessageContent
        do {
            output = try await runWhileRenewing()
        } catch let loss as TakenOver {
            guard case .unclear(let run, let isOld, let arguments) = loss.status else { return try await reply() }
            // This run has the reservation again, but the effect may have been applied in the meantime.
            return try await reconcile(UnclearRun(id: run, isOld: isOld, arguments: arguments))
        } catch  where error.isRefusal && isRepetition {
            try await settle(.unknown)
            return .ended(result: .retryRefused(error))
        } catch let rejection as ToolError {
            try await settle(.notApplied)
            throw rejection
        } catch let error as OrchestraError where call.isUntouchedIfUnavailable && error.code == .unavailable {
            try await settle(.notApplied)
            throw error
        } catch {
            guard !Task.isCancelled else { throw error }
            return try await reconcile(UnclearRun(id: runner, arguments: call.arguments, failure: error))
        }
        // This is outside the `do` block, because the effect was applied even if settling fails.
        let ownCall = EffectRecord.Call(user: context.caller.ownerID, arguments: call.arguments)
        return .ended(result: try await settle(appliedWith: output, by: ownCall))
    }

    /// Reserves the effect's amount, and returns the approval that is missing if the budget cannot cover it.
    private func chargeBudget() async throws -> ApprovalRequirement? {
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
        return call.policy.spendingLimit?.approval
    }

    /// Runs the tool and renews the reservation until the tool returns.
    private func runWhileRenewing() async throws -> MessageContent {
        try await withThrowingTaskGroup(of: MessageContent.self) { group in
            group.addTask { try await call.run(context) }
            group.addTask {
                while true {
                    // The periodic renewal shows waiting runs that this worker is alive.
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

    // MARK: Reconciling

    /// Asks the tool whether a run took effect, and then completes, retries or reports an unknown outcome.
    private func reconcile(_ run: UnclearRun, resolution: ToolTask.Resolution? = nil) async throws -> ToolTask.Reply {
        if run.id != runner { charge?.keepForEarlierRun() }
        switch try await askTool() {
        case .applied(let output):
            return try await recordApplied(output)
        case .notApplied:
            // Reserve again, because another run may have taken over during reconciliation.
            guard let failure = run.failure else { return try await reply(after: resolution) }
            try await settle(.notApplied)
            throw ToolError("The call failed and had no effect: \(failure)")
        case .unknown:
            // A receiver answers a repetition with the earlier run's result, which this run may not be allowed to see.
            let isVisible = run.arguments != nil
            let mayRepeat = call.policy.kind != .once && isVisible && !run.isOld && resolution?.choice != .failed
            guard mayRepeat else {
                try await settle(.unknown)
                let otherCall = run.arguments == call.arguments ? nil : ToolTask.OtherCall(arguments: run.arguments)
                return .unknown(run: run.id, error: explanation(of: run), otherCall: otherCall)
            }
            guard let failure = run.failure else {
                var repetition = self
                repetition.isRepetition = true
                return try await repetition.reply()
            }
            // If the receiver has responded with an error, it did not apply the effect.
            let isRejected = (failure as? OrchestraError)?.isDefiniteRejection == true
            try await settle(isRejected ? .notApplied : .unknown)
            // A retry of the task also retries the effect.
            throw failure
        }
    }

    private func askTool() async throws -> EffectOutcome<MessageContent> {
        // Discard what the run that failed has offered.
        _ = context.notifications.take()
        _ = context.citations.take()
        do {
            return try await call.reconcile(context)
        } catch  where error.isRefusal {
            // These errors would report that the call has failed, but they say nothing about the earlier run.
            context.kernel.logger.warning("A tool could not reconcile its effect", metadata: ["error": "\(error)"])
            return .unknown
        } catch {
            // Release the reservation, so that other runs do not wait for this one. If that fails too, they take over.
            _ = try? await settle(.unknown)
            throw error
        }
    }

    private func explanation(of run: UnclearRun) -> String {
        guard run.arguments == call.arguments else {
            let earlier =
                run.arguments == nil ? "arguments that cannot be shown" : "the arguments that this request shows"
            return "This question is about an earlier call for the \(effect.action) of \(effect.subject), with "
                + "\(earlier). Running it again runs the new call: \(call.arguments)"
        }
        guard let failure = run.failure else {
            return "An earlier attempt started the call but did not record its result. Its worker may have crashed."
        }
        return Secrets.shared.redacting("\(failure)")
    }

    // MARK: The record

    private func reserve(runWithoutEffect: String? = nil) async throws(OrchestraError) -> EffectRecord.ReservationResult
    {
        try await record.send(
            EffectRecord.Reserve(
                runner: runner, arguments: call.arguments, runWithoutEffect: runWithoutEffect,
                user: context.caller.ownerID,
                conversation: context.task.conversationID))
    }

    /// Records that an earlier run has applied the effect, and returns its result. It throws if that run had other
    /// arguments.
    private func recordApplied(_ output: MessageContent, resolution: ToolTask.Resolution? = nil) async throws
        -> ToolTask.Reply
    {
        _ = try await settle(appliedWith: output, by: nil)
        return try await reply(after: resolution)
    }

    /// Records that the effect was applied, and returns the result that was recorded.
    ///
    /// - Parameter ownCall: This run's call, or `nil` if an earlier run has applied the effect.
    private func settle(appliedWith output: MessageContent, by ownCall: EffectRecord.Call?) async throws -> ToolResult {
        var result = await context.result(with: output)
        let receipt: String
        do {
            receipt = try await context.cluster.blobs.offload(MessageCoding.text(result))
        } catch {
            // The effect has been applied, so it must be recorded even if its result cannot be stored.
            context.kernel.logger.warning(
                "Truncated the result of a tool, because it could not be stored", metadata: ["error": "\(error)"])
            let beginning = output.text.truncated(toBytes: 10_000)
            result = .succeeded("The call succeeded, but its result could not be stored. It begins: \(beginning)")
            receipt = try MessageCoding.text(result)
        }
        do {
            if try await settle(.applied(receipt: receipt), by: ownCall).isResultWithheld {
                return .succeeded("The action is done. Its result is withheld, because it may be another user's.")
            }
        } catch let error as OrchestraError where error.isDefiniteRejection {
            // The call must not be reported as failed. A retry of the task reconciles it.
            throw OrchestraError(.outcomeUnknown, "The call succeeded, but it was not recorded: \(error.message)")
        }
        return result
    }

    @discardableResult
    private func settle(_ outcome: EffectRecord.Outcome, by ownCall: EffectRecord.Call? = nil) async throws
        -> EffectRecord.Settle.Reply
    {
        let settle = EffectRecord.Settle(
            runner: runner, end: outcome, notifications: context.notifications.take(), appliedBy: ownCall)
        // Settle the budget first, because the next run of this effect has the same reservation id.
        await charge?.settle(outcome)
        return try await record.send(settle, timeout: .seconds(30))
    }
}

extension Error {
    /// Whether the error reports that the attempt that threw it had no effect.
    var isRefusal: Bool { self is ToolError || (self as? OrchestraError)?.isDefiniteRejection == true }
}

extension OrchestraError {
    /// Whether the error is a definite rejection by the receiver. Otherwise the request may have taken effect.
    package var isDefiniteRejection: Bool {
        ![.unavailable, .overloaded, .outcomeUnknown, .deadlineExceeded].contains(code)
    }
}
