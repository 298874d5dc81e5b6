import Logging
import Metrics
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraRecords

/// Handles calls to the durable grains of a partition.
final class DurableGrainCalls: PartitionComponent {
    let host: PartitionHost
    private let storage: PartitionStorage
    private unowned let runtime: PartitionRuntime
    /// The end offsets of the partition's input topics.
    private let inputEnds: CoalescedRead<[String: Int64]>

    init(host: PartitionHost, storage: PartitionStorage, runtime: PartitionRuntime) {
        self.host = host
        self.storage = storage
        self.runtime = runtime
        let topics = host.context.catalog.inputTopics
        let log = host.context.log
        let number = host.number
        inputEnds = CoalescedRead(on: host.context.time.executor) {
            var ends: [String: Int64] = [:]
            for topic in topics {
                ends[topic] = try await log.watermarks(of: TopicPartition(topic: topic, partition: number)).high
            }
            return ends
        }
    }

    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        if request.method == CheckAdmission.name { return try checkAdmission(request) }
        let deadline = try deadline(of: request, at: context.clocks.monotonic())
        guard let kind = context.catalog.kinds[request.grain.type] else {
            throw OrchestraError(.unimplemented, "No grain has the type \"\(request.grain.type)\" on this silo.")
        }
        switch request.kind {
        case .command: return try await command(request, kind: kind, deadline: deadline)
        case .query, .read: return try await query(request, kind: kind, deadline: deadline)
        }
    }

    /// Answers ``CheckAdmission``.
    ///
    /// - Throws: ``OrchestraError`` with `quotaExceeded` if the requested size exceeds the tenant's remaining storage
    ///   quota, or if the tenant's earlier records have been waiting for too long.
    private func checkAdmission(_ request: GrainCallRequest) throws(OrchestraError) -> GrainCallReply {
        try AccessGate.checkTenant(of: request.grain, .query(request.method), request.caller)
        let size = try MessageCoding.decode(CheckAdmission.self, from: request.payload).size
        let tenant = Tenant(owning: request.grain.key)
        let used = siloUsage(of: tenant).total
        let quota = partition.limits.storageQuota(of: tenant)
        guard tenant == .none || size <= quota - used else {
            throw StorageAdmission.refusal(for: tenant, used: used, quota: quota)
        }
        guard !partition.isFarBehind(tenant, at: context.clocks.wall()) else {
            throw OrchestraError(
                .quotaExceeded, "The tenant \"\(tenant.name)\" starts workflows faster than the cluster can run them.",
                nextStep: "Try again when its earlier workflows have started.")
        }
        return GrainCallReply(version: 0, payload: try MessageCoding.encode(NoReply()))
    }

    // MARK: Commands

    /// Queues a command on the fast path, and leaves unusual cases to ``handle(_:)``. See
    /// ``GrainCallHandler/enqueue(_:answer:)``.
    func enqueue(
        _ request: GrainCallRequest, _ kind: any DurableKind, answer: @escaping GrainCallHandler.ReplyCallback
    ) -> PendingCall? {
        guard partition.lifecycle.state == .serving,
            let deadline = try? deadline(of: request, at: context.clocks.monotonic())
        else {
            return nil
        }
        let isNew = !partition.state.hasState(request.grain)
        let call = PendingCall(request, deadline: deadline) { result in
            guard case .failure(let error) = result else { return answer(result) }
            answer(error.code == .notOwner || isNew && error.code == .notFound ? nil : result)
        }
        return (try? add(call, kind)).map { call }
    }

    private func add(_ call: PendingCall, _ kind: any DurableKind) throws(OrchestraError) {
        let request = call.request
        guard (1...128).contains(request.requestID.utf8.count) else {
            throw OrchestraError(
                .invalidArgument, "The request id has \(request.requestID.utf8.count) bytes.",
                nextStep: "Use 1 to 128 bytes.")
        }
        guard kind.runsImmediately(.command(request.method)) != nil else {
            throw .noHandler("command", request.method, of: "grain type \(kind.type)", has: kind.commands)
        }
        try partition.add(call, isEssential: kind.isEssential(request))
        host.work.notify()
        requestTick()
    }

    private func command(
        _ request: GrainCallRequest, kind: any DurableKind, deadline: ContinuousClock.Instant
    ) async throws(OrchestraError) -> GrainCallReply {
        var hasReadEnds = false
        while true {
            let isNew = !partition.state.hasState(request.grain)
            do throws(OrchestraError) {
                return try await reply(to: request, until: deadline) { call throws(OrchestraError) in
                    try add(call, kind)
                }
            } catch {
                // The records that create the grain may not have been consumed yet.
                guard isNew, !hasReadEnds, error.code == .notFound else { throw error }
                try await waitForEnds(request, deadline)
                hasReadEnds = true
            }
        }
    }

    // MARK: Queries

    /// The outcome of an attempt to answer a query. It holds nothing of the grain, which may be evicted while the query
    /// waits.
    private enum QueryAttempt {
        /// The query was evaluated. The answer is `nil` if the grain has none yet.
        case evaluated(Result<GrainCallReply?, OrchestraError>, version: UInt64, epoch: Int, claim: Int64)
        case wait(QueryWait)
        /// The grain has no state, but the records that create it may not have been consumed yet.
        case needsInputEnds
        /// The query is too expensive to run without a place in its tenant's queue.
        case needsQueue
    }

    /// A query, and the waits that it has been through.
    private struct PendingQuery {
        var request: GrainCallRequest
        let kind: any DurableKind
        let reading: ReadElements?
        let deadline: ContinuousClock.Instant
        var hasReadEnds = false
        var hasWaited = false
    }

    private func query(
        _ request: GrainCallRequest, kind: any DurableKind, deadline: ContinuousClock.Instant
    ) async throws(OrchestraError) -> GrainCallReply {
        guard kind.hasQuery(request.method) else {
            throw .noHandler("query", request.method, of: "grain type \(kind.type)", has: kind.queries)
        }
        var query = PendingQuery(
            request: request, kind: kind, reading: try ReadElements(request, kind), deadline: deadline)
        var needsQueue = false
        while true {
            let outcome =
                if exchange(&needsQueue, with: false) {
                    try await queue(request) { () async throws(OrchestraError) in
                        try await attempt(query, mustQueue: false)
                    }
                } else {
                    try await attempt(query, mustQueue: request.queuingTenant != nil)
                }
            switch outcome {
            case .needsQueue: needsQueue = true
            case .wait(let wait):
                requestTick()
                try await wait.value()
                query.hasWaited = true
            case .needsInputEnds:
                try await waitForEnds(request, deadline)
                query.hasReadEnds = true
            case .evaluated(let answer, let version, let epoch, let claim):
                // The lease is checked after the state was read, which proves that no other silo had changed the state.
                guard hasLease(in: epoch) else {
                    try await waitForLease(request, deadline)
                    continue
                }
                // Decoding can be slow, so the partition may have been handed off by now.
                guard isServing(under: claim) else { continue }
                if let reply = try answer.get() { return reply }
                guard request.kind != .read else {
                    throw OrchestraError(
                        .notFound, "The grain \(request.grain) has no answer to \(request.method) yet.")
                }
                query.request.newerThan = version
            }
        }
    }

    /// Looks up the grain and evaluates the query.
    ///
    /// - Parameter mustQueue: Whether the query needs a place in its tenant's queue before it does anything expensive.
    private func attempt(_ query: PendingQuery, mustQueue: Bool) async throws(OrchestraError) -> QueryAttempt {
        let request = query.request
        while true {
            let epoch = epoch
            switch partition.lookUp(
                request, readsList: query.reading != nil, hasWaited: query.hasWaited, until: query.deadline)
            {
            case .failed(let error): throw error
            case .wait(let wait): return .wait(wait)
            case .notResident:
                if mustQueue { return .needsQueue }
                try await load(for: request)
                // The grain may have reminders.
                requestTick()
            case .at(let record, let live, let claim, let lists):
                storage.didUse(request.grain)
                // A query from a turn does not wait for records, because they may be waiting for that turn.
                if record == nil, !query.hasReadEnds, request.kind != .read { return .needsInputEnds }
                // One commit can wake thousands of queries, so a tenant's quick ones queue too after they have waited.
                let wasWoken = query.hasWaited && request.queuingTenant != nil
                let runsInline = !wasWoken && isQuick(request, kind: query.kind, record: record, lists: lists)
                if mustQueue, !runsInline { return .needsQueue }
                let evaluator = QueryEvaluator(runtime: runtime)
                let evaluate: @Sendable () async -> Result<GrainCallReply?, OrchestraError> = {
                    await evaluator.answer(
                        request, kind: query.kind, reading: query.reading, record: record, live: live, lists: lists)
                }
                let answer =
                    if runsInline {
                        await evaluate()
                    } else {
                        await executor.offload(for: request.queuingTenant ?? .none, evaluate)
                    }
                return .evaluated(answer, version: UInt64(clamping: record?.version ?? 0), epoch: epoch, claim: claim)
            }
        }
    }

    /// Loads the grain of a query from the local store.
    private func load(for query: GrainCallRequest) async throws(OrchestraError) {
        do {
            let skipped = try await storage.load([query.grain], skipsLarge: true)
            if !skipped.large.isEmpty {
                try await storage.loadInParts(query.grain, queuingTenant: query.queuingTenant ?? .none)
            }
        } catch {
            throw OrchestraError(.unavailable, "Could not load \(query.grain).", nextStep: "Try again.", cause: error)
        }
    }

    /// Returns whether a query can run on the silo's executor, because it runs no application code and reads little
    /// data.
    private func isQuick(
        _ request: GrainCallRequest, kind: any DurableKind, record: GrainStateRecord?, lists: ListStore
    ) -> Bool {
        let room = PartitionHost.smallSize - request.payload.count - Int(record?.uncompressedSize ?? 0)
        return kind.environment.options.boundsItsWork && lists.fits(in: room)
    }

    private func isServing(under claim: Int64) -> Bool {
        partition.isServing && partition.claim == claim
    }

    private func waitForLease(
        _ request: GrainCallRequest, _ deadline: ContinuousClock.Instant
    ) async throws(OrchestraError) {
        guard await context.lease.waitUntilHeld(deadline: deadline) else {
            throw .withoutLease(request)
        }
    }

    /// Waits until the partition has consumed its input topics to their current ends.
    ///
    /// A record that was acknowledged before this call may not have been consumed yet.
    private func waitForEnds(
        _ request: GrainCallRequest, _ deadline: ContinuousClock.Instant
    ) async throws(OrchestraError) {
        let ends: [String: Int64]
        do {
            ends = try await inputEnds.value()
        } catch {
            throw OrchestraError(
                .unavailable, "Could not check Kafka for pending records of \(request.grain).",
                nextStep: "Try again.", cause: error)
        }
        while let wait = try partition.wait(request, until: deadline, for: ends) {
            requestTick()
            // The wait also ends if the partition restarts from the positions of its last commit.
            try await wait.value()
        }
    }
}
