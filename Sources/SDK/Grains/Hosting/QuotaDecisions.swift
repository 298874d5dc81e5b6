package import OrchestraCore
import OrchestraRecords

/// The storage quota decisions for the turns of one batch.
package struct QuotaDecisions: Sendable {
    /// The error for each grain key whose tenant has too little quota left for the batch's inputs.
    package var refusals: [String: OrchestraError] = [:]
    /// The reason for each tenant whose workflows must be suspended.
    package var suspensions: [Tenant: String] = [:]
    /// The tenants that have also used up their allowance for workflows that delete data, and for stored replies.
    package var exhausted: Set<Tenant> = []
    /// The calls that fit within the quota. A rejection for their key applies only to later inputs.
    package var admittedCalls: Set<ObjectIdentifier> = []
    /// The size of the recorded replies of each tenant that has reached a limit for them.
    package var replyUsage: [Tenant: ReplySizes] = [:]

    package init() {}
}

/// The size of a tenant's recorded replies for each kind of request id, in bytes.
package struct ReplySizes: Sendable {
    package var chosen: Int
    package var generated: Int

    package init(chosen: Int = 0, generated: Int = 0) {
        self.chosen = chosen
        self.generated = generated
    }
}

extension Turn {
    /// The error for a request that would add to this grain, if its tenant has reached its quota.
    package var quotaRefusal: OrchestraError? { calls?.quota.refusals[key] }

    /// Whether this grain's tenant uses more than twice its storage quota.
    package var hasExhaustedQuota: Bool { calls?.quota.exhausted.contains(Tenant(owning: key)) == true }

    /// The reason why this tenant's workflows must not take further steps, if there is one.
    package var quotaSuspension: String? {
        guard let suspensions = calls?.quota.suspensions, !suspensions.isEmpty else { return nil }
        return suspensions[Tenant(owning: key)]
    }

    /// The reason why this workflow must not take further steps, if its lists are far over their quota.
    package var grainQuotaSuspension: String? {
        describeListsExceedingQuota(times: 2).map {
            "\($0) Ask an operator to raise quota.tenant.grain.bytes, and then resume the workflow."
        }
    }

    /// The error for a request that would append to this grain's lists, if they have reached their quota.
    package var grainQuotaRefusal: OrchestraError? {
        describeListsExceedingQuota(times: 1).map {
            OrchestraError(
                .quotaExceeded, $0,
                nextStep: "Continue with another id, or ask an operator to raise quota.tenant.grain.bytes.")
        }
    }

    /// Returns the size of the committed elements of one of the grain's lists, in bytes.
    package func committedSize(ofList name: String) -> Int {
        guard let list = lists.lists.first(where: { $0.name == name }) else { return 0 }
        return calls?.lists.size(of: ListID(grain: grain, name: name, life: list.life)) ?? 0
    }

    /// Returns a sentence about the grain's committed lists if their size exceeds a multiple of their quota.
    private func describeListsExceedingQuota(times factor: Int) -> String? {
        let tenant = Tenant(owning: key)
        guard tenant != .none else { return nil }
        let size = lists.lists.reduce(0) { $0 + committedSize(ofList: $1.name) }
        let quota = environment.limits.grainQuota(of: tenant)
        return size > factor * quota ? "The history of \"\(key)\" has \(size) bytes, and its quota is \(quota)." : nil
    }
}

/// Asks the owner of a workflow id whether the id's tenant has enough quota for more input. The partition answers
/// without loading a grain.
package struct CheckAdmission: GrainQuery {
    package typealias Reply = NoReply
    package static let name = "orchestra.admission"

    /// The size of the input in bytes.
    package var size: Int

    package init(size: Int) { self.size = size }
}
