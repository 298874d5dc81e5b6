package import OrchestraCore

/// The limits that keep one tenant from using up a cluster. Callers without a tenant have none.
package struct TenantQuotas: Sendable, Hashable {
    /// The bytes of state that each tenant may have on one silo. `nil` means a quarter of the silo's limit.
    package var bytes: Int?
    /// The number of active schedules of each tenant in the cluster. `nil` means one for every 2 MiB of the silo's
    /// limit, and at least 10.
    package var schedules: Int?
    /// The limits of individual tenants, by name. They take precedence.
    package var bytesByTenant: [String: Int] = [:]
    package var schedulesByTenant: [String: Int] = [:]

    package init() {}
}

extension GrainLimits {
    /// Returns the bytes of state that a tenant may have on one silo.
    package func storageQuota(of tenant: Tenant) -> Int {
        quotas.bytesByTenant[tenant.name] ?? quotas.bytes ?? maximumSiloStateBytes / 4
    }

    /// Returns the number of active schedules that a tenant may have.
    package func scheduleQuota(of tenant: Tenant) -> Int {
        quotas.schedulesByTenant[tenant.name] ?? quotas.schedules ?? max(maximumSiloStateBytes >> 21, 10)
    }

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
