import OrchestraHTTPClient

/// An error from a request to a language model.
///
/// Branch on ``code``, which is stable. Throw this error from your own ``ChatCompletion`` to control whether the worker
/// retries the request.
public struct ModelError: Error, Sendable, CustomStringConvertible {
    /// A stable, machine-readable name for a kind of failure.
    public struct Code: RawRepresentable, Hashable, Sendable, CustomStringConvertible {
        /// The name as it appears in logs, metrics and error messages.
        public var rawValue: String

        /// Creates a code from its name.
        public init(rawValue: String) { self.rawValue = rawValue }

        public var description: String { rawValue }

        /// A setting of the model connection is invalid.
        public static let badConfiguration = Code(rawValue: "badConfiguration")
        /// The server rejected the request as invalid.
        public static let invalidRequest = Code(rawValue: "invalidRequest")
        /// The server could not be reached, or the connection closed before the response was complete.
        public static let connectionFailed = Code(rawValue: "connectionFailed")
        /// The server rejected the credentials with status 401 or 403.
        public static let unauthorized = Code(rawValue: "unauthorized")
        /// The server responded with status 429, or the cluster's own rate limit was reached.
        public static let rateLimited = Code(rawValue: "rateLimited")
        /// The account has no credit left, or has reached its spending limit.
        public static let quotaExhausted = Code(rawValue: "quotaExhausted")
        /// The first token, the next token or the complete response did not arrive in time.
        public static let timedOut = Code(rawValue: "timedOut")
        /// The prompt is longer than the model's context window.
        public static let contextLengthExceeded = Code(rawValue: "contextLengthExceeded")
        /// The server's content filter rejected the prompt or withheld the response.
        public static let contentFiltered = Code(rawValue: "contentFiltered")
        /// The server failed or is overloaded.
        public static let serverError = Code(rawValue: "serverError")
        /// The worker has no memory left for the tenant's large prompts and responses.
        public static let overloaded = Code(rawValue: "overloaded")
        /// The response does not follow the provider's protocol or the agent's output schema.
        public static let badResponse = Code(rawValue: "badResponse")
        /// A token limit or a budget does not allow the request, or it truncated the response.
        public static let limitReached = Code(rawValue: "limitReached")
        /// The surrounding task was cancelled.
        public static let cancelled = Code(rawValue: "cancelled")
        /// Application code, such as the receiver of a stream, threw an error of another type.
        public static let unexpected = Code(rawValue: "unexpected")
    }

    /// The kind of failure.
    public var code: Code
    /// A description of the failure for people.
    public var message: String
    /// Advice on how to fix the problem, if there is any.
    public var nextStep: String?
    /// The underlying error, if there is one.
    public var cause: (any Error)?
    /// Whether a retry of the same request may succeed.
    public var isRetriable: Bool
    /// The delay that the server requested before a retry, if it requested one.
    public var retryAfter: Duration?

    /// Creates an error.
    ///
    /// - Parameters:
    ///   - code: The kind of failure.
    ///   - message: A description of the failure.
    ///   - nextStep: Advice on how to fix the problem. The default is none.
    ///   - cause: The underlying error. The default is none.
    ///   - isRetriable: Whether a retry may succeed. The default is `false`.
    ///   - retryAfter: The delay that the server requested before a retry. The default is none.
    public init(
        _ code: Code, _ message: String, nextStep: String? = nil, cause: (any Error)? = nil, isRetriable: Bool = false,
        retryAfter: Duration? = nil
    ) {
        self.code = code
        self.message = message
        self.nextStep = nextStep
        self.cause = cause
        self.isRetriable = isRetriable
        self.retryAfter = retryAfter
    }

    public var description: String {
        guard let nextStep else { return "\(code): \(message)" }
        return "\(code): \(message) (\(nextStep))"
    }

    /// Whether the model or the worker is unavailable or overloaded, and will probably handle the same request later.
    package var isOutage: Bool {
        isRetriable && [.connectionFailed, .rateLimited, .serverError, .overloaded].contains(code)
    }

    /// Whether another model might succeed. A fallback must not be a way around a content filter or a limit, and a
    /// prompt that is too long is compacted instead.
    package var allowsFallback: Bool {
        ![.contextLengthExceeded, .contentFiltered, .limitReached, .overloaded, .cancelled].contains(code)
    }

    /// Whether the model certainly did not process the request, so that the request cost nothing.
    package var isFree: Bool {
        switch code {
        case .rateLimited, .unauthorized, .contextLengthExceeded, .serverError, .badConfiguration, .invalidRequest,
            .quotaExhausted:
            true
        case .overloaded: !(cause is ResponseMemory.Dropped)
        case .connectionFailed: (cause as? HTTPError)?.kind == .connect
        default: false
        }
    }

    /// Returns the estimated usage of a request that has ended with this error, or `nil` if the model may have
    /// generated a whole response.
    ///
    /// A user can cause cancellations and filtered responses at will, so these must not keep their whole reservation.
    ///
    /// - Parameters:
    ///   - sentBytes: The size of the prompt.
    ///   - outputTokens: The estimated number of tokens that the model has generated.
    package func usage(sentBytes: Int, outputTokens: Int) -> TokenUsage? {
        if isFree { return TokenUsage(inputTokens: 0, outputTokens: 0) }
        guard code == .cancelled || code == .contentFiltered else { return nil }
        return TokenUsage(inputTokens: sentBytes / TokenEstimate.bytesPerToken, outputTokens: outputTokens)
    }

    /// Returns the error for a truncated response. A partial tool call must not run, and a partial answer must not
    /// count as complete.
    package static func cutOff(_ response: ChatResponse) -> ModelError {
        let place = response.usage.map { " at \($0.outputTokens) tokens" } ?? ""
        return ModelError(
            .limitReached, "The response of \(response.model) was cut off\(place).",
            nextStep: "Raise maxTokens in the settings, or raise the agent's limits.")
    }

    /// Converts any error to a model error. An error of an unknown type is retriable, because most are transient.
    package static func wrapping(_ error: any Error, in operation: String) -> ModelError {
        if let error = error as? ModelError { return error }
        if error is CancellationError { return ModelError(.cancelled, "\(operation) was cancelled.") }
        return ModelError(.unexpected, "\(operation) failed: \(error)", cause: error, isRetriable: true)
    }
}
