package import OrchestraCore
package import OrchestraGrains
import OrchestraModels
import OrchestraWorkflows

/// A cluster-wide limit on spending or requests, with an optional sliding time window.
package struct Quota: BuiltInGrain, Codable {
    package static let type: GrainType = "agent-quota"
    package static let access = AccessPolicy<Self>.closed
    /// The number of buckets per window. Usage expires one bucket at a time.
    private static let bucketCount: Int64 = 60

    package init() {}

    /// An amount that counts against the limit until `end`, in milliseconds since 1970.
    private struct Bucket: Codable, Sendable {
        var end: Int64
        var amount: Int64
    }

    private var buckets: [Bucket] = []
    /// The reservations that have not been settled and may be partly refunded, keyed by id.
    private var open: [String: Open] = [:]

    /// The budget that this grain enforces, or `nil` for a rate limit.
    private var budget: BudgetStatus?

    private struct BudgetStatus: Codable, Sendable {
        var name: String
        var limit: Int64
        /// The amount that had been spent when subscribers were last notified.
        var spentAtNotification: Int64?
    }

    private struct Open: Codable, Sendable {
        var bucket: Bucket
        var since: Int64
    }

    /// The time for which callers wait for an unsettled reservation, in milliseconds. After that, its worker may have
    /// crashed.
    private static let settlementTimeout: Int64 = 60_000
    /// The time after which a reservation can no longer be settled, in milliseconds.
    private static let reservationLifetime: Int64 = 15 * 60_000
    /// The retry delay for a caller that waits for other reservations to be settled, in milliseconds.
    private static let retryDelay: Int64 = 250

    struct Reserve: GrainCommand {
        typealias Reply = Decision
        /// The reservation's id. Repeating the id of an unsettled reservation reserves nothing more.
        var id: String
        var amount: Int64
        var limit: Int64
        /// The length of the window in milliseconds, or `nil` if usage never expires.
        var time: Int64?
        /// Whether the caller will send ``Settle`` with the actual amount.
        var isOpen: Bool
        /// The name of the budget, or `nil` for a rate limit.
        var budget: String?
    }

    enum Decision: Codable, Sendable {
        /// - Parameter expiry: The time until which the amount counts, in milliseconds since 1970. It is `nil` in the
        ///   reply of a silo with an earlier version.
        case granted(expiry: Int64?)
        /// - Parameter milliseconds: The time until more capacity may be available, or `nil` if it never will be.
        case rejected(left: Int64, milliseconds: Int64?)
    }

    /// Replaces a reserved amount with the amount that was actually used.
    struct Settle: GrainCommand {
        typealias Reply = NoReply
        var id: String
        var amount: Int64
    }

    /// Starts the window of a granted amount again, because it was used much later than it was granted.
    struct Renew: GrainCommand {
        typealias Reply = NoReply
        var amount: Int64
        /// The expiry with which the amount was granted.
        var expiry: Int64?
        /// The length of the window in milliseconds.
        var time: Int64
    }

    package static let handlers = Handlers<Self> {
        Command(Reserve.self) { quota, request, turn in
            let decision = quota.reserve(request, at: turn.now.millisecondsSinceEpoch)
            guard let name = request.budget else { return decision }
            if quota.budget?.limit != request.limit { quota.budget = BudgetStatus(name: name, limit: request.limit) }
            try quota.notifyIfNearlySpent(needing: request.amount <= request.limit ? request.amount : 0, &turn)
            return decision
        }
        Command(Settle.self) { quota, settle, turn in
            quota.settle(settle)
            try quota.notifyIfNearlySpent(needing: 0, &turn)
            return NoReply()
        }
        Command(Renew.self) { quota, renewal, turn in
            quota.renew(renewal, at: turn.now.millisecondsSinceEpoch)
            return NoReply()
        }
    }

    private mutating func reserve(_ request: Reserve, at now: Int64) -> Decision {
        buckets.removeAll { $0.end <= now }
        open = open.filter { $0.value.bucket.end > now && $0.value.since > now - Quota.reservationLifetime }
        if let earlier = open[request.id] { return .granted(expiry: earlier.bucket.end) }
        let left = request.limit - buckets.reduce(0) { $0 + $1.amount }
        guard request.amount <= left else {
            let refundable = open.values.reduce(0) {
                $0 + ($1.since > now - Quota.settlementTimeout ? $1.bucket.amount : 0)
            }
            if request.amount <= left + refundable { return .rejected(left: left, milliseconds: Quota.retryDelay) }
            let next = buckets.first.flatMap { $0.end == .max ? nil : $0.end - now }
            return .rejected(left: left, milliseconds: request.amount > request.limit ? nil : next)
        }
        let end = count(request.amount, for: request.time, from: now)
        if request.isOpen { open[request.id] = Open(bucket: Bucket(end: end, amount: request.amount), since: now) }
        return .granted(expiry: end)
    }

    private mutating func renew(_ renewal: Renew, at now: Int64) {
        if let index = buckets.firstIndex(where: { $0.end == renewal.expiry }) {
            buckets[index].amount -= renewal.amount
            if buckets[index].amount == 0 { buckets.remove(at: index) }
        }
        _ = count(renewal.amount, for: renewal.time, from: now)
    }

    /// Counts an amount for a time, or forever if `time` is `nil`, and returns its expiry.
    private mutating func count(_ amount: Int64, for time: Int64?, from now: Int64) -> Int64 {
        var end = Int64.max
        if let time {
            let bucket = max(time / Quota.bucketCount, 1)
            end = ((now + time) / bucket + 1) * bucket
        }
        if buckets.last?.end == end {
            buckets[buckets.count - 1].amount += amount
        } else {
            buckets.append(Bucket(end: end, amount: amount))
        }
        return end
    }

    /// Publishes `budget.nearly_spent` when 80% is spent, or when the rest is too little for a request. It publishes
    /// again only after the limit has changed or the spending in the window has halved.
    private mutating func notifyIfNearlySpent(needing amount: Int64, _ turn: inout Turn) throws {
        guard let budget else { return }
        let spent = buckets.reduce(0) { $0 + $1.amount } - open.values.reduce(0) { $0 + $1.bucket.amount }
        if let earlier = budget.spentAtNotification {
            if spent < earlier / 2 { self.budget?.spentAtNotification = nil }
            return
        }
        guard budget.limit - spent <= max(budget.limit / 5, amount - 1) else { return }
        self.budget?.spentAtNotification = spent
        let data = API.BudgetNotice(
            budget: budget.name, spent: API.Amount(decimal: Money(micros: spent).description),
            limit: API.Amount(decimal: Money(micros: budget.limit).description))
        try turn.publish(
            NotificationEvent(
                .budgetNearlySpent, title: "The budget \(budget.name) is nearly spent.", data: data,
                to: .readers(owner: nil)))
    }

    private mutating func settle(_ settle: Settle) {
        guard let bucket = open.removeValue(forKey: settle.id)?.bucket,
            let index = buckets.firstIndex(where: { $0.end == bucket.end })
        else { return }
        buckets[index].amount += settle.amount - bucket.amount
    }
}
