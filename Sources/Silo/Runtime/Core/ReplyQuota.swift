import OrchestraCore
import OrchestraGrains

/// Limits the recorded replies of one tenant on a silo.
///
/// The ``ReplyLog`` cannot move replies to disk, so they would fill the silo's memory long before the tenant reaches its
/// storage quota. The replies that stay for a day stop first, and leave room for those that expire within a minute.
struct ReplyQuota {
    let tenant: Tenant
    /// The size of the tenant's replies, in bytes.
    let used: Int
    let limits: GrainLimits

    /// Throws if there is no room for the reply to a command.
    ///
    /// - Parameter isEssential: Whether the command must work for a tenant that has used up its quotas.
    func check(_ reply: CompletedReply, to caller: Caller, isEssential: Bool) throws(OrchestraError) {
        guard caller.authority != .system else { return }
        let quota = limits.replyQuota(of: tenant)
        switch reply.lifetime {
        case .window:
            let isAcceptedWork = isEssential || caller.authority == .application
            guard used - quota >= (isAcceptedWork ? quota / 4 : 0) else { return }
            throw OrchestraError(
                .quotaExceeded,
                "The replies to the commands of the tenant \"\(tenant.name)\" take \(used) bytes, and their quota is "
                    + "\(quota).",
                nextStep: "Omit the idempotency key, wait for the replies of the last 24 hours to expire, or ask an "
                    + "operator to raise quota.tenant.reply.bytes.")
        case .call:
            guard used - quota >= quota / 2 else { return }
            throw OrchestraError(
                .overloaded, "The tenant \"\(tenant.name)\" sends commands faster than their replies expire.",
                nextStep: "Try again in a minute, or ask an operator to raise quota.tenant.reply.bytes.")
        }
    }
}
