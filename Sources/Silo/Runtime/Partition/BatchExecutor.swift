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
        /// The turns of some tenants are slow, or their output must wait. They continue in the background.
        case split(TenantTurns.Results)
        /// The jobs of these tenants have exceeded their ``OutputBudget``.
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
        let conclude = { @Sendable [prepared] (jobs: [GrainJob]) -> Outcome in
            if jobs.indices.contains(where: { jobs[$0].blocked != nil }) { return .blocked(jobs) }
            let oversized = BatchExecutor.oversizedTenants(of: jobs)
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
        var jobs = basis.jobs(for: prepared, catalog, calls: calls)
        if basis.splitTimeout != nil { addOutputBudgets(to: &jobs, of: batch) }
        return await turns.run(consume jobs, timeout: basis.splitTimeout) { results in
            results.slowTenants.isEmpty ? conclude(results.finishedJobs) : .split(results)
        }
    }

    /// Gives the jobs of each tenant a common budget. Grains without a tenant get none.
    private func addOutputBudgets(to jobs: inout [GrainJob], of batch: Batch) {
        var budgets: [Tenant: OutputBudget] = [:]
        lazy var divisibleTenants = batch.divisibleTenants
        for index in jobs.indices {
            let tenant = Tenant(owning: jobs[index].grain.key)
            guard tenant != .none else { continue }
            if budgets[tenant] == nil {
                let limit = divisibleTenants.contains(tenant) ? context.origin.limits.maximumTenantOutputBytes : nil
                budgets[tenant] = OutputBudget(limit: limit)
            }
            jobs[index].outputBudget = budgets[tenant]
        }
    }

    private static func oversizedTenants(of jobs: [GrainJob]) -> Set<Tenant> {
        let oversized = jobs.indices.lazy.filter { jobs[$0].outputBudget?.isExceeded == true }
        return Set(oversized.map { Tenant(owning: jobs[$0].grain.key) })
    }
}
