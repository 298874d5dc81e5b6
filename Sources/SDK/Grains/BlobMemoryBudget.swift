package import OrchestraCore
import Synchronization

/// Limits the total size of the blobs that a node has in memory.
///
/// A small request can refer to a large blob, so the limits on requests and records do not bound this memory. Each
/// request, task or run of a workflow function therefore has an ``Account``, which counts the blobs that it has loaded
/// until it ends. Long transcripts and journals count too. See ``OrchestraClient/countingLargeReplies(beyond:)``.
///
/// A tenant can use half of the budget, and a user three quarters of that. In addition, one account of each tenant can
/// *overdraw* the budget. That account never has to wait, so accounts cannot deadlock, and no tenant can keep another
/// from loading its blobs.
package final class BlobMemoryBudget: Sendable {
    /// The default budget of a node, in bytes.
    package static let defaultLimit = 384 << 20
    /// The total size of the blobs that one request or one run of a workflow function can load, in bytes.
    package static let maximumLoadedSize = 512 << 20
    /// The error for a reservation that other accounts have left no room for.
    package static let exhaustedError = OrchestraError(
        .overloaded, "This node has no memory left for the large values of this tenant.",
        nextStep: "Retry in a few seconds. If this happens often, raise blobs.memory.bytes.")

    /// The blobs that one request, task or run has loaded.
    package final class Account: Sendable {
        private let budget: BlobMemoryBudget
        private let holder: Holder
        private let loaded = Atomic(0)

        /// Opens an account for the work that a caller has asked for in a tenant.
        package init(in budget: BlobMemoryBudget, tenant: Tenant, caller: Caller) {
            self.budget = budget
            holder = Holder(tenant: tenant, caller: caller)
        }

        deinit { close() }

        /// The number of bytes that have been counted.
        package var size: Int { loaded.load(ordering: .relaxed) }
        /// Whether no blob has been counted.
        package var isEmpty: Bool { size == 0 }

        /// Whether the account leaves enough for others to keep its blobs while it is idle. Idle accounts can keep half
        /// of each share.
        package var mayStayWhileIdle: Bool {
            isEmpty
                || budget.state.withLock { state in
                    state.overdrawn[holder.tenant] != ObjectIdentifier(self)
                        && state.isWithin(budget.limit / 2, for: holder, adding: 0)
                }
        }

        /// Counts a blob that is about to be loaded, unless other accounts must close first.
        ///
        /// - Returns: Whether the blob was counted.
        /// - Throws: ``OrchestraError`` with `tooLarge` if the account would exceed the limit of one account.
        package func reserveIfAvailable(_ size: Int) throws(OrchestraError) -> Bool {
            try reserve(size, orAdd: nil)
        }

        /// Counts a blob that is about to be loaded, and waits briefly if other accounts must close first.
        ///
        /// - Throws: ``OrchestraError`` with `overloaded` if the wait times out or is cancelled, or with `tooLarge` if
        ///   the account would exceed the limit of one account.
        package func reserve(_ size: Int) async throws(OrchestraError) {
            let deadline = ContinuousClock.now + budget.maximumWait
            while true {
                let release = OneShot<Bool>()
                if try reserve(size, orAdd: release) { return }
                let wasReleased = await withTimeout(deadline - .now) { await release.value(ifCancelled: false) }
                budget.state.withLock { $0.waiters[ObjectIdentifier(release)] = nil }
                guard wasReleased == true, ContinuousClock.now < deadline else { throw BlobMemoryBudget.exhaustedError }
            }
        }

        /// Returns everything that the account has counted to the budget.
        package func close() {
            guard !isEmpty else { return }
            let waiters = budget.state.withLock { state in
                let size = loaded.exchange(0, ordering: .relaxed)
                if state.overdrawn[holder.tenant] == ObjectIdentifier(self) {
                    state.overdrawn[holder.tenant] = nil
                } else {
                    state.add(-size, for: holder)
                }
                return exchange(&state.waiters, with: [:])
            }
            for waiter in waiters.values { waiter.resolve(true) }
        }

        /// Counts a blob, or else adds a waiter that is resolved when the next account closes.
        private func reserve(_ size: Int, orAdd waiter: OneShot<Bool>?) throws(OrchestraError) -> Bool {
            guard size > 0 else { return true }
            return try budget.state.withLock { state throws(OrchestraError) in
                let earlier = loaded.load(ordering: .relaxed)
                try budget.checkAccountSize(earlier + size)
                switch state.overdrawn[holder.tenant] {
                case ObjectIdentifier(self): break
                case _ where state.isWithin(budget.limit, for: holder, adding: size): state.add(size, for: holder)
                case nil:
                    // From now on, the account takes nothing from the share of the tenant's other accounts.
                    state.overdrawn[holder.tenant] = ObjectIdentifier(self)
                    state.add(-earlier, for: holder)
                default:
                    if let waiter { state.waiters[ObjectIdentifier(waiter)] = waiter }
                    return false
                }
                loaded.add(size, ordering: .relaxed)
                return true
            }
        }
    }

    private struct Holder {
        var tenant: Tenant
        var caller: Caller
    }

    private struct State {
        /// The account of each tenant that has overdrawn the budget.
        var overdrawn: [Tenant: ObjectIdentifier] = [:]
        var waiters: [ObjectIdentifier: OneShot<Bool>] = [:]
        /// The bytes of all accounts that are not overdrawn.
        private var total = 0
        private var byTenant: [Tenant: Int] = [:]
        private var byUser: [String: Int] = [:]

        func isWithin(_ limit: Int, for holder: Holder, adding size: Int) -> Bool {
            let share = limit / 2
            guard total + size <= limit, byTenant[holder.tenant, default: 0] + size <= share else { return false }
            guard let user = holder.caller.ownerID else { return true }
            return byUser[user, default: 0] + size <= share / 4 * 3
        }

        mutating func add(_ size: Int, for holder: Holder) {
            total += size
            let ofTenant = byTenant[holder.tenant, default: 0] + size
            byTenant[holder.tenant] = ofTenant == 0 ? nil : ofTenant
            guard let user = holder.caller.ownerID else { return }
            let ofUser = byUser[user, default: 0] + size
            byUser[user] = ofUser == 0 ? nil : ofUser
        }
    }

    private let limit: Int
    private let accountLimit: Int
    private let maximumWait: Duration
    private let state = Mutex(State())

    /// Creates a budget.
    ///
    /// - Parameters:
    ///   - limit: The total size of the blobs of all accounts that are not overdrawn, in bytes.
    ///   - accountLimit: The total size of the blobs of one account, in bytes.
    ///   - maximumWait: The time for which a reservation waits. It is short, because the waiting request or task
    ///     occupies a slot that other tenants may need.
    package init(
        limit: Int, accountLimit: Int = BlobMemoryBudget.maximumLoadedSize, maximumWait: Duration = .seconds(5)
    ) {
        self.limit = limit
        self.accountLimit = accountLimit
        self.maximumWait = maximumWait
    }

    /// The number of reservations that are waiting for memory.
    package var waiterCount: Int { state.withLock { $0.waiters.count } }

    private func checkAccountSize(_ size: Int) throws(OrchestraError) {
        guard size > accountLimit else { return }
        throw OrchestraError(
            .tooLarge, "The large values that this work loads have \(size) bytes, and the limit is \(accountLimit).",
            nextStep: "Pass attachments instead of their data, or split the work with child workflows.")
    }
}

extension OrchestraClient {
    /// Returns a client that counts the blobs that it reads in a new account, if its node has a budget for them.
    ///
    /// The account closes when the last copy of the returned client is released.
    package func withNewBlobAccount() -> OrchestraClient {
        var client = self
        client.blobAccount = blobMemory.map {
            BlobMemoryBudget.Account(in: $0, tenant: tenant ?? caller.homeTenant, caller: caller)
        }
        return client
    }
}
