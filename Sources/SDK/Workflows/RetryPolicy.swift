import Foundation
import Logging
public import OrchestraCore

/// Decides whether and when a failed activity or agent step is retried.
///
/// ```swift
/// let policy = RetryPolicy(maximumAttempts: 5, nonRetryableErrors: [.type(CardDeclined.self)])
/// let receipt = try await context.executeActivity(charge, order, step: "charge", retry: policy)
/// ```
///
/// The delay before retry `n` is `initialInterval * pow(backoffCoefficient, n - 1)`, up to ``maximumInterval``. Delays
/// are durable, and no worker is occupied during them. The step's timeout covers all attempts and delays.
///
/// Errors of your own types are retryable. An `OrchestraError` is retryable only with the code `unavailable`,
/// `overloaded` or `outcomeUnknown`. An attempt that is lost in a worker crash is repeated without being counted.
public struct RetryPolicy: Codable, Sendable, Hashable {
    /// The maximum number of attempts, including the first, or `nil` to retry until the step's timeout.
    public var maximumAttempts: Int?
    /// The delay before the first retry.
    public var initialInterval: Duration
    /// The factor by which the delay grows with each retry.
    public var backoffCoefficient: Double
    /// The longest delay between two attempts. A model provider's `Retry-After` header can exceed it.
    public var maximumInterval: Duration
    /// The codes of the errors that fail the step without a retry.
    public var nonRetryableErrors: Set<OrchestraError.Code>
    /// Whether attempts that fail because of an outage count toward ``maximumAttempts``.
    ///
    /// An outage is an unreachable, overloaded or rate-limited model, or an `OrchestraError` with the code
    /// `unavailable` or `overloaded`.
    public var countsOutages: Bool

    /// Makes up to three attempts, and additionally retries through outages until the step's timeout.
    public static let `default` = RetryPolicy(maximumAttempts: 3, countsOutages: false)

    /// Creates a policy.
    ///
    /// - Parameters:
    ///   - maximumAttempts: The maximum number of attempts, including the first. Pass 1 to disable retries. The default
    ///     retries until the step's timeout.
    ///   - initialInterval: The delay before the first retry. The default is 1 second.
    ///   - backoffCoefficient: The factor by which the delay grows. Values below 1 are treated as 1. The default is 2.
    ///   - maximumInterval: The longest delay. The default is 1 minute.
    ///   - nonRetryableErrors: The codes of the errors that are never retried. The default is none.
    ///   - countsOutages: Whether outages count toward `maximumAttempts`. The default is `true`.
    public init(
        maximumAttempts: Int? = nil, initialInterval: Duration = .seconds(1), backoffCoefficient: Double = 2,
        maximumInterval: Duration = .seconds(60), nonRetryableErrors: Set<OrchestraError.Code> = [],
        countsOutages: Bool = true
    ) {
        self.maximumAttempts = maximumAttempts
        self.initialInterval = initialInterval
        self.backoffCoefficient = backoffCoefficient
        self.maximumInterval = maximumInterval
        self.nonRetryableErrors = nonRetryableErrors
        self.countsOutages = countsOutages
    }

    /// Returns the delay after a number of failed attempts, from 1. It is at most a year.
    func delay(afterFailures failures: Int) -> Duration {
        let limit = min(max(maximumInterval, .zero), .days(365))
        let second = Duration.seconds(1)
        let growth = pow(backoffCoefficient >= 1 ? backoffCoefficient : 1, Double(failures - 1))
        let seconds = initialInterval > .zero ? initialInterval / second * growth : 0
        return seconds < limit / second ? .milliseconds(Int64((seconds * 1_000).rounded())) : limit
    }

    /// Returns the number of attempts that remain after a number of failures. It is at least 1.
    func attemptsLeft(afterFailures failures: Int) -> Int32 {
        maximumAttempts.map { Int32(clamping: max(max($0, 1) - failures, 1)) } ?? .max
    }
}

extension WorkflowContext {
    /// Retries a block of steps, such as a child workflow or a grain command.
    ///
    /// ```swift
    /// try await context.withRetries("ship", policy: RetryPolicy(maximumAttempts: 3)) { step in
    ///     try await context.executeChildWorkflow(Shipment(order: order), step: step)
    /// }
    /// ```
    ///
    /// The block is retried after every `OrchestraError` whose code and cause code are not among the policy's
    /// non-retryable errors. For a single activity or agent, pass the policy to the step instead.
    ///
    /// Each attempt has new idempotency keys. An agent that is retried this way starts a new conversation, and can
    /// repeat any tool call that does not declare an `effect`.
    ///
    /// - Parameters:
    ///   - name: The step name for the first attempt. Later attempts get `"<name>, retry <n>"`.
    ///   - policy: The retry policy. Without a maximum number of attempts, the block is retried until it succeeds.
    ///   - body: Runs one attempt. It must derive the names of its steps from its argument.
    /// - Returns: The result of the first successful attempt.
    /// - Throws: The error of the last attempt.
    public func withRetries<Value: Sendable>(
        _ name: String, policy: RetryPolicy, _ body: (_ step: String) async throws -> Value
    ) async throws -> Value {
        var failures = 0
        while true {
            do {
                return try await body(failures == 0 ? name : "\(name), retry \(failures)")
            } catch let error as OrchestraError
                where policy.attemptsLeft(afterFailures: failures) > 1
                && policy.nonRetryableErrors.isDisjoint(with: [error.code, error.causeCode ?? error.code])
            {
                failures += 1
                logger.warning("Retrying \(name)", metadata: ["error": "\(error)", "retry": "\(failures)"])
                try await sleep(for: policy.delay(afterFailures: failures), step: "\(name), backoff \(failures)")
            }
        }
    }
}
