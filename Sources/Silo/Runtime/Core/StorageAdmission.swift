import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// The size of a tenant's data in a partition or on a silo, in bytes.
struct StoredSize {
    /// The size of its grains, lists, recorded replies and reservations.
    var total = 0
    /// The part of the total that consists of recorded replies.
    var replies = ReplySizes()

    static func + (left: StoredSize, right: StoredSize) -> StoredSize {
        let replies = ReplySizes(
            chosen: left.replies.chosen + right.replies.chosen,
            generated: left.replies.generated + right.replies.generated)
        return StoredSize(total: left.total + right.total, replies: replies)
    }
}

/// The storage quota decisions for one batch. This type performs no I/O.
///
/// A tenant at its quota cannot start work or add state through the API, but work that was accepted continues. That
/// work still grows, so at one and a half times the quota the tenant's workflows are suspended until the usage drops.
/// No record is ever dropped.
///
/// The batches of a silo's partitions run at the same time. Each therefore reserves the size of its inputs before its
/// turns run, and the other partitions count that reservation as used.
package struct StorageAdmission: Sendable {
    /// The bytes beyond twice its quota up to which a tenant can start workflows that delete data.
    private static let cleanupAllowance = 1 << 20

    private(set) var decisions = QuotaDecisions()
    /// The bytes that the batch has reserved.
    private(set) var reserved = TenantUsage()

    package init() {}

    /// Makes the decisions for a batch. `usage` returns the bytes that a tenant has stored or reserved on the whole
    /// silo.
    init(_ batch: Batch, limits: GrainLimits, usage: (Tenant) -> StoredSize) {
        var known: [Tenant: StoredSize] = [:]
        func admit(_ key: String, size: Int, call: PendingCall? = nil) {
            let tenant = Tenant(owning: key)
            guard tenant != .none else { return }
            let stored = known[tenant] ?? usage(tenant)
            known[tenant] = stored
            if ReplyQuota(tenant: tenant, used: stored.replies, limits: limits).isReached {
                decisions.replyUsage[tenant] = stored.replies
            }
            let used = stored.total
            let quota = limits.storageQuota(of: tenant)
            if used > quota + quota / 2 {
                decisions.suspensions[tenant] =
                    "The tenant \"\(tenant.name)\" has used \(used) bytes of its storage quota of \(quota). "
                    + "Its workflows resume when it deletes data or an operator raises quota.tenant.bytes."
            }
            if used + reserved[tenant] + size > 2 * quota + StorageAdmission.cleanupAllowance {
                decisions.exhausted.insert(tenant)
            }
            if used + reserved[tenant] + size <= quota {
                reserved.add(size, for: tenant)
                if let call { decisions.admittedCalls.insert(ObjectIdentifier(call)) }
            } else if decisions.refusals[key] == nil {
                decisions.refusals[key] = StorageAdmission.refusal(
                    for: tenant, used: used + reserved[tenant], quota: quota)
            }
        }
        for case .record(let record) in batch.events
        where record.key?.first == UInt8(ascii: "~") && !batch.skips(record) {
            admit(String(decoding: record.key ?? [], as: UTF8.self), size: record.value?.count ?? 0)
        }
        for call in batch.calls { admit(call.request.grain.key, size: call.size, call: call) }
        for case .timer(let grain, _) in batch.timers.lazy.map(\.subject) { admit(grain.key, size: 0) }
    }

    static func refusal(for tenant: Tenant, used: Int, quota: Int) -> OrchestraError {
        OrchestraError(
            .quotaExceeded,
            "The tenant \"\(tenant.name)\" has used \(used) bytes of its storage quota of \(quota), "
                + "and this request does not fit.",
            nextStep:
                "Delete data, wait for finished workflows to expire, or ask an operator to raise quota.tenant.bytes.")
    }
}
