package import OrchestraCore
import OrchestraGrains
package import OrchestraKernel
package import OrchestraModels

/// Enforces budgets, cost limits and cluster-wide rate limits before each model request.
package struct UsageLimiter: ModelRequestLimiter {
    /// The maximum number of model requests per minute across all workers, or `nil` for no limit.
    package var requestsPerMinute: Int?
    /// The number of those requests that one tenant may send, or `nil` for no separate limit.
    package var tenantRequestsPerMinute: Int?
    /// The budgets of the task's agent and of the teams that it works for.
    var budgets: [Budget] = []
    /// Returns the budget that covers all model requests of a tenant, if it has one.
    package var tenantBudget: @Sendable (Tenant) -> Budget? = { _ in nil }
    /// The remaining cost limit of the current message.
    var cost: Money?
    /// A client that adds no tenant prefix to keys, because limits are cluster-wide unless they are declared per
    /// tenant.
    var cluster = OrchestraClient.unconnected
    /// The tenant of the task.
    var tenant = Tenant.none
    /// The maximum time to wait in a worker's slot. For a longer delay, the task fails and its workflow retries it.
    private static let maximumWait = Duration.seconds(5)
    /// The maximum time to wait for a budget to refill, in milliseconds. A longer delay is reported as `limitReached`.
    private static let maximumRefillDelay: Int64 = 10 * 60_000
    /// The rate limit's window in milliseconds: one minute plus a margin for varying network latency.
    private static let minute: Int64 = 62_000
    /// The age at which a rate limit's grant is renewed. The rest of the margin covers the network's latency.
    private static let maximumGrantAge = Duration.milliseconds(500)
    /// The default maximum number of output tokens when a token or cost limit applies. Servers reject a value that
    /// exceeds their model's maximum.
    static let defaultOutputTokens = 4_096

    package init() {}

    /// The name of the budget that covers all model requests of a tenant.
    package static let tenantBudgetName = "orchestra.tenant"

    /// Returns the error for a request that the quota with the given key cannot cover.
    private static func exhausted(_ key: String, needed: Int64, left: Int64) -> ModelError {
        let name = Tenant(owning: key).localName(of: key)
        let isTenantBudget = name == "budget/\(tenantBudgetName)"
        return ModelError(
            .limitReached,
            "The next model request could cost \(Money(micros: needed)), but only \(Money(micros: left)) is left in the "
                + (isTenantBudget ? "tenant's budget." : "\(name.replacing("/", with: " "))."),
            nextStep: isTenantBudget
                ? "Wait until earlier spending has expired, or ask an operator to raise agent.tenant.budget.limit."
                : "Raise the budget, or lower maxTokens in the agent's settings.")
    }

    /// The budgets that every request of the task counts against.
    private var chargedBudgets: [Budget] { [tenant == .none ? nil : tenantBudget(tenant)].compactMap(\.self) + budgets }

    /// A reservation that a quota has granted.
    private struct Grant {
        var grain: GrainReference<Quota>
        var expiry: Int64?
        /// The time at which the command was sent. The amount may have counted since then.
        var requestedAt: ContinuousClock.Instant
    }

    /// The reservations of one request. The unused part is refunded when the actual cost is known.
    struct Permit: Sendable {
        fileprivate var reservations: [(grain: GrainReference<Quota>, id: String)] = []
        fileprivate var price: ModelPrices.Price?

        func settle(_ usage: TokenUsage?) async {
            // If the server reports no usage, keep the whole reservation, because the request may have cost that much.
            guard let price, let usage, !reservations.isEmpty else { return }
            // The task may have been cancelled, and the reservation would then count in full.
            await Task { [reservations] in
                for (grain, id) in reservations {
                    // The response is already paid for and must not be lost. If this fails, the reserved amount counts.
                    _ = try? await grain.send(Quota.Settle(id: id, amount: price.cost(of: usage).micros))
                }
            }.value
        }
    }

    package func admit(
        _ request: inout EmbeddingRequest, budget: Budget?, model: String, prices: ModelPrices
    ) async throws(ModelError) -> Settlement {
        let budgets = chargedBudgets + [budget].compactMap(\.self)
        guard !budgets.isEmpty else { return Permit().settle }
        let price = try prices.price(of: model)
        // A text has at most one token per byte, and a few tokens that mark its start and end.
        let tokens = request.texts.reduce(0) { $0 + $1.utf8.count + 4 }
        request.isSentOnce = true
        let maximumCost = price.cost(of: TokenUsage(inputTokens: tokens, outputTokens: 0))
        return try await reserve(maximumCost, at: price, in: budgets).settle
    }

    /// Reserves an amount in all budgets, or in none of them.
    private func reserve(
        _ amount: Money, at price: ModelPrices.Price, in budgets: [Budget]
    ) async throws(ModelError) -> Permit {
        var permit: Permit = Permit(price: price)
        var keys: Set<String> = []
        for budget in budgets {
            let key = budget.key(in: tenant)
            guard keys.insert(key).inserted else { continue }
            let reservation = Quota.Reserve(
                id: GeneratedRequestID.make(for: .seconds(3_600)), amount: amount.micros, limit: budget.limit.micros,
                time: budget.period?.wholeMilliseconds, isOpen: true, budget: budget.name)
            do throws(ModelError) {
                permit.reservations.append((try await reserve(reservation, of: key).grain, reservation.id))
            } catch {
                await permit.settle(TokenUsage(inputTokens: 0, outputTokens: 0))
                throw error
            }
        }
        return permit
    }

    package func admit(_ request: inout ChatRequest, model: String, prices: ModelPrices) async throws(ModelError)
        -> Settlement
    {
        var permit = Permit()
        let budgets = chargedBudgets
        if !budgets.isEmpty || cost != nil {
            let price = try prices.price(of: model)
            let written = request.settings.maxTokens ?? UsageLimiter.defaultOutputTokens
            request.settings.maxTokens = written
            let maximumCost = price.cost(of: TokenUsage(inputTokens: request.maximumInputTokens, outputTokens: written))
            if let cost, maximumCost > cost {
                throw ModelError(
                    .limitReached,
                    "The next model request could cost \(maximumCost), "
                        + "but only \(max(cost, .cents(0))) is left for this message.",
                    nextStep: "Raise the agent's limits, or lower maxTokens in its settings.")
            }
            permit = try await reserve(maximumCost, at: price, in: budgets)
            // Disable HTTP retries, because each attempt can cost money and needs its own reservation.
            request.isSentOnce = true
        }
        // Check the tenant's limit first, so that a throttled tenant does not consume the shared limit.
        let rates = [
            (tenant == .none ? nil : tenantRequestsPerMinute, tenant.key("requests")), (requestsPerMinute, "requests"),
        ]
        var grants: [Grant] = []
        for case (let limit?, let key) in rates {
            request.isSentOnce = true
            let slot = Quota.Reserve(id: "", amount: 1, limit: Int64(limit), time: UsageLimiter.minute, isOpen: false)
            do throws(ModelError) {
                grants.append(try await reserve(slot, of: key))
            } catch {
                await permit.settle(TokenUsage(inputTokens: 0, outputTokens: 0))
                throw error
            }
        }
        for grant in grants { renewIfOld(grant) }
        return permit.settle
    }

    /// Makes a request that is about to be sent count for a whole minute, even if its grant was slow to arrive or has
    /// waited for another limit.
    private func renewIfOld(_ grant: Grant) {
        guard cluster.clock.now - grant.requestedAt > UsageLimiter.maximumGrantAge else { return }
        // The request does not wait for this task, because the renewal could be as old as the grant when it returns.
        // The rate limit bounds the number of these tasks.
        Task {
            // If this fails, the request only stops counting a little early.
            _ = try? await grant.grain.send(Quota.Renew(amount: 1, expiry: grant.expiry, time: UsageLimiter.minute))
        }
    }

    private func reserve(_ reservation: Quota.Reserve, of name: String) async throws(ModelError) -> Grant {
        let end = ContinuousClock.now + UsageLimiter.maximumWait
        while true {
            let grain: GrainReference<Quota>
            let decision: Quota.Decision
            let requestedAt = cluster.clock.now
            do {
                grain = try cluster.grain(Quota.self, key: name)
                // A cancelled call could still reserve the amount, and nothing would settle it.
                decision = try await Task { [grain] in try await grain.send(reservation) }.value
            } catch {
                throw ModelError(
                    .serverError,
                    "The usage limits could not be checked: \((error as? OrchestraError)?.message ?? "\(error)")",
                    cause: error,
                    isRetriable: true)
            }
            let wait: Duration
            switch decision {
            case .granted(let expiry): return Grant(grain: grain, expiry: expiry, requestedAt: requestedAt)
            case .rejected(_, let milliseconds?) where milliseconds < UsageLimiter.maximumRefillDelay:
                wait = .milliseconds(milliseconds)
            case .rejected(let left, _): throw UsageLimiter.exhausted(name, needed: reservation.amount, left: left)
            }
            guard ContinuousClock.now + wait < end else {
                throw ModelError(
                    .rateLimited, "The limit \"\(name)\" is exhausted for the next \(wait).", isRetriable: true,
                    retryAfter: wait)
            }
            do { try await Task.sleep(for: wait) } catch {
                throw ModelError(.cancelled, "The request was cancelled while it waited for a limit.")
            }
        }
    }
}

extension Kernel {
    /// The kernel's budgets and rate limits.
    package var usageLimiter: UsageLimiter {
        get { limiter as? UsageLimiter ?? UsageLimiter() }
        set { limiter = newValue }
    }

    /// Returns the kernel with the operator's limits on the models that a user may choose.
    ///
    /// - Parameter own: The models that the application itself uses for this work.
    package func restrictingModels(adding own: [String] = []) -> Kernel {
        guard !caller.isOperator else { return self }
        var kernel = self
        kernel.allowedModels = Set((catalog?.names ?? []) + own + [chatCompletion?.defaultModel].compactMap(\.self))
        return kernel
    }

    /// Returns the kernel with a budget that its model requests count against.
    package func charging(_ budget: Budget?) -> Kernel {
        var kernel = self
        kernel.usageLimiter.budgets += [budget].compactMap(\.self)
        return kernel
    }
}
