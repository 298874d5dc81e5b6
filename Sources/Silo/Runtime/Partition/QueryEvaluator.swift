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
        let isListRead = reading != nil && request.method == ReadElements.name
        // Only the gate needs the state for a list read, so other callers do not wait until it is decoded.
        if isListRead, let reading, request.caller.authority != .user { return reading.answer(record, elements) }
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
            if isListRead, let reading {
                try kind.authorizeRead(ofList: reading.list, from: grain, context: context)
                return reading.answer(record, elements)
            }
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
