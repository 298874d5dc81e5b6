/// A limit on the count and the size of items, of which no single holder can use all.
///
/// Use it for every queue or table that tenants share, so that one tenant cannot fill it. A holder gets at most three
/// quarters of each limit. A member of a group gets at most three quarters of the group's share.
package struct Capacity: Sendable {
    /// The party whose items are counted.
    package struct Holder: Sendable, Hashable, ExpressibleByStringLiteral {
        package var name: String
        /// The holder's group, such as a tenant. A whole group has the same limit as one holder without a group.
        package var group: String?

        package init(_ name: String, group: String? = nil) {
            self.name = name
            self.group = group
        }

        package init(stringLiteral name: String) { self.init(name) }
    }

    private struct Amount {
        var count = 0
        var bytes = 0

        /// The part of this limit that one holder can use.
        var share: Amount { Amount(count: max(1, count * 3 / 4), bytes: bytes / 4 * 3) }

        /// Returns whether more items fit within a limit. A single item of any size fits if there is no other.
        func hasRoom(for more: Amount, within limit: Amount) -> Bool {
            count + more.count <= limit.count && (count == 0 || bytes + more.bytes <= limit.bytes)
        }

        mutating func add(count: Int, bytes: Int) {
            self.count += count
            self.bytes += bytes
        }
    }

    private let limit: Amount
    private var total = Amount()
    private var shares: [Holder: Amount] = [:]

    package init(maximumCount: Int, maximumBytes: Int = .max) {
        limit = Amount(count: maximumCount, bytes: maximumBytes)
    }

    /// The number of items of all holders.
    package var count: Int { total.count }
    /// The size of the items of all holders.
    package var bytes: Int { total.bytes }

    /// Reserves room for items until ``release(_:bytes:for:)`` is called with the same arguments.
    ///
    /// - Parameter holder: The party that the items belong to. Without one, only the total is limited.
    /// - Returns: `true` if the room was reserved.
    package mutating func acquire(_ count: Int = 1, bytes: Int = 0, for holder: Holder?) -> Bool {
        let amount = Amount(count: count, bytes: bytes)
        let limits = limits(of: holder)
        guard total.hasRoom(for: amount, within: limit),
            limits.allSatisfy({ shares[$0.share, default: Amount()].hasRoom(for: amount, within: $0.limit) })
        else { return false }
        total.add(count: count, bytes: bytes)
        for (share, _) in limits { shares[share, default: Amount()].add(count: count, bytes: bytes) }
        return true
    }

    package mutating func release(_ count: Int = 1, bytes: Int = 0, for holder: Holder?) {
        total.add(count: -count, bytes: -bytes)
        precondition(total.count >= 0 && total.bytes >= 0, "Released more than was acquired: \(total)")
        for (share, _) in limits(of: holder) {
            var rest = shares[share, default: Amount()]
            rest.add(count: -count, bytes: -bytes)
            shares[share] = rest.count > 0 ? rest : nil
        }
    }

    package mutating func releaseAll() {
        total = Amount()
        shares = [:]
    }

    /// Returns the shares that a holder's items count against, with their limits.
    private func limits(of holder: Holder?) -> [(share: Holder, limit: Amount)] {
        guard let holder else { return [] }
        guard let group = holder.group else { return [(holder, limit.share)] }
        return [(Holder("", group: group), limit.share), (holder, limit.share.share)]
    }
}

extension GrainID {
    /// The holder of this grain's memory and of the queries that wait for it. This is its tenant, or `nil` if it has
    /// none.
    package var capacityHolder: Capacity.Holder? {
        let tenant = Tenant(owning: key)
        return tenant == .none ? nil : Capacity.Holder(tenant.name)
    }
}

extension GrainCallRequest {
    /// The holder of this call. This is the grain's tenant, or the caller's if the grain has none, because users reach
    /// some grains that all tenants share.
    package var capacityHolder: Capacity.Holder? {
        grain.capacityHolder ?? caller.fields.homeTenant.map { Capacity.Holder($0) }
    }
}
