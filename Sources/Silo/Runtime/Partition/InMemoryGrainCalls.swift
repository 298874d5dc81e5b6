import Metrics
import OrchestraCore
import OrchestraGrains

/// Handles calls to the in-memory grains of a partition.
///
/// A turn runs directly on the silo's executor if its handler is synchronous and usually fast, and its grain is idle.
/// Other turns run in their own tasks, and the partition's batches never wait for them. These tasks are unstructured,
/// because a turn that never ends cannot be awaited. The partition tracks them, cancels those that it abandons, and
/// removes them when they end.
///
/// Replies from memory need the lease. While it is held, no other silo serves the partition, so each grain has one
/// activation.
final class InMemoryGrainCalls: PartitionComponent {
    let host: PartitionHost
    private unowned let runtime: PartitionRuntime
    private let runner: InMemoryTurnRunner

    init(host: PartitionHost, runtime: PartitionRuntime) {
        self.host = host
        self.runtime = runtime
        runner = InMemoryTurnRunner(context: host.context)
    }

    /// Answers a call on the current thread if it needs no waiting.
    ///
    /// - Returns: `nil` if the call must take the asynchronous path. No part of the call has run in that case.
    func replyImmediately(_ request: GrainCallRequest, _ kind: any InMemoryKind) throws(OrchestraError)
        -> GrainCallReply?
    {
        guard kind.latency.isQuick else { return nil }
        let now = context.clocks.monotonic()
        let epoch = epoch
        let deadline = try deadline(of: request, at: now)
        guard request.kind == .command else {
            guard let found = try queryState(request, kind, at: now, in: epoch) else { return nil }
            return try runner.query(request, kind: kind, found: found)
        }
        guard kind.runsImmediately(.command(request.method)) == true, hasLease(in: epoch) else { return nil }
        try request.checkForCycle()
        guard let start = try partition.begin(inline: request.grain, at: now) else { return nil }
        var turn = runner.makeTurn(start, request, until: deadline)
        var result = Result {
            try kind.runImmediately(
                .command(request.method), .command(request.payload), on: start.value ?? kind.initial(), turn: &turn)
        }
        let end = context.clocks.monotonic()
        kind.latency.record(end - now)
        if end >= deadline { result = .failure(OrchestraError.late(request)) }
        guard let answer = finish(start, result: result, turn: turn, at: end) else { throw .lost(request) }
        let reply = try answer.get()
        guard hasLease(in: epoch) else { throw InMemoryGrainCalls.ranWithoutLease(request) }
        return reply
    }

    /// Answers a call that may have to wait.
    func answer(
        _ request: GrainCallRequest, _ kind: any InMemoryKind
    ) async throws(OrchestraError) -> GrainCallReply {
        let deadline = try deadline(of: request, at: context.clocks.monotonic())
        let epoch = epoch
        guard request.kind == .command else {
            while true {
                try await waitForLease(request, epoch: epoch, deadline: deadline)
                if try queryState(request, kind, at: context.clocks.monotonic(), in: epoch) != nil {
                    guard let reply = try await evaluateInQueue(request, kind, in: epoch) else { continue }
                    return reply
                }
                let wait = try partition.wait(inMemory: request, until: deadline)
                requestTick()
                try await wait?.value()
            }
        }
        guard kind.runsImmediately(.command(request.method)) != nil else {
            throw .noHandler("command", request.method, of: "in-memory grain \(kind.type)", has: kind.commands)
        }
        try request.checkForCycle()
        try await waitForLease(request, epoch: epoch, deadline: deadline)
        let reply = try await reply(to: request, until: deadline) { call throws(OrchestraError) in
            if let start = try partition.add(inMemory: call, at: context.clocks.monotonic()) { begin(start, kind) }
            requestTick()
        }
        // If another silo may have served the partition in the meantime, the reply is not authoritative.
        do throws(OrchestraError) {
            try await waitForLease(request, epoch: epoch, deadline: deadline)
        } catch {
            throw InMemoryGrainCalls.ranWithoutLease(request, error)
        }
        return reply
    }

    /// Evaluates a query on another thread. Returns `nil` if the query has to wait again when its turn comes.
    private func evaluateInQueue(
        _ request: GrainCallRequest, _ kind: any InMemoryKind, in epoch: Int
    ) async throws(OrchestraError) -> GrainCallReply? {
        try await queue(request) { () async throws(OrchestraError) in
            guard let found = try queryState(request, kind, at: context.clocks.monotonic(), in: epoch) else {
                return nil
            }
            return try await executor.offload(for: request.queuingTenant ?? .none) {
                [runner] () throws(OrchestraError) in try runner.query(request, kind: kind, found: found)
            }
        }
    }

    /// Returns the grain's state for a query.
    ///
    /// - Parameter epoch: The lease's epoch when the call started. In-memory state from one epoch is invalid in
    ///   another.
    /// - Returns: `nil` if the query must wait for the lease or for a newer version.
    private func queryState(
        _ request: GrainCallRequest, _ kind: any InMemoryKind, at now: ContinuousClock.Instant, in epoch: Int
    ) throws(OrchestraError) -> (grain: (any Grain)?, version: UInt64)? {
        guard kind.hasQuery(request.method) else {
            throw .noHandler("query", request.method, of: "in-memory grain \(kind.type)", has: kind.queries)
        }
        guard request.after == nil else {
            throw OrchestraError(
                .invalidArgument, "\(request.grain) is an in-memory grain, so it has no records to wait for.")
        }
        let found = try partition.read(inMemory: request.grain, at: now)
        // The lease is checked after the state was read, which proves that no other silo had served the partition.
        guard hasLease(in: epoch) else { return nil }
        let version = found?.version ?? 0
        if let newerThan = request.newerThan, version <= newerThan { return nil }
        return (found?.value, version)
    }

    private func waitForLease(
        _ request: GrainCallRequest, epoch: Int, deadline: ContinuousClock.Instant
    ) async throws(OrchestraError) {
        while !hasLease(in: epoch) {
            guard self.epoch == epoch, await context.lease.waitUntilHeld(deadline: deadline) else {
                throw .withoutLease(request)
            }
        }
    }

    private static func ranWithoutLease(_ request: GrainCallRequest, _ cause: OrchestraError? = nil) -> OrchestraError {
        OrchestraError(
            .outcomeUnknown, "The command \(request.method) of \(request.grain) ran while its silo lost Kafka.",
            nextStep: "Retry the command if it is safe to run twice.", cause: cause)
    }

    // MARK: Turns

    /// Runs a turn in its own task. The turns that are queued behind it start when it finishes.
    func begin(_ start: InMemoryActivations.Start) {
        if let kind = context.catalog.inMemoryKinds[start.grain.type] { begin(start, kind) }
    }

    private func begin(_ start: InMemoryActivations.Start, _ kind: any InMemoryKind) {
        guard let call = start.call else { return }
        let task = Task(executorPreference: context.taskExecutor) { @concurrent [runner, runtime] in
            await runner.run(start, call: call, kind: kind, in: runtime)
        }
        if !partition.inMemory.runs(start, in: task) { task.cancel() }
    }

    /// Finishes a turn and starts the grain's next turn.
    ///
    /// - Returns: The turn's result, or `nil` if the turn was abandoned.
    func finish(
        _ start: InMemoryActivations.Start, result: Result<HandlerResult, any Error>, turn: InMemoryTurn,
        at now: ContinuousClock.Instant
    ) -> Result<GrainCallReply, OrchestraError>? {
        let end: InMemoryActivations.End =
            switch result {
            case .success(let result): turn.completes ? .completed : .changed(result.grain)
            case .failure: .failed
            }
        let bufferScan = partition.inMemory.nextBufferScan
        let (counts, next, queries) = partition.finish(start, end, turnTime: turn.now, at: now)
        if partition.inMemory.nextBufferScan != bufferScan { requestTick() }
        if let next { begin(next) }
        for query in queries { query.wake() }
        guard counts else { return nil }
        context.metrics.turns.increment()
        switch result {
        case .success(let result): return .success(GrainCallReply(version: 0, payload: result.reply ?? []))
        case .failure(let error):
            context.metrics.turnFailures.increment()
            return .failure(.ofHandler(error, grain: start.grain))
        }
    }
}

extension OrchestraError {
    static func withoutLease(_ request: GrainCallRequest) -> OrchestraError {
        OrchestraError(
            .unavailable, "This silo has lost its connection to Kafka and cannot answer for \(request.grain).",
            nextStep: "Try again in a moment.")
    }

    /// Converts a query handler's error into the error that the caller receives.
    ///
    /// A turn that queries another grain must be able to distinguish a handler's error from an unreachable owner.
    /// Otherwise it would retry until the handler returns something else.
    func answered(to request: GrainCallRequest) -> OrchestraError {
        guard request.kind == .read, isUnanswered else { return self }
        return OrchestraError(.handlerFailed, message, nextStep: nextStep, cause: self)
    }
}
