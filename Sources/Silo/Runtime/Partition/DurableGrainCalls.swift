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

    private func query(
        _ request: GrainCallRequest, kind: any DurableKind, deadline: ContinuousClock.Instant
    ) async throws(OrchestraError) -> GrainCallReply {
        guard kind.hasQuery(request.method) else {
            throw .noHandler("query", request.method, of: "grain type \(kind.type)", has: kind.queries)
        }
        let reading = try ReadElements(request, kind)
        var request = request
        var hasReadEnds = false
        var hasWaited = false
        while true {
            let epoch = epoch
            switch partition.lookUp(request, readsList: reading != nil, hasWaited: hasWaited, until: deadline) {
            case .failed(let error): throw error
            case .wait(let wait):
                requestTick()
                try await wait.value()
                hasWaited = true
            case .notResident:
                try await load(for: request)
                // The grain may have reminders.
                requestTick()
            case .at(let record, let live, let claim, let lists):
                storage.didUse(request.grain)
                // The records that create the grain may not have been consumed yet. A query from a turn does not wait
                // for them, because they may be waiting for that turn.
                if record == nil, !hasReadEnds, request.kind != .read {
                    try await waitForEnds(request, deadline)
                    hasReadEnds = true
                    continue
                }
                let evaluator = QueryEvaluator(runtime: runtime)
                // One commit can wake thousands of queries, so a tenant's quick ones queue too after they have waited.
                let mustQueue = hasWaited && request.queuingTenant != nil
                let answer =
                    if !mustQueue, isQuick(request, kind: kind, record: record, lists: lists) {
                        await evaluator.answer(
                            request, kind: kind, reading: reading, record: record, live: live, lists: lists)
                    } else {
                        try await offload(request) { [request] in
                            await evaluator.answer(
                                request, kind: kind, reading: reading, record: record, live: live, lists: lists)
                        }
                    }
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
                request.newerThan = UInt64(clamping: record?.version ?? 0)
            }
        }
    }

    /// Loads the grain of a query. A tenant loads only a few at a time, because a grain can be large.
    private func load(for query: GrainCallRequest) async throws(OrchestraError) {
        let tenant = query.queuingTenant ?? .none
        let loaded: Void?
        do {
            loaded = try await context.queryQueues.runUnlessCancelled(for: tenant) { () throws(KafkaError) in
                // Another query may have loaded the grain while this one was waiting.
                guard !partition.state.isResident(query.grain) else { return }
                let skipped = try await storage.load([query.grain], skipsLarge: true)
                if !skipped.large.isEmpty { try await storage.loadInParts(query.grain, queuingTenant: tenant) }
            }
        } catch {
            throw OrchestraError(.unavailable, "Could not load \(query.grain).", nextStep: "Try again.", cause: error)
        }
        guard loaded != nil else { throw .late(query) }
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
