import OrchestraCore
import OrchestraGrains

/// Limits the recorded replies of one tenant on a silo.
///
/// The ``ReplyLog`` cannot move replies to disk, so they would fill the silo's memory long before the tenant reaches its
/// storage quota. Each kind of request id has its own limit, so that neither kind can lock out the other:
///
/// - The replies to *chosen* ids stay for a day. Users can fill the quota, and accepted work a quarter more.
/// - The replies to *generated* ids expire soon, and can fill half of the quota. A refusal is retryable, and never
///   applies to an essential command with a small reply, such as a revocation.
struct ReplyQuota {
    /// The size up to which the reply to an essential command counts as small, in bytes.
    private static let smallReplySize = 1 << 10

    let tenant: Tenant
    let used: ReplySizes
    let limits: GrainLimits

    /// Whether replies of these sizes can make ``check(_:to:isEssential:)`` throw.
    var isReached: Bool { used.chosen >= quota || used.generated >= quota / 2 }

    private var quota: Int { limits.replyQuota(of: tenant) }

    /// Throws if there is no room for the reply to a command.
    ///
    /// - Parameter isEssential: Whether the command must work for a tenant that has used up its storage quota.
    func check(_ reply: CompletedReply, to caller: Caller, isEssential: Bool) throws(OrchestraError) {
        // The operator controls these callers, and a topic route would lose the record of a refused command.
        guard caller.authority != .system else { return }
        switch reply.lifetime {
        case .window:
            let isAcceptedWork = isEssential || caller.authority == .application
            let allowance = isAcceptedWork ? quota / 4 : 0
            guard used.chosen - allowance < quota else {
                throw OrchestraError(
                    .quotaExceeded,
                    "The replies to the idempotent commands of the tenant \"\(tenant.name)\" take \(used.chosen) "
                        + "bytes, and their quota is \(quota).",
                    nextStep: "Wait for replies to expire, which they do after 24 hours, or ask an operator to raise "
                        + "quota.tenant.reply.bytes.")
            }
        case .call:
            let isExempt = isEssential && reply.reply.count <= ReplyQuota.smallReplySize
            guard used.generated < quota / 2 || isExempt else {
                throw OrchestraError(
                    .overloaded, "The tenant \"\(tenant.name)\" sends commands faster than their replies expire.",
                    nextStep: "Try again in a minute, or ask an operator to raise quota.tenant.reply.bytes.")
            }
        }
    }
}
