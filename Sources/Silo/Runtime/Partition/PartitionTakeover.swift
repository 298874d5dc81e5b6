import DequeModule
import Logging
import Metrics
import OrchestraAvro
import OrchestraCore
import OrchestraKafka
import OrchestraRecords
import Synchronization

/// Takes over a partition: it fences previous owners, joins the producer's epoch, writes a claim, and restores the
/// state.
///
/// ``PartitionClaims`` explains why this order is required.
final class PartitionTakeover: PartitionComponent {
    let host: PartitionHost
    private let follower: ChangelogFollower
    /// The producer through which the partition commits, or `nil` before ``join()`` is called.
    private(set) var producer: (any TransactionSink)?
    /// Whether this process has tried to commit a claim. Until then, a claim under this silo's name may belong to
    /// another process and must not be deleted.
    private var hasClaimed = false
    /// The encoded claim of the current takeover.
    private var encodedClaim: Bytes?

    init(host: PartitionHost, follower: ChangelogFollower) {
        self.host = host
        self.follower = follower
    }

    /// The delay before a failed attempt to fence a previous owner is retried.
    private static let fencingRetryDelay = Duration.milliseconds(100)
    /// The interval between warnings that a previous owner has not released the partition.
    private static let fencingWarningInterval = Duration.seconds(10)

    /// Revokes the partition from previous owners. The current owner keeps serving until it releases the partition.
    func revoke() async -> PartitionLifecycle.Event {
        do {
            guard let changelog else { return .failed(.closed("The changelog is closed.")) }
            repeat {
                guard try await fencePreviousOwners(while: { partition.isAssigned }) else {
                    return .withdrawn
                }
                try await follower.readToEnd(changelog)
                try checkForSuccessor()
            } while !previousOwners.isEmpty
            return .revoked
        } catch {
            return failure(of: "Could not fence the partition's previous owners", error)
        }
    }

    private var changelog: (any RecordSource)? { follower.changelog }
    private var claims: PartitionClaims { partition.state.claims }
    private var previousOwners: [PartitionClaim] { claims.previousOwners(of: context.origin.nodeID) }

    /// Throws if a newer process with the same name has claimed the partition. The newer process cannot be fenced like
    /// a previous owner, so one of the two processes must stop.
    private func checkForSuccessor() throws(OrchestraError) {
        // Until this process has served the partition, the claim may belong to a predecessor whose clock was ahead.
        guard let claim = claims.claim(of: context.origin.nodeID), claim.generation > context.generation,
            partition.claim >= 0
        else { return }
        throw OrchestraError(
            .conflict,
            "Another process runs as silo \(claim.silo). Its generation is \(claim.generation), and this process has "
                + "generation \(context.generation).",
            nextStep: "Stop one of the two processes, or give each its own node.id.")
    }

    /// Revokes the partition from each previous owner, and retries until that succeeds.
    ///
    /// - Parameter isWanted: A closure that is called before each attempt. It returns `false` to stop retrying.
    /// - Returns: `false` if `isWanted` returned `false`.
    private func fencePreviousOwners(while isWanted: () -> Bool) async throws -> Bool {
        for previousOwner in previousOwners {
            var alarm = context.clocks.monotonic() + PartitionTakeover.fencingWarningInterval
            while true {
                try Task.checkCancellation()
                guard isWanted() else { return false }
                if context.clocks.monotonic() > alarm {
                    alarm = context.clocks.monotonic() + PartitionTakeover.fencingWarningInterval
                    logger.warning(
                        """
                        Another silo is keeping a partition that is assigned to this silo. Their views differ, or \
                        they cannot reach each other
                        """,
                        metadata: ["silo": "\(previousOwner.silo)", "generation": "\(previousOwner.generation)"])
                }
                if let result = try await context.fencing.revoke(previousOwner, of: number) {
                    note(result, of: previousOwner)
                    break
                }
                try await context.clocks.sleep(PartitionTakeover.fencingRetryDelay)
            }
        }
        return true
    }

    private func note(_ result: FencingResult, of previousOwner: PartitionClaim) {
        partition.didRevoke(previousOwner.silo, result)
        switch result {
        case .released:
            logger.debug("The previous owner released the partition", metadata: ["silo": "\(previousOwner.silo)"])
        case .fenced:
            logger.debug("Fenced the previous owner", metadata: ["silo": "\(previousOwner.silo)"])
        }
    }

    func join() async -> PartitionLifecycle.Event {
        do {
            let sink = context.makeSink()
            partition.endedEpoch = nil
            producer = sink
            try await sink.initialize(timeout: .seconds(10))
            try await outlastOtherProcess()
            context.metrics.takeovers.increment()
            return .joined
        } catch {
            return failure(of: "Could not take over the partition yet", error)
        }
    }

    /// Waits until the lease of another process with this silo's name has expired.
    ///
    /// The other process's claim is the only evidence that it may still be answering queries, and this process is about
    /// to overwrite that claim. The other process was able to write claims until this producer epoch started, so this
    /// method first reads the changelog again.
    private func outlastOtherProcess() async throws {
        guard let changelog else { throw KafkaError.closed("The changelog is closed.") }
        try await follower.readToEnd(changelog)
        try checkForSuccessor()
        guard let claim = claims.claim(of: context.origin.nodeID) else { return }
        let pause = await context.fencing.leaseLeft(ofGeneration: claim.generation)
        if pause > .zero { try await context.clocks.sleep(pause) }
    }

    func writeClaim() async -> PartitionLifecycle.Event {
        guard let producer else { return .failed(.closed("The partition has no producer.")) }
        hasClaimed = true
        let position = partition.position
        let crashCount = partition.countCrashes(context.fencing)
        let claim = PartitionClaim(
            silo: context.origin.nodeID, generation: context.generation, transactionalId: context.transactionalID,
            claimedAt: context.clocks.wall(), position: position, crashCount: crashCount)
        do {
            encodedClaim = try context.origin.codec.encode(claim)
            try await commitOwnClaim(producer)
            return .claimed
        } catch let error as KafkaError {
            logger.log(
                level: error.level(.warning), "Could not commit the claim", metadata: ["error": "\(error)"])
            return .failed(error)
        } catch {
            return .contradiction(
                OrchestraError(.internalError, "The claim on partition \(number) cannot be encoded.", cause: error))
        }
    }

    private func commitOwnClaim(_ producer: any TransactionSink) async throws(KafkaError) {
        try await commitClaims([context.origin.nodeID: encodedClaim], producer)
    }

    /// Commits encoded claims by silo name. A `nil` value deletes the silo's claim.
    private func commitClaims(_ claims: [String: Bytes?], _ producer: any TransactionSink) async throws(KafkaError) {
        let records = claims.sorted { $0.key < $1.key }.map { silo, value in
            context.origin.stateRecord(.claim(silo: silo), value)
        }
        try await producer.commit(TransactionBatch(records: records))
    }

    /// Deletes the claim of this silo, so that its successor need not fence it.
    func deleteClaim() async {
        guard hasClaimed, let producer else { return }
        do throws(KafkaError) {
            try await commitClaims([context.origin.nodeID: nil], producer)
        } catch {
            logger.debug("Could not delete the claim", metadata: ["error": "\(error)"])
        }
    }

    /// Discards the partition's state, and closes its changelog and its producer.
    func release() async {
        hasClaimed = false
        await follower.storage.close()
        var state = partition.forget()
        await state.change(beside: executor) { $0 = $0.emptied() }
        await follower.close()
        await producer.take()?.close()
    }

    func restore() async -> PartitionLifecycle.Event {
        let start = context.clocks.monotonic()
        do {
            guard let changelog, let producer else {
                return .failed(.closed("The changelog is closed."))
            }
            try await follower.readToEnd(changelog)
            while !previousOwners.isEmpty {
                _ = try await fencePreviousOwners(while: { true })
                // A revoked silo may have a checkpoint after the claim, and would then never read that claim.
                try await commitOwnClaim(producer)
                try await follower.readToEnd(changelog)
            }
            try await waitForPreviousLeases()
            try await settleClaims(producer)
            let records = try await finishRestore()
            await follower.close()
            let duration = context.clocks.monotonic() - start
            context.metrics.restoredRecords.increment(by: Int64(records))
            context.metrics.restoreTime.recordNanoseconds(duration.nanoseconds)
            let grains = partition.state.grainCount
            let bytes = partition.state.stateBytes
            let sequence = partition.state.sequence
            logger.log(
                level: duration > .seconds(1) ? .info : .debug, "Restored the partition",
                metadata: [
                    "grains": "\(grains)", "records": "\(records)", "bytes": "\(bytes)", "sequence": "\(sequence)",
                    "milliseconds": "\(duration.wholeMilliseconds)",
                ])
            return .restored
        } catch {
            return failure(of: "Could not restore the partition", error)
        }
    }

    /// Waits until the leases of fenced silos have expired. Until then, those silos can still answer queries, so the
    /// state must not change.
    private func waitForPreviousLeases() async throws {
        guard let instant = partition.fencedLeaseExpiry else { return }
        let pause = instant - context.clocks.monotonic()
        if pause > .zero { try await context.clocks.sleep(pause) }
    }

    /// Verifies this silo's claim and deletes the claims of previous owners. This is step 5 of ``PartitionClaims``.
    private func settleClaims(_ producer: any TransactionSink) async throws {
        let claims = claims
        guard claims.claim(of: context.origin.nodeID)?.generation == context.generation else {
            throw KafkaError(
                kind: .fenced, name: "_FENCED", message: "Another silo deleted the claim on partition \(number).")
        }
        let deleted = claims.revokedSilos
        guard !deleted.isEmpty else { return }
        try await commitClaims(
            Dictionary(uniqueKeysWithValues: deleted.map { ($0, nil as Bytes?) }), producer)
        follower.storage.didCommit(deleted.map { ChangelogChange(.claim(silo: $0, nil, offset: 0), value: nil) })
    }

    /// Builds the partition's derived state and input positions from the restored changelog.
    ///
    /// - Returns: The number of records that were read.
    private func finishRestore() async throws -> Int {
        let manifest = try await context.verify(number)
        var watermarks: [String: (low: Int64, high: Int64)] = [:]
        for topic in context.catalog.inputTopics {
            watermarks[topic] = try await context.log.watermarks(of: place(in: topic))
        }
        let records = partition.reading?.count ?? 0
        try await follower.storage.finishRestore()
        var restored = partition.takeState()
        let shared = try resume(backlog: nil, of: restored, manifest, watermarks: watermarks)
        var backlogs: [String: [String: Int64]] = [:]
        for (name, _) in restored.progress?.backlogOffsets ?? [:] {
            backlogs[name] = try resume(backlog: name, of: restored, manifest, watermarks: watermarks).offsets
        }
        restored.inputResets = shared.resets
        await restored.change(beside: executor) { $0.finishRestore() }
        partition.install(restored, at: shared.offsets, backlogPositions: backlogs, ends: watermarks.mapValues(\.high))
        return records
    }

    /// Returns the offsets at which a backlog resumes, or the shared offsets if `backlog` is `nil`, and the offset
    /// resets that they reflect.
    private func resume(
        backlog: String?, of restored: PartitionState, _ manifest: ClusterManifest,
        watermarks: [String: (low: Int64, high: Int64)]
    ) throws -> (offsets: [String: Int64], resets: [String: Int64]) {
        let recorded = restored.progress?.offsets(ofBacklog: backlog)
        let resumed = manifest.resume(
            partition: number, offsets: recorded, resets: restored.progress?.inputResets ?? [:],
            starts: watermarks.mapValues(\.low))
        let starts = try restored.inputOffsets(
            of: number, backlog: backlog, watermarks: watermarks, acceptsGaps: context.acceptsInputGaps,
            overrides: resumed.offsets)
        for (topic, next) in recorded ?? [:] {
            guard let start = starts[topic], start > next else { continue }
            logger.warning(
                "Skipping offsets that were deleted before they were read",
                metadata: ["topic": "\(topic)", "from": "\(next)", "to": "\(start - 1)"])
        }
        return (starts, resumed.resets)
    }
}

extension PartitionState {
    /// Modifies the state without blocking the silo's executor. Use this method for work whose duration grows with the
    /// size of the state.
    mutating func change(beside executor: any SerialExecutor, _ body: @Sendable (inout PartitionState) -> Void) async {
        // The state is moved instead of copied, so that it is also deallocated off the executor.
        let moved = Mutex(exchange(&self, with: emptied()))
        self = await executor.offload {
            moved.withLock { state in
                body(&state)
                return state
            }
        }
    }
}
