import OrchestraCore
public import OrchestraModels
public import OrchestraWorkflows

/// The rules under which a tool call runs: whether it may be repeated, what it costs, and who must approve it.
///
/// Start with the kind of call, and then add its amount and its approvals:
///
/// ```swift
/// func policy() -> ToolPolicy {
///     .once("refund", subject: order)
///         .costing(.cents(cents))
///         .requiringApproval(from: "leads", timeout: .hours(2), if: cents >= 5_000)
/// }
/// ```
///
/// A model can request the same payment again in a new call, and a worker can crash during a call. An *effect* is
/// therefore identified by an action and a subject, such as `refund` and an order number. Orchestra applies each effect
/// once, and a later call with the same arguments receives the recorded result.
///
/// This type is deliberately not `Codable`. It cannot be a stored property of a tool, so a model's arguments cannot
/// replace it.
public struct ToolPolicy: Sendable {
    /// Whether a call may run again while the outcome of an earlier run is unknown.
    enum Kind: String, Codable, Sendable, Comparable {
        case readOnly, idempotent, once

        /// Orders the kinds by the care that a repetition needs.
        static func < (left: Kind, right: Kind) -> Bool { left != right && (left == .readOnly || right == .once) }
    }

    /// A budget, and the approval that a call needs if the budget cannot cover it.
    struct SpendingLimit: Sendable {
        var budget: Budget
        var approval: ApprovalRequirement
    }

    let kind: Kind
    /// The effect's identity, or `nil` if each call is a separate effect.
    private var identity: (action: String, subject: String)?
    private(set) var amount: Money?
    private(set) var spendingLimit: SpendingLimit?
    /// The approvals that a call needs, in the order in which they are requested.
    private(set) var approvals: [ApprovalRequirement] = []

    // MARK: Choosing the kind of call

    /// The policy of a call that changes nothing. It runs again after an error or a crash.
    public static var readOnly: ToolPolicy { ToolPolicy(kind: .readOnly) }

    /// Returns the policy of an effect that is safe to retry, because its receiver deduplicates by
    /// ``ToolContext/idempotencyKey``.
    ///
    /// Pass the key to a grain as the request id, or to a server in the `Idempotency-Key` header. Orchestra assumes
    /// that the receiver remembers the key for a day. If the outcome is still unknown after that, a person is asked.
    ///
    /// - Parameters:
    ///   - action: The name of the action, such as `refund`.
    ///   - subject: The target of the action, such as an order number.
    public static func idempotent(_ action: String, subject: String) -> ToolPolicy {
        ToolPolicy(kind: .idempotent, identity: (action, subject))
    }

    /// Returns the policy of an effect that is not safe to retry.
    ///
    /// If the outcome of a run is unknown and ``Tool/reconcile(_:)`` cannot determine it, a person is asked.
    ///
    /// - Parameters:
    ///   - action: The name of the action, such as `refund`.
    ///   - subject: The target of the action, such as an order number.
    public static func once(_ action: String, subject: String) -> ToolPolicy {
        ToolPolicy(kind: .once, identity: (action, subject))
    }

    /// The policy of a side effect that is safe to retry and has no natural subject.
    ///
    /// Each call that the model requests is a separate effect with its own ``ToolContext/idempotencyKey``.
    public static var idempotentPerCall: ToolPolicy { ToolPolicy(kind: .idempotent) }

    /// The policy of a side effect that is not safe to retry and has no natural subject, such as sending a message.
    ///
    /// Each call that the model requests is a separate effect. If the model requests the call twice, it runs twice.
    public static var oncePerCall: ToolPolicy { ToolPolicy(kind: .once) }

    // MARK: Adding an amount

    /// Returns the policy with an amount of money, which evaluations report.
    ///
    /// - Parameter amount: The amount that the call moves or costs.
    public func costing(_ amount: Money) -> ToolPolicy {
        var policy = self
        policy.amount = amount
        return policy
    }

    /// Returns the policy with an amount that counts against a budget. A call beyond the budget needs an approval.
    ///
    /// ```swift
    /// .once("refund", subject: order)
    ///     .costing(.cents(cents), from: dailyRefunds, overBudgetApprovers: "finance", timeout: .hours(8))
    /// ```
    ///
    /// - Parameters:
    ///   - amount: The amount that the call moves or costs. A negative amount counts by its magnitude.
    ///   - budget: The budget. Tools and agents that use the same name share it. Only one budget is charged. If the
    ///     policy already has another, every call counts as exceeding this one, and needs its approval.
    ///   - group: The group whose members may approve a call if the rest of the budget is less than its amount.
    ///   - timeout: The maximum time to wait for their decision.
    ///   - onTimeout: The action to take at the timeout. The default rejects the call.
    ///   - allowsSelfApproval: Whether a requester who belongs to the group may approve. The default is `false`.
    public func costing(
        _ amount: Money, from budget: Budget, overBudgetApprovers group: String, timeout: Duration,
        onTimeout: Escalation = .reject, allowsSelfApproval: Bool = false
    ) -> ToolPolicy {
        var approval = ApprovalRequirement(
            approvers: group, timeout: timeout, onTimeout: onTimeout, allowsSelfApproval: allowsSelfApproval)
        approval.reason = "It exceeds the budget \(budget.name)."
        // A second budget must not lower the amount that the first one is charged.
        var policy = costing(spendingLimit == nil ? amount : ToolPolicy.larger(amount, self.amount) ?? amount)
        policy.add(SpendingLimit(budget: budget, approval: approval))
        return policy
    }

    private mutating func add(_ limit: SpendingLimit) {
        guard let existing = spendingLimit else {
            spendingLimit = limit
            return
        }
        // Only one budget can be charged. To be safe, the call counts as exceeding the other one.
        if limit.budget != existing.budget || !existing.approval.satisfies(limit.approval) {
            approvals.append(limit.approval)
        }
    }

    // MARK: Adding approvals

    /// Returns the policy with an approval that the call needs before it runs.
    ///
    /// An approval authorizes one call with exactly the arguments that the approver saw or edited. If you add several
    /// approvals, the call needs all of them, one after the other.
    ///
    /// - Parameters:
    ///   - group: The group whose members may decide.
    ///   - timeout: The maximum time to wait for a decision.
    ///   - onTimeout: The action to take at the timeout. The default rejects the call.
    ///   - allowsSelfApproval: Whether a requester who belongs to the group may approve. The default is `false`.
    ///   - isRequired: Whether this call needs the approval. The default is `true`.
    public func requiringApproval(
        from group: String, timeout: Duration, onTimeout: Escalation = .reject, allowsSelfApproval: Bool = false,
        if isRequired: Bool = true
    ) -> ToolPolicy {
        guard isRequired else { return self }
        return requiring(
            ApprovalRequirement(
                approvers: group, timeout: timeout, onTimeout: onTimeout, allowsSelfApproval: allowsSelfApproval))
    }

    /// Returns the policy with a confirmation by the user who sent the message. That user needs no scope besides
    /// `workflows:run`.
    ///
    /// - Parameters:
    ///   - timeout: The time after which the call is rejected.
    ///   - isRequired: Whether this call needs the confirmation. The default is `true`.
    public func requiringConfirmation(timeout: Duration, if isRequired: Bool = true) -> ToolPolicy {
        guard isRequired else { return self }
        return requiring(
            ApprovalRequirement(
                approvers: ApprovalRule.requesterGroup, timeout: timeout, onTimeout: .reject, rule: .requesterOnly))
    }

    private func requiring(_ approval: ApprovalRequirement) -> ToolPolicy {
        var policy = self
        policy.approvals.append(approval)
        return policy
    }
}

extension ToolPolicy {
    /// Whether runs must coordinate through an ``EffectRecord``. Otherwise the journal of the call's step is enough.
    var needsRecord: Bool { kind == .once || identity != nil || spendingLimit != nil || !approvals.isEmpty }

    /// Returns the amount that counts more against a budget.
    private static func larger(_ first: Money?, _ second: Money?) -> Money? {
        [first, second].compactMap(\.self).max { $0.magnitude < $1.magnitude }
    }

    /// Returns a policy that is as strict as both this one and another. The larger amount applies. If both have a
    /// subject or a budget, this one's applies.
    func combined(with other: ToolPolicy) -> ToolPolicy {
        var policy = ToolPolicy(kind: max(kind, other.kind), identity: identity ?? other.identity)
        policy.amount = ToolPolicy.larger(amount, other.amount)
        policy.approvals = approvals + other.approvals.filter { !approvals.contains($0) }
        for case let limit? in [spendingLimit, other.spendingLimit] { policy.add(limit) }
        return policy
    }

    /// Returns the effect of a call, or `nil` if the call is read-only and free.
    ///
    /// - Parameters:
    ///   - tool: The tool's name, which is the action if the policy names none.
    ///   - call: The text that distinguishes the call, which is the subject if the policy names none.
    func effect(ofTool tool: String, call: String) -> Effect? {
        guard kind != .readOnly || amount != nil else { return nil }
        return Effect(action: identity?.action ?? tool, subject: identity?.subject ?? call, amount: amount)
    }
}

/// The side effect of a tool call.
package struct Effect: Codable, Sendable, Hashable {
    /// The name of the action, such as `refund`.
    package var action: String
    /// The target of the action, such as an order number.
    package var subject: String
    /// The amount of money that the effect moves, if it has one.
    package var amount: Money?

    /// Returns the text that identifies the effect. A subject names the same grain with or without the tenant's prefix,
    /// so both spellings are the same effect.
    func key(in tenant: Tenant) -> String { tenant.key("\(action)/\(tenant.removingPrefixes(from: subject))") }
}

/// One approval that a tool call needs.
struct ApprovalRequirement: Codable, Sendable, Hashable {
    /// The group whose members may decide.
    var approvers: String
    var timeout: Duration
    var onTimeout: Escalation
    var rule: ApprovalRule
    /// A sentence that tells the approver why the call needs the approval.
    var reason: String?

    /// Returns whether an approval under this requirement also meets another one. Only their timeouts may differ.
    func satisfies(_ other: ApprovalRequirement) -> Bool {
        approvers == other.approvers && rule == other.rule && onTimeout == other.onTimeout && reason == other.reason
    }
}

extension ApprovalRequirement {
    fileprivate init(approvers: String, timeout: Duration, onTimeout: Escalation, allowsSelfApproval: Bool) {
        self.init(
            approvers: approvers, timeout: timeout, onTimeout: onTimeout,
            rule: allowsSelfApproval ? .requesterMayApprove : .requesterMayReject)
    }
}
