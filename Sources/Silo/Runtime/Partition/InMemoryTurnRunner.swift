import OrchestraCore
import OrchestraGrains

/// Runs the handlers of in-memory grains. It does not touch the partition, so it can run on any thread.
final class InMemoryTurnRunner: Sendable {
    private let context: PartitionContext
    private let host: InMemoryTurn.Host

    init(context: PartitionContext) {
        self.context = context
        host = InMemoryTurn.Host(calls: context.calls, now: context.clocks.monotonic, blobStore: context.blobStore)
    }

    func query(
        _ request: GrainCallRequest, kind: any InMemoryKind, found: (grain: (any Grain)?, version: UInt64)
    ) throws(OrchestraError) -> GrainCallReply {
        let (grain, version) = found
        let now = context.clocks.monotonic()
        defer { kind.latency.record(context.clocks.monotonic() - now) }
        do {
            let about = QueryContext(
                grain: request.grain, version: version, caller: request.caller.visiting(request.grain.key))
            let payload = try kind.answer(
                request.method, request.payload, from: grain ?? kind.initial(), context: about)
            return GrainCallReply(version: version, payload: payload)
        } catch is QueryNotReady {
            throw OrchestraError(.notFound, "The grain \(request.grain) has no answer to \(request.method) yet.")
        } catch {
            throw OrchestraError.ofHandler(error, grain: request.grain).answered(to: request)
        }
    }

    func run(
        _ start: InMemoryActivations.Start, call: PendingCall, kind: any InMemoryKind, in runtime: PartitionRuntime
    )
        async
    {
        let request = call.request
        var turn = makeTurn(start, request, until: call.deadline)
        let began = context.clocks.monotonic()
        var result: Result<HandlerResult, any Error>
        do {
            result = .success(
                try await kind.run(
                    .command(request.method), .command(request.payload), on: start.value ?? kind.initial(), turn: &turn)
            )
        } catch {
            result = .failure(error)
        }
        let end = context.clocks.monotonic()
        if kind.runsImmediately(.command(request.method)) == true { kind.latency.record(end - began) }
        if end >= call.deadline { result = .failure(OrchestraError.late(request)) }
        if let answer = await runtime.finishInMemoryTurn(start, result: result, turn: turn, at: end) {
            call.answer(answer)
        }
    }

    func makeTurn(
        _ start: InMemoryActivations.Start, _ request: GrainCallRequest, until deadline: ContinuousClock.Instant
    ) -> InMemoryTurn {
        InMemoryTurn(request, now: context.clocks.wall(), isNew: start.value == nil, deadline: deadline, host: host)
    }
}
