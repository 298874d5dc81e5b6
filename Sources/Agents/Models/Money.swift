/// An amount of money with a precision of one millionth, in the currency of the `agent.prices` setting.
public struct Money: Codable, Sendable, Hashable, Comparable, CustomStringConvertible {
    /// The amount in millionths of a currency unit.
    public var micros: Int64

    /// Creates an amount from millionths of a currency unit.
    public init(micros: Int64) { self.micros = micros }

    /// The largest amount that ``units(_:)`` and ``cents(_:)`` return, in currency units. A model can choose an amount,
    /// so they clamp it instead of overflowing.
    private static let maximumUnits: Int64 = 1_000_000_000_000

    /// Returns an amount in currency units, rounded to the nearest millionth. For example, 0.5 is half a dollar.
    ///
    /// The amount is clamped to plus or minus one trillion. A value that is not a number becomes one trillion.
    public static func units(_ amount: Double) -> Money {
        let limit = Double(maximumUnits)
        return Money(micros: Int64(((amount.isNaN ? limit : min(max(amount, -limit), limit)) * 1e6).rounded()))
    }

    /// Returns an amount in hundredths of a currency unit, clamped to plus or minus one trillion units.
    public static func cents(_ amount: Int) -> Money {
        Money(micros: min(max(Int64(amount), -maximumUnits * 100), maximumUnits * 100) * 10_000)
    }

    /// Returns the sum of two amounts, clamped instead of overflowing.
    package func adding(_ other: Money) -> Money {
        let (sum, overflow) = micros.addingReportingOverflow(other.micros)
        return Money(micros: overflow ? (micros < 0 ? .min : .max) : sum)
    }

    /// The amount without its sign.
    package var magnitude: Money { micros < 0 ? negated : self }

    /// The amount with the opposite sign.
    package var negated: Money { Money(micros: micros == .min ? .max : -micros) }

    public static func < (left: Money, right: Money) -> Bool { left.micros < right.micros }

    public var description: String {
        let digits = String(micros.magnitude % 1_000_000)
        let fraction = String(repeating: "0", count: 6 - digits.count) + digits
        let shown = fraction.reversed().drop { $0 == "0" }.reversed()
        return
            "\(micros < 0 ? "-" : "")\(micros.magnitude / 1_000_000).\(shown.count < 2 ? String(fraction.prefix(2)) : String(shown))"
    }
}

/// A cluster-wide limit on model spending that several agents can share.
///
/// Before each model request, the worker reserves the request's maximum cost. It refunds the unused part afterwards. If
/// the worker crashes, the whole reservation counts as spent.
///
/// ```swift
/// let support = Budget(name: "support", limit: .units(100), period: .days(30))
/// let desk = Agent("desk", instructions: "You are the support desk.", budget: support)
/// ```
public struct Budget: Codable, Sendable, Hashable {
    /// The budget's name. Agents whose budgets have the same name share one budget.
    public var name: String
    /// The maximum amount that may be spent.
    public var limit: Money
    /// The length of the sliding window in which spending counts, or `nil` if spending never expires.
    public var period: Duration?
    /// Whether the limit applies to each tenant separately. Otherwise all tenants share it.
    public var isPerTenant: Bool

    /// Creates a budget.
    ///
    /// - Parameters:
    ///   - name: The budget's name. Agents whose budgets have the same name share one budget.
    ///   - limit: The maximum amount that may be spent.
    ///   - period: The length of the sliding window in which spending counts. By default, spending never expires.
    ///   - perTenant: Pass `true` to give each tenant a separate budget. By default one budget covers the whole
    ///     cluster.
    public init(name: String, limit: Money, period: Duration? = nil, perTenant: Bool = false) {
        self.name = name
        self.limit = limit
        self.period = period
        isPerTenant = perTenant
    }
}

/// The model prices from the `agent.prices` setting.
package struct ModelPrices: Sendable, Hashable {
    /// The prices of one million tokens of each kind.
    package struct Price: Sendable, Hashable {
        var input: Double
        var output: Double
        var cacheRead: Double
        var cacheWrite: Double

        package func cost(of usage: TokenUsage) -> Money {
            let read = Double(usage.cachedInputTokens)
            let written = Double(usage.cacheWriteTokens)
            let uncached = max(Double(usage.inputTokens) - read - written, 0)
            // The price of a million tokens in currency units is also the price of one token in millionths. Clamp the
            // result, because a server can report absurd counts.
            let cost = uncached * input + read * cacheRead + written * cacheWrite + Double(usage.outputTokens) * output
            return Money(micros: Int64(exactly: cost.rounded(.up)) ?? .max / 1_000_000)
        }
    }

    private var prices: [String: Price] = [:]

    package init() {}

    /// Parses entries such as `gpt-4o-mini=0.15/0.60`, or returns `nil` if an entry is malformed.
    ///
    /// The numbers are the prices of one million input tokens, output tokens, cache reads and cache writes. The last
    /// two are optional. A cache read then costs as much as input, and a cache write a quarter more, as it does at
    /// Anthropic. The name `*` matches all other models.
    package init?(_ entries: [String]) {
        for entry in entries {
            let parts = entry.split(separator: "=", omittingEmptySubsequences: false)
            let amounts = parts.last?.split(separator: "/").map { Double($0) ?? -1 } ?? []
            guard parts.count == 2, !parts[0].isEmpty, (2...4).contains(amounts.count),
                amounts.allSatisfy({ $0 >= 0 && $0 < 1e6 })
            else { return nil }
            prices[parts[0].lowercased()] = Price(
                input: amounts[0], output: amounts[1], cacheRead: amounts.dropFirst(2).first ?? amounts[0],
                cacheWrite: amounts.dropFirst(3).first ?? amounts[0] * 1.25)
        }
    }

    /// Returns the name under which a model is priced: its configured name if that has a price, and otherwise its id.
    package func name(forPriceOf reference: String?, or id: String) -> String {
        reference.flatMap { prices[$0.lowercased()] == nil ? nil : $0 } ?? id
    }

    /// Returns the usage with its cost added, if the model has a price.
    package func priced(_ usage: TokenUsage, of model: String) -> TokenUsage {
        guard let price = prices[model.lowercased()] ?? prices["*"] else { return usage }
        var usage = usage
        usage.cost = price.cost(of: usage)
        return usage
    }

    /// Returns the price of a model.
    ///
    /// - Throws: ``ModelError`` with `badConfiguration` if the model has no price.
    package func price(of model: String) throws(ModelError) -> Price {
        guard let price = prices[model.lowercased()] ?? prices["*"] else {
            throw ModelError(
                .badConfiguration, "The model \"\(model)\" has no price, but a cost limit or a budget applies.",
                nextStep: "Add \(model)=INPUT/OUTPUT to agent.prices, with the prices per million tokens.")
        }
        return price
    }
}
