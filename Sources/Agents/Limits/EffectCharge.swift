import OrchestraCore
import OrchestraGrains
import OrchestraModels
import Synchronization

/// The amount that one side effect takes from a budget.
///
/// The amount is reserved before the tool runs, and is given back only if the tool certainly had no effect. After a
/// crash, the budget can therefore count too much.
final class EffectCharge: Sendable {
    /// The limit for an approved call, which counts even though it exceeds the budget. Sums stay far from overflowing.
    private static let unlimited: Int64 = 1 << 62

    private let quota: GrainReference<Quota>
    private let reservation: Quota.Reserve
    private let isApproved: Bool
    private let mayGiveBack = Mutex(true)

    /// Creates the charge.
    ///
    /// - Parameters:
    ///   - id: Identifies the effect and its arguments, so that a retry reserves nothing more.
    ///   - isApproved: Whether a person has allowed the call to exceed the budget.
    init(
        _ amount: Money?, limit: ToolPolicy.SpendingLimit, id: String, isApproved: Bool, context: AgentContext
    ) throws(OrchestraError) {
        let budget = limit.budget
        quota = try context.cluster.acrossTenants.grain(
            Quota.self, key: budget.key(in: Tenant(owning: context.workflowID)))
        // An open reservation grants every repetition, so a call without the approval must not find this one.
        reservation = Quota.Reserve(
            id: isApproved ? "approved \(id)" : id, amount: amount?.magnitude.micros ?? 0,
            limit: isApproved ? EffectCharge.unlimited : budget.limit.micros, time: budget.period?.wholeMilliseconds,
            isOpen: true, budget: isApproved ? nil : budget.name)
        self.isApproved = isApproved
    }

    /// Reserves the amount, and returns whether the call may run.
    func reserve() async throws(OrchestraError) -> Bool {
        if case .granted = try await quota.send(reservation) { true } else { isApproved }
    }

    /// Keeps the amount reserved whatever this run's outcome is, because an earlier run may have applied the effect.
    func keepForEarlierRun() { mayGiveBack.withLock { $0 = false } }

    /// Confirms the reservation or gives it back. If this fails or the outcome is unknown, the amount stays reserved.
    func settle(_ outcome: EffectRecord.Outcome) async {
        guard outcome != .unknown, outcome != .notApplied || mayGiveBack.withLock({ $0 }) else { return }
        _ = try? await quota.send(
            Quota.Settle(id: reservation.id, amount: outcome == .notApplied ? 0 : reservation.amount))
    }
}

extension Budget {
    /// Returns the key of the ``Quota`` that enforces the budget for a tenant.
    func key(in tenant: Tenant) -> String { (isPerTenant ? tenant : .none).key("budget/\(name)") }
}
