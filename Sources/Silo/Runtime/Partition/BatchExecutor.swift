import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraRecords

/// Decodes the inputs of a batch, runs its turns, and encodes their output. It does not touch the partition, so it can
/// run on any thread.
struct BatchExecutor: Sendable {
    /// The result of running a batch's turns.
    enum Outcome {
        case done(Result<BatchOutput, any Error>)
        case blocked([GrainJob])
        /// The turns of some tenants are slow, and continue in the background.
        case split(TenantTurns.Results)
        /// These tenants have written too much for one transaction, which all other tenants would have to wait for.
        case oversized(Set<Tenant>)
        /// No turn has run, because decoding the record at this index needs the registry, which is unreachable.
        case undecoded(Int)
        /// No turn has run, because these grains must first be loaded from the local store.
        case notResident(Set<GrainID>)
    }

    let context: PartitionContext
    let logger: Logger
    let turns: TenantTurns

    func run(_ batch: Batch, basis: Partition.Basis, admission: StorageAdmission) async
        -> Outcome
    {
        var prepared = PreparedBatch(context.catalog)
        var basis = basis
        prepared.isRejected = batch.rejection != nil
        let catalog = context.catalog
        let origin = context.origin
        for case (let index, .record(let record)) in batch.events.enumerated() where !batch.skips(record) {
            do throws(OrchestraError) {
                let disposition =
                    if let known = catalog.knownDisposition(of: record, at: origin) { known } else {
                        try await catalog.disposition(of: record, at: origin)
                    }
                prepared.add(record, disposition, poisonError: batch.poisonError)
            } catch {
                logger.warning("Records are waiting for the schema registry", metadata: ["error": "\(error)"])
                return .undecoded(index)
            }
        }
        prepared.addCallsAndTimers(of: batch)
        // The grains of finished jobs may have been evicted while their turns ran in the background.
        let missing =
            if let jobs = batch.finishedJobs {
                basis.missingGrains(among: jobs.lazy.map(\.grain))
            } else {
                basis.missingGrains(among: prepared.inputs.lazy.map(\.grain))
            }
        guard missing.isEmpty else { return .notResident(missing) }
        basis.advance(to: context.clocks.wall())
        // The clock may have been set back since these turns ran.
        if let time = batch.finishedJobs?.first?.now { basis.advance(to: time) }
        let empty = basis.output(of: batch)
        let consumed = batch.recordCount + (batch.commitsPositions ? 1 : 0)
        let canSplit = basis.splitTimeout != nil
        let conclude = { @Sendable [prepared] (jobs: [GrainJob]) -> Outcome in
            if jobs.indices.contains(where: { jobs[$0].blocked != nil }) { return .blocked(jobs) }
            let oversized = canSplit ? BatchExecutor.oversizedTenants(of: jobs, in: batch, origin.limits) : []
            guard oversized.isEmpty else { return .oversized(oversized) }
            var output = empty
            return .done(
                Result { try output.assemble(jobs, prepared, consumed: consumed, origin: origin) }.map { output })
        }
        if let jobs = batch.finishedJobs { return conclude(jobs) }
        var calls = TurnCalls(handler: context.calls, now: context.clocks.monotonic)
        calls.isPoisonMessage = batch.poisonError != nil
        calls.quota = admission.decisions
        calls.rejection = batch.rejection
        return await turns.run(basis.jobs(for: prepared, catalog, calls: calls), timeout: basis.splitTimeout) {
            results in
            results.slowTenants.isEmpty ? conclude(results.finishedJobs) : .split(results)
        }
    }

    private static func oversizedTenants(of jobs: [GrainJob], in batch: Batch, _ limits: GrainLimits) -> Set<Tenant> {
        var sizes: [Tenant: Int] = [:]
        for index in jobs.indices {
            let tenant = Tenant(owning: jobs[index].grain.key)
            if tenant != .none { sizes[tenant, default: 0] += jobs[index].outputSize }
        }
        let oversized = sizes.filter { _, size in size > limits.maximumTenantOutputBytes }
        return oversized.isEmpty ? [] : batch.divisibleTenants.intersection(oversized.keys)
    }
}
