package import OrchestraCore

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

    package init() {}
}

extension Turn {
    /// The error for a request that would add to this grain, if its tenant has reached its quota.
    package var quotaRefusal: OrchestraError? { calls?.quota.refusals[key] }

    /// The reason why this tenant's workflows must not take further steps, if there is one.
    package var quotaSuspension: String? {
        guard let suspensions = calls?.quota.suspensions, !suspensions.isEmpty else { return nil }
        return suspensions[Tenant(owning: key)]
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
