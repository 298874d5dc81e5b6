import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Answers a query from a snapshot of a grain's committed state. It can run on any thread.
struct QueryEvaluator: Sendable {
    /// Caches the grains that the evaluator decodes.
    let runtime: PartitionRuntime

    /// Evaluates a query. The result is `nil` if the grain has no answer yet.
    func answer(
        _ request: GrainCallRequest, kind: any DurableKind, reading: ReadElements?, record: GrainStateRecord?,
        live: (any Grain)?, lists: ListStore
    ) async -> Result<GrainCallReply?, OrchestraError> {
        let elements = record.flatMap { reading?.read(from: lists, grain: request.grain, record: $0) } ?? []
        if let reading, request.method == ReadElements.name {
            do {
                if let record { try await authorizeListRead(request, kind: kind, record: record, live: live) }
            } catch {
                return .failure(.ofHandler(error, grain: request.grain))
            }
            return reading.answer(record, elements)
        }
        let version = UInt64(clamping: record?.version ?? 0)
        do {
            let grain =
                if let record {
                    try await decoded(request.grain, kind: kind, record: record, live: live)
                } else {
                    kind.initial()
                }
            let context = QueryContext(
                grain: request.grain, version: version, caller: request.caller.visiting(request.grain.key),
                elements: elements)
            do {
                let payload = try kind.answer(request.method, request.payload, from: grain, context: context)
                return .success(GrainCallReply(version: version, payload: payload))
            } catch let error as OrchestraError {
                throw error.answered(to: request)
            }
        } catch is QueryNotReady {
            return .success(nil)
        } catch {
            return .failure(.ofHandler(error, grain: request.grain))
        }
    }

    /// Runs the grain type's access check on the same state from which the list is read.
    private func authorizeListRead(
        _ request: GrainCallRequest, kind: any DurableKind, record: GrainStateRecord, live: (any Grain)?
    ) async throws {
        guard request.caller.isDirect, let authorize = kind.environment.options.authorizeListRead else { return }
        let grain = try await decoded(request.grain, kind: kind, record: record, live: live)
        let context = QueryContext(
            grain: request.grain, version: UInt64(clamping: record.version),
            caller: request.caller.visiting(request.grain.key))
        try authorize(grain, context)
    }

    private func decoded(
        _ grain: GrainID, kind: any DurableKind, record: GrainStateRecord, live: (any Grain)?
    ) async throws -> any Grain {
        if let live { return live }
        guard let state = try EncodedState(record) else { return kind.initial() }
        do {
            let value: any Grain
            if let known = try kind.decode(state) {
                value = known
            } else {
                value = try await kind.decodeSuspending(state)
            }
            await runtime.keepLive(value, grain, version: record.version)
            return value
        } catch {
            let converted = OrchestraError.ofHandler(error, grain: grain)
            guard converted.code != .unavailable else { throw converted }
            throw GrainJob.quarantined(grain, "\(error)")
        }
    }
}
