package import OrchestraCore
package import OrchestraGrains

/// Counts the active schedules of one tenant, so that the tenant's schedule quota holds across the cluster.
///
/// A schedule registers in its first step, and its workflow grain releases the registration when the schedule ends.
package struct ScheduleRegistry: BuiltInGrain, Codable {
    package static let type: GrainType = "schedule-registry"
    package static let access = AccessPolicy<Self>([.command(CheckQuota.self, requiring: [.run])])
    /// The key of the registry inside each tenant.
    package static let key = "schedules"

    private var schedules: Set<String> = []

    package init() {}

    /// Registers a schedule. The command is idempotent, and fails with `quotaExceeded` if the tenant has reached its
    /// quota.
    struct Register: GrainCommand {
        typealias Reply = NoReply
        var id: String
    }

    /// Fails with `quotaExceeded` if ``Register`` would. It changes nothing.
    package struct CheckQuota: GrainCommand {
        package typealias Reply = NoReply
        var id: String

        package init(id: String) { self.id = id }
    }

    struct Release: GrainCommand {
        typealias Reply = NoReply
        var id: String
    }

    package static let handlers = Handlers<Self> {
        Command(Register.self) { registry, register, turn in
            try registry.checkQuota(for: register.id, turn)
            registry.schedules.insert(register.id)
            return NoReply()
        }
        Command(CheckQuota.self) { registry, check, turn in
            try registry.checkQuota(for: check.id, turn)
            return NoReply()
        }
        Command(Release.self) { registry, release, turn in
            registry.schedules.remove(release.id)
            if registry.schedules.isEmpty { turn.deleteState() }
            return NoReply()
        }
    }

    private func checkQuota(for id: String, _ turn: Turn) throws(OrchestraError) {
        let tenant = Tenant(owning: turn.key)
        let quota = turn.environment.limits.scheduleQuota(of: tenant)
        guard schedules.contains(id) || schedules.count < quota else {
            throw OrchestraError(
                .quotaExceeded, "The tenant \"\(tenant.name)\" has reached its quota of \(quota) active schedules.",
                nextStep: "Cancel a schedule, or ask an operator to raise quota.tenant.schedules.")
        }
    }
}
