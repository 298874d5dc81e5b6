import OrchestraAvro
package import OrchestraCore
package import OrchestraGrains
import OrchestraRecords

/// The turns of one grain in one batch, in order. A job can be run in steps, copied, and resumed on another thread.
///
/// Turns run sequentially on a working copy of the grain before the batch's transaction begins. A turn that throws
/// leaves the copy unchanged.
///
/// ``runImmediately(beforeTurn:)`` returns `false` when the job has to wait for an asynchronous handler, a retry
/// backoff or a schema from the registry. Call ``run(beforeTurn:sleeping:)`` to finish the job. Both
/// methods stop early if their task is cancelled, because its job has then been abandoned.
package struct GrainJob: Sendable {
    /// The maximum number of attempts for a turn that throws.
    private static let maximumAttempts = 3
    /// The maximum number of attempts for a turn that times out, if the grain limits its own work.
    private static let maximumSlowAttempts = 6
    private static let initialBackoff = Duration.milliseconds(40)

    /// The values that do not change between turns. They are stored in an object so that copying a job is cheap.
    private final class Constants: Sendable {
        let grain: GrainID
        let kind: any DurableKind
        let inputs: [TurnInput]
        /// The committed record, or `nil` if the grain has no state.
        let committed: GrainStateRecord?
        let value: Value
        /// The earlier outcomes of the requests among the inputs, keyed by method and request id.
        let memory: [String: ReplyLog.Memory]
        let now: Timestamp
        let sequence: Int64
        let calls: TurnCalls?

        init(
            grain: GrainID, kind: any DurableKind, inputs: [TurnInput], committed: GrainStateRecord?,
            value: Value, memory: [String: ReplyLog.Memory], now: Timestamp,
            sequence: Int64, calls: TurnCalls?
        ) {
            self.grain = grain
            self.kind = kind
            self.inputs = inputs
            self.committed = committed
            self.value = value
            self.memory = memory
            self.now = now
            self.sequence = sequence
            self.calls = calls
        }
    }

    package var inputs: [TurnInput] { constants.inputs }
    /// The outcome of each input that has been processed so far.
    package private(set) var verdicts: [TurnVerdict] = []
    /// The error if the grain's state, or another grain that a turn queries, is temporarily unavailable. The batch must
    /// then be retried.
    package private(set) var blocked: OrchestraError?
    /// Whether the job is blocked by another grain. In that case only records and reminders wait, and calls still run.
    package private(set) var isBlockedByAnotherGrain = false

    /// The replies to the commands that callers are waiting for.
    package private(set) var replies: [CompletedReply] = []

    /// The budget that counts what the job writes. If it is exceeded, the job stops early and must not be committed.
    var outputBudget: OutputBudget?

    private let constants: Constants
    private var value: Value
    private var timers: [GrainTimer]
    /// Whether a turn has deleted the grain's state. If a later turn stores state, the grain counts as newly created.
    private var hasCompleted = false
    private var lists = TurnLists()
    private var memory: [String: ReplyLog.Memory]
    /// Whether the state is encoded after every turn instead of only after the last. This identifies the turn that
    /// produces a state that cannot be stored.
    private var checksEachTurn: Bool
    private var attempts = 0
    /// The delay before the next attempt.
    private var retryDelay: Duration?
    /// The deadline of the current turn, or `nil` if the turn cannot suspend.
    private var deadline: ContinuousClock.Instant?

    package var grain: GrainID { constants.grain }
    package var kind: any DurableKind { constants.kind }
    private var committed: GrainStateRecord? { constants.committed }
    /// The time that the turns observe.
    var now: Timestamp { constants.now }

    private enum Value: Sendable {
        /// The grain has no state.
        case absent
        /// The committed state is still in its record and may be compressed.
        case stored
        /// The committed state has been extracted but not decoded.
        case encoded(EncodedState)
        /// The committed state has been decoded. The record still holds its bytes.
        case committed(any Grain)
        /// A turn of this batch has changed the state. The state is encoded before the job finishes.
        case changed(any Grain, EncodedState?)
        case unreadable(OrchestraError)
    }

    /// Creates a job for one grain's inputs.
    ///
    /// - Parameters:
    ///   - grain: The grain's id.
    ///   - kind: The grain's type.
    ///   - committed: The committed grain, or `nil` if it has no state.
    ///   - live: The decoded state, if it is cached.
    ///   - inputs: The inputs, in the order in which they run.
    ///   - memory: The earlier outcomes of the requests among the inputs. New requests have no entry.
    ///   - now: The time that the turns observe.
    ///   - sequence: The sequence number of the partition's next commit. A job in a backlog commits later than that,
    ///     but no other job changes its grain in the meantime, so the grain's versions still increase.
    ///   - calls: The means by which turns query other grains.
    package init(
        grain: GrainID, kind: any DurableKind, committed: CommittedGrain?, live: (any Grain)?, inputs: [TurnInput],
        memory: [String: ReplyLog.Memory] = [:], now: Timestamp, sequence: Int64,
        calls: TurnCalls? = nil
    ) {
        var record: GrainStateRecord?
        switch committed {
        case .unreadable(let reason): value = .unreadable(GrainJob.quarantined(grain, reason))
        case .readable(let readable) where readable.state != nil:
            record = readable
            value = live.map { .committed($0) } ?? .stored
        case .readable, nil: value = .absent
        }
        self.memory = memory
        timers = record?.timers ?? []
        lists.lists = record?.lists ?? []
        checksEachTurn = inputs.count == 1
        constants = Constants(
            grain: grain, kind: kind, inputs: inputs, committed: record, value: value,
            memory: memory, now: now, sequence: sequence, calls: calls)
    }

    /// Whether the job has changed since it was created, apart from decoding the state.
    private var hasMoved: Bool { !verdicts.isEmpty || attempts > 0 || checksEachTurn != (inputs.count == 1) }

    /// Whether the job runs no more turns. This includes a job that is blocked or has exceeded its output budget.
    package var isFinished: Bool {
        if blocked != nil || outputBudget?.isExceeded == true { return true }
        if case .changed(_, nil) = value { return false }
        return verdicts.count == inputs.count
    }

    // MARK: Running

    /// Runs turns as far as possible without suspending.
    ///
    /// - Parameter beforeTurn: Receives a snapshot of the job before each turn, so that the job can be resumed if the
    ///   turn never returns. The snapshot is `nil` while the job is unchanged, which avoids copying most jobs.
    /// - Returns: Whether the job is finished.
    package mutating func runImmediately(beforeTurn: (GrainJob?) -> Void = { _ in }) -> Bool {
        while !isFinished {
            guard !Task.isCancelled else { return false }
            if verdicts.count == inputs.count {
                encodeState()
                continue
            }
            let input = inputs[verdicts.count]
            guard attempts == 0 else { return false }
            if let verdict = settleWithoutState(input) {
                verdicts.append(verdict)
                continue
            }
            guard loadImmediately() else { return false }
            let runsImmediately = kind.runsImmediately(input.handler)
            if let verdict = settleWithoutTurn(input, hasHandler: runsImmediately != nil) {
                verdicts.append(verdict)
                continue
            }
            guard runsImmediately == true else { return false }
            if let refusal = refusalIfLate(input) {
                verdicts.append(refusal)
                continue
            }
            beforeTurn(hasMoved ? self : nil)
            var turn = makeTurn(input)
            do {
                let result = try kind.runImmediately(input.handler, input.payload, on: currentGrain, turn: &turn)
                try accept(result, of: turn, input)
            } catch {
                reject(error, input)
                if retryDelay != nil { return false }
            }
        }
        return true
    }

    /// Runs the remaining turns, and retries a failed turn after a backoff.
    ///
    /// - Parameters:
    ///   - beforeTurn: Receives a snapshot as in ``runImmediately(beforeTurn:)``, and returns the turn's deadline.
    ///   - sleep: Waits for the given duration.
    package mutating func run(
        beforeTurn: (GrainJob?) -> ContinuousClock.Instant? = { _ in nil }, sleeping sleep: (Duration) async -> Void
    ) async {
        var isContinued = attempts > 0
        while !isFinished, !Task.isCancelled {
            if let retryDelay {
                await sleep(retryDelay)
                self.retryDelay = nil
            }
            if verdicts.count == inputs.count {
                encodeState()
                continue
            }
            let input = inputs[verdicts.count]
            if let verdict = settleWithoutState(input) {
                verdicts.append(verdict)
                continue
            }
            await load()
            if blocked != nil { return }
            if let verdict = settleWithoutTurn(input, hasHandler: kind.runsImmediately(input.handler) != nil)
                ?? refusalIfLate(input)
            {
                verdicts.append(verdict)
                continue
            }
            if attempts == 0 || isContinued {
                deadline = beforeTurn(hasMoved ? self : nil)
            }
            isContinued = false
            var turn = makeTurn(input)
            do {
                let result = try await kind.run(input.handler, input.payload, on: currentGrain, turn: &turn)
                try accept(result, of: turn, input)
            } catch {
                if let reason = turn.unavailableReason, !input.hasCaller {
                    blocked = reason
                    isBlockedByAnotherGrain = true
                    return
                }
                reject(error, input)
            }
        }
    }

    /// Abandons a turn that has timed out. Call this method on the snapshot that `beforeTurn` received.
    ///
    /// If the grain limits the work of its own turns, a slow turn means that the silo is overloaded. The turn is then
    /// retried, because its input may be work that was already accepted. Slow turns of other grains are not retried,
    /// because they may never return.
    package mutating func abandonTurn() {
        let input = inputs[verdicts.count]
        attempts += 1
        if kind.environment.options.boundsItsWork, !input.hasCaller, attempts < GrainJob.maximumSlowAttempts {
            return retryDelay = GrainJob.initialBackoff
        }
        fail(timeout(of: input), input, attempts: attempts)
    }

    private func timeout(of input: TurnInput) -> OrchestraError {
        OrchestraError(
            .turnTimedOut,
            "\(input.handler) of \(grain) took more than \(kind.environment.limits.turnTime) and was abandoned.",
            nextStep: "Move slow work into an activity or an agent.")
    }

    // MARK: Outcome

    /// Returns the job's changes to the changelog, or `nil` if nothing changed.
    package func commit() -> GrainCommit? {
        var record = committed ?? GrainStateRecord(version: 0, committedAt: now, codec: kind.stateCodec)
        let live: any Grain
        switch value {
        case .unreadable, .stored, .encoded: return nil
        case .absent: return committed.map { _ in GrainCommit(grain: grain) }
        case .committed(let grain): live = grain
        case .changed(let grain, let state):
            guard let state else { preconditionFailure("\(self.grain) was committed before its turns finished.") }
            live = grain
            record.put(state, compressingFrom: kind.environment.limits.compressionThreshold)
        }
        record.timers = timers
        record.lists = lists.lists
        if let committed, record.hasSameContent(as: committed) { return nil }
        record.version = constants.sequence
        record.committedAt = now
        let pages = lists.appendedPages(of: grain, limits: kind.environment.limits)
        return GrainCommit(grain: grain, record: record, live: live, appended: pages)
    }

    /// Encodes the state once, after the last turn. If the state cannot be stored, the job restarts and encodes the
    /// state after every turn.
    private mutating func encodeState() {
        guard case .changed(let grain, nil) = value else { return }
        do {
            let state = try encoded(grain)
            value = .changed(grain, state)
            outputBudget?.spend(state.bytes.count)
        } catch {
            value = constants.value
            timers = committed?.timers ?? []
            hasCompleted = false
            memory = constants.memory
            lists = TurnLists(lists: committed?.lists ?? [])
            verdicts = []
            replies = []
            checksEachTurn = true
        }
    }

    private func encoded(_ grain: any Grain) throws -> EncodedState {
        let limit = kind.environment.limits.maximumStateSize
        let state = try kind.encode(grain) {
            hasCompleted ? nil : try committed.flatMap { record in try EncodedState(record) }
        }
        guard state.bytes.count <= limit else {
            throw OrchestraError(
                .tooLarge,
                "The state of \(self.grain) would be \(state.bytes.count) bytes, but the limit is \(limit) bytes.",
                nextStep: "Store less data in one grain, or raise the limit.")
        }
        return state
    }

    // MARK: Steps

    private var isNew: Bool { if case .absent = value { true } else { false } }

    private var currentGrain: any Grain {
        switch value {
        case .committed(let grain), .changed(let grain, _): grain
        case .absent, .stored, .encoded, .unreadable: kind.initial()
        }
    }

    private func makeTurn(_ input: TurnInput) -> Turn {
        var calls = constants.calls
        calls?.deadline = deadline
        // The last attempt only records the failure.
        if attempts == GrainJob.maximumSlowAttempts - 1 { calls?.rejection = timeout(of: input) }
        var turn = Turn(
            grain: grain, now: now, isNew: isNew, traceParent: input.traceParent, environment: kind.environment,
            calls: calls, lists: lists, sequence: constants.sequence, inputIndex: verdicts.count)
        turn.identity = input.caller
        if case .timer(let due) = input.source {
            // The silo encoded this caller itself when the timer was set, so it can be decoded.
            turn.identity = (try? Caller(encoded: timers.first { $0.name == due.name }?.caller)) ?? .anonymous
        }
        return turn
    }

    /// Decodes the state if that is possible without suspending. Returns `false` if a schema must be fetched first.
    private mutating func loadImmediately() -> Bool {
        do {
            if case .stored = value, let record = committed {
                value = try EncodedState(record).map { .encoded($0) } ?? .absent
            }
            guard case .encoded(let state) = value else { return true }
            guard let grain = try kind.decode(state) else { return false }
            value = .committed(grain)
        } catch {
            value = .unreadable(GrainJob.quarantined(grain, "\(error)"))
        }
        return true
    }

    private mutating func load() async {
        guard !loadImmediately(), case .encoded(let state) = value else { return }
        do {
            value = .committed(try await kind.decodeSuspending(state))
        } catch let error as AvroError where error.isRetriable {
            blocked = error.orchestraError
        } catch {
            value = .unreadable(GrainJob.quarantined(grain, "\(error)"))
        }
    }

    /// Returns the outcome of an input if it is known without running a handler.
    private mutating func settleWithoutTurn(_ input: TurnInput, hasHandler: Bool) -> TurnVerdict? {
        if case .timer(let timer) = input.source,
            !timers.contains(where: { $0.name == timer.name && $0.dueAt == timer.dueAt })
        {
            return .skipped
        }
        if let error = input.poisonError {
            forgetTimer(of: input)
            return verdict(error, input, attempts: 0)
        }
        if case .unreadable(let error) = value {
            // An unreadable grain keeps its reminders, like its state, until a version that can read it is deployed.
            if case .timer = input.source { return .skipped }
            return verdict(error, input, attempts: 0)
        }
        if !hasHandler {
            forgetTimer(of: input)
            return verdict(
                OrchestraError(.unimplemented, "Grain type \(grain.type) has no handler \(input.handler)."), input,
                attempts: 0)
        }
        if case .reply(let answer) = input.payload, case .absent = value {
            return verdict(
                OrchestraError(
                    .notFound, "\(answer.from) replied to \(grain), whose state has been deleted."), input, attempts: 0)
        }
        return nil
    }

    /// Returns the outcome of a call if it is known without decoding the grain, whose memory no budget would count.
    private func settleWithoutState(_ input: TurnInput) -> TurnVerdict? {
        guard case .call(let call) = input.source, input.poisonError == nil else { return nil }
        switch memory[call.request.memoryKey] {
        // The call has timed out or was cancelled behind earlier turns, so its turn would only delay later ones.
        case nil where call.isAnswered: return .skipped
        case nil:
            // Only a turn starts the tenant's time share, so that slow decoding cannot refuse its first command.
            let isLate = constants.calls.map { $0.timeShares.isUsedUp(by: Tenant(owning: grain.key), at: $0.now) }
            return isLate == true ? refusalIfLate(input) : nil
        case .answered(let reply): return .repeated(reply: reply)
        case .forgotten:
            return .rejected(
                OrchestraError(
                    .deadlineExceeded,
                    "\(input.handler) of \(grain) arrived so long after its deadline that the silo can no longer "
                        + "determine whether it has already run.",
                    nextStep: "If the call was made just now, synchronize the clocks of the caller and the silos."))
        }
    }

    /// Refuses a command if the batch has used up its time for the commands of this tenant.
    private func refusalIfLate(_ input: TurnInput) -> TurnVerdict? {
        guard input.hasCaller, let calls = constants.calls,
            !calls.timeShares.admitsCommand(of: Tenant(owning: grain.key), at: calls.now)
        else { return nil }
        return .rejected(
            OrchestraError(
                .unavailable, "The partition of \(grain) is busy with earlier commands of this tenant.",
                nextStep: "Try again."))
    }

    private mutating func forgetTimer(of input: TurnInput) {
        guard case .timer(let timer) = input.source else { return }
        timers.removeAll { $0.name == timer.name }
    }

    /// Applies the effects of a successful turn.
    private mutating func accept(_ result: HandlerResult, of turn: Turn, _ input: TurnInput) throws {
        let limits = kind.environment.limits
        // Encode a new grain immediately, because the next turn must know whether the grain now has state.
        let state = checksEachTurn || isNew ? try encoded(result.grain) : nil
        if input.caller.authority == .user {
            try checkQuota(after: turn, result.grain, input)
            try checkGrainQuota(after: turn, input)
        }
        let recordedReply = try replyToRecord(result, of: turn, input)
        let kept = try timersAfter(turn, input, limit: limits.maximumTimers)
        var outgoing = turn.outputs.outgoing
        if let reply = try reply(result.reply, to: input.replyAddress, of: turn) { outgoing.append(reply) }
        if turn.outputs.completes {
            value = .absent
            timers = []
            hasCompleted = true
            lists = TurnLists()
        } else if try turn.outputs.awaitsReply || !turn.outputs.appended.isEmpty || !isUntouched(state, timers: kept) {
            value = .changed(result.grain, state)
            timers = kept
            lists.clear(turn.outputs.cleared)
            lists.append(turn.outputs.appended, life: constants.sequence)
            outputBudget?.spend(turn.outputs.appended.values.joined().reduce(state?.bytes.count ?? 0) { $0 + $1.count })
        }
        outputBudget?.spend(outgoing.reduce(result.reply?.count ?? 0) { $0 + $1.size })
        if case .call(let call) = input.source, let recordedReply {
            replies.append(recordedReply)
            memory[call.request.memoryKey] = .answered(recordedReply.reply)
        }
        verdicts.append(.done(outgoing: outgoing, reply: result.reply))
        attempts = 0
    }

    /// Returns the reply to record if the input is a call. Throws if the tenant's ``ReplyQuota`` has no room for it.
    private func replyToRecord(_ result: HandlerResult, of turn: Turn, _ input: TurnInput) throws -> CompletedReply? {
        guard case .call(let call) = input.source else { return nil }
        let limits = kind.environment.limits
        let reply = CompletedReply(call.request, reply: result.reply ?? [], at: now, limits: limits)
        guard let usage = constants.calls?.quota.replyUsage, !usage.isEmpty else { return reply }
        let tenant = Tenant(owning: grain.key)
        guard let used = usage[tenant] else { return reply }
        try ReplyQuota(tenant: tenant, used: used, limits: limits)
            .check(reply, to: input.caller, isEssential: kind.isEssential(call.request) || turn.outputs.freesStorage)
        return reply
    }

    /// Returns the record that delivers a one-way command's reply to its sender, if the sender requested one.
    private func reply(_ payload: Bytes?, to address: ReplyAddress?, of turn: Turn) throws -> OutgoingRecord? {
        guard !(turn.outputs.completes && turn.outputs.awaitsReply) else {
            throw OrchestraError(
                .invalidArgument, "A turn of \(grain) both deletes its state and requests a reply to a command.",
                nextStep: "Delete the state in the turn that handles the reply, or call tell without replyTo.")
        }
        guard let address else { return nil }
        let message = address.reply(payload ?? [], from: grain, at: now, traceParent: turn.traceParent)
        let record = OutgoingRecord(
            topic: Topics.commands, key: message.grainKey, value: try kind.environment.codec.encode(message))
        try record.check(kind.environment.limits)
        return record
    }

    /// Returns whether a turn left a new grain in its initial state, in which case nothing is written.
    private func isUntouched(_ state: EncodedState?, timers: [GrainTimer]) throws -> Bool {
        guard isNew, timers.isEmpty else { return false }
        return try kind.encode(kind.initial(), over: { nil }) == state
    }

    /// Rejects a command from a tenant that is over its storage quota, unless the command frees storage.
    private func checkQuota(after turn: Turn, _ changed: any Grain, _ input: TurnInput) throws {
        guard let refusal = turn.quotaRefusal, case .call(let call) = input.source else { return }
        let quota = constants.calls?.quota
        if quota?.admittedCalls.contains(ObjectIdentifier(call)) == true { return }
        let hasAllowance = quota?.exhausted.contains(Tenant(owning: grain.key)) == false
        if kind.isEssential(call.request) {
            // The reply to a request id that the caller has chosen is stored for a day.
            guard hasAllowance || GeneratedRequestID.end(of: call.request.requestID) != nil else { throw refusal }
            return
        }
        if turn.outputs.freesStorage, hasAllowance { return }
        if !isNew, kind.environment.options.creatingCommands.contains(call.request.method) {
            // A repeated start writes nothing. One with a signal, or one that reuses an id, does.
            guard turn.outputs.appended.isEmpty else { throw refusal }
            return
        }
        guard turn.outputs.outgoingBytes == 0 else { throw refusal }
        if turn.outputs.completes && !isNew || !turn.outputs.cleared.isEmpty { return }
        guard try encoded(changed).bytes.count < encoded(currentGrain).bytes.count else { throw refusal }
    }

    /// Rejects a command that lengthens lists which are already too large to be loaded cheaply.
    private func checkGrainQuota(after turn: Turn, _ input: TurnInput) throws {
        guard case .call(let call) = input.source, !turn.outputs.appended.isEmpty, let refusal = turn.grainQuotaRefusal
        else { return }
        let isEssential = kind.environment.options.essentialCommands.contains(call.request.method)
        guard isEssential || turn.outputs.completes || !turn.outputs.cleared.isEmpty else {
            throw refusal
        }
    }

    private func timersAfter(_ turn: Turn, _ input: TurnInput, limit: Int) throws -> [GrainTimer] {
        let outputs = turn.outputs
        var result = timers
        if case .timer(let timer) = input.source { result.removeAll { $0.name == timer.name } }
        // Most turns change no reminders, and even sorting an empty collection has a cost.
        if !outputs.timers.isEmpty {
            for (name, change) in outputs.timers.sorted(by: { $0.key < $1.key }) {
                result.removeAll { $0.name == name }
                guard case .set(let instant) = change else { continue }
                let caller = kind.environment.options.storesIdentity ? nil : turn.identity.inherited.encoded
                result.append(GrainTimer(name: name, dueAt: instant, caller: caller))
            }
        }
        guard result.count <= limit else {
            throw OrchestraError(.tooLarge, "\(grain) would have \(result.count) reminders, but the limit is \(limit).")
        }
        return result
    }

    /// Schedules a retry of a failed turn, or fails it permanently. A call is never retried here, because its caller
    /// decides whether to retry.
    private mutating func reject(_ error: any Error, _ input: TurnInput) {
        var backoff = Backoff(minimum: GrainJob.initialBackoff, failures: attempts)
        attempts += 1
        let triesAgain = !input.hasCaller && attempts < GrainJob.maximumAttempts && GrainJob.isRetryable(error)
        retryDelay = triesAgain ? backoff.next() : nil
        if retryDelay == nil { fail(.ofHandler(error, grain: grain), input, attempts: attempts) }
    }

    /// Returns whether a retry of the turn may succeed. Errors that indicate invalid input are not retryable.
    private static func isRetryable(_ error: any Error) -> Bool {
        if let error = error as? OrchestraError {
            return ![
                .invalidArgument, .tooLarge, .unimplemented, .quarantined, .badConfiguration, .overloaded,
                .conflict, .forbidden, .quotaExceeded,
            ]
            .contains(error.code)
        }
        return !(error is CancellationError)
    }

    private mutating func fail(_ error: OrchestraError, _ input: TurnInput, attempts: Int) {
        forgetTimer(of: input)
        verdicts.append(verdict(error, input, attempts: attempts))
        self.attempts = 0
    }

    private func verdict(_ error: OrchestraError, _ input: TurnInput, attempts: Int) -> TurnVerdict {
        if case .call = input.source { return .rejected(error) }
        return .failed(error, attempts: attempts)
    }

    /// Returns the error for any use of a grain whose state cannot be read.
    static func quarantined(_ grain: GrainID, _ reason: String) -> OrchestraError {
        OrchestraError(
            .quarantined, "The state of \(grain) cannot be read and is left unchanged: \(reason)",
            nextStep: "Deploy a version that can read the state, or repair the record in \(Topics.state).")
    }
}
