package import OrchestraCore

/// The limits that keep one tenant from using up a cluster. Callers without a tenant have none.
package struct TenantQuotas: Sendable, Hashable {
    /// The bytes of state that each tenant may have on one silo. The default is a quarter of the silo's limit.
    package var bytes = PerTenant()
    /// The number of active schedules of each tenant in the cluster. The default is one for every 2 MiB of the silo's
    /// limit, and at least 10.
    package var schedules = PerTenant()
    /// The number of tasks that each tenant may have in flight on one silo. The default is 1,000.
    package var tasks = PerTenant()
    /// The number of pending steps that each tenant's cached workflows may have on one silo. The default is 15,000.
    package var cachedSteps = PerTenant()
    /// The bytes that the lists of one grain of each tenant may have. The default is 64 MiB.
    package var grainBytes = PerTenant()
    /// The bytes of recorded replies that each tenant may have in the memory of one silo. The default is 256 MiB.
    package var replyBytes = PerTenant()

    package init() {}
}

/// A limit for all tenants, with exceptions for individual ones.
package struct PerTenant: Sendable, Hashable {
    /// The limit of tenants that are not named, or `nil` to keep the default.
    package var standard: Int?
    package var byName: [String: Int]

    package init(standard: Int? = nil, byName: [String: Int] = [:]) {
        self.standard = standard
        self.byName = byName
    }

    /// The limit of the tenant with a name, or `nil` if the default applies.
    package subscript(name: String) -> Int? { byName[name] ?? standard }
}

extension GrainLimits {
    /// Returns the bytes of state that a tenant may have on one silo.
    package func storageQuota(of tenant: Tenant) -> Int { quotas.bytes[tenant.name] ?? maximumSiloStateBytes / 4 }

    /// Returns the number of active schedules that a tenant may have.
    package func scheduleQuota(of tenant: Tenant) -> Int {
        quotas.schedules[tenant.name] ?? max(maximumSiloStateBytes >> 21, 10)
    }

    /// Returns the number of tasks that a tenant may have in flight on one silo.
    package func taskQuota(of tenant: Tenant) -> Int { quotas.tasks[tenant.name] ?? 1_000 }

    /// Returns the number of pending steps that a tenant's cached workflows may have on one silo.
    package func cachedStepQuota(of tenant: Tenant) -> Int { quotas.cachedSteps[tenant.name] ?? 15_000 }

    /// Returns the bytes that the lists of one of a tenant's grains may have.
    package func grainQuota(of tenant: Tenant) -> Int { quotas.grainBytes[tenant.name] ?? 64 << 20 }

    /// Returns the bytes of recorded replies that a tenant may have on one silo.
    package func replyQuota(of tenant: Tenant) -> Int { quotas.replyBytes[tenant.name] ?? 256 << 20 }

    /// The largest command from a user that counts as essential, in bytes. A decision with a long note does not.
    package static let maximumEssentialPayload = 2 << 10

    /// The bytes of signals that may wait for one workflow.
    package var maximumUnreadSignalBytes: Int { min(8 << 20, maximumSiloStateBytes / 8) }
}

/// The bytes that each tenant has stored in one part of a partition.
package struct TenantUsage: Sendable {
    private var bytes: [Tenant: Int] = [:]

    package init() {}

    package subscript(tenant: Tenant) -> Int { bytes[tenant] ?? 0 }

    /// Adds to the usage of the tenant that owns a key. A negative count releases storage.
    package mutating func add(_ count: Int, forKey key: String) { add(count, for: Tenant(owning: key)) }

    package mutating func add(_ count: Int, for tenant: Tenant) {
        guard tenant != .none, count != 0 else { return }
        let total = self[tenant] + count
        bytes[tenant] = total == 0 ? nil : total
    }

    package mutating func add(_ other: TenantUsage, times factor: Int) {
        for (tenant, count) in other.bytes { add(count * factor, for: tenant) }
    }
}
