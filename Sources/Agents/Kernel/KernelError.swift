public import OrchestraModels

/// An error from a prompt, a kernel function or a model request that the kernel made.
///
/// Branch on ``code``, which is stable. ``message`` describes the failure, and ``nextStep`` suggests a fix.
public struct KernelError: Error, Sendable, CustomStringConvertible {
    /// A stable, machine-readable name of a failure.
    public struct Code: RawRepresentable, Hashable, Sendable, CustomStringConvertible {
        /// The name as it appears in logs and error messages.
        public var rawValue: String

        /// Creates a code from its name.
        public init(rawValue: String) { self.rawValue = rawValue }

        public var description: String { rawValue }

        /// A prompt template has a syntax error.
        public static let badTemplate = Code(rawValue: "badTemplate")
        /// A prompt folder or its `config.json` is invalid.
        public static let badPromptFolder = Code(rawValue: "badPromptFolder")
        /// No plugin or function has the name.
        public static let functionNotFound = Code(rawValue: "functionNotFound")
        /// The name of a plugin or function is invalid.
        public static let badName = Code(rawValue: "badName")
        /// A required argument is missing, or an argument does not match its parameter's type.
        public static let badArgument = Code(rawValue: "badArgument")
        /// A native function threw an error.
        public static let functionFailed = Code(rawValue: "functionFailed")
        /// A prompt needs a model, but the kernel has none.
        public static let noChatCompletion = Code(rawValue: "noChatCompletion")
        /// A request to the model failed. See ``KernelError/modelError``.
        public static let modelFailed = Code(rawValue: "modelFailed")
        /// The model requested more tool calls after a limit was reached.
        public static let toolLoopStopped = Code(rawValue: "toolLoopStopped")
        /// A middleware rejected a prompt, a request, a function call or its result.
        public static let rejected = Code(rawValue: "rejected")
        /// The kernel's deadline has passed.
        public static let deadlineExceeded = Code(rawValue: "deadlineExceeded")
        /// The surrounding task was cancelled.
        public static let cancelled = Code(rawValue: "cancelled")
    }

    /// The kind of failure.
    public var code: Code
    /// A description of the failure for people.
    public var message: String
    /// Advice on how to fix the problem, if there is any.
    public var nextStep: String?
    /// The underlying error, if there is one.
    public var cause: (any Error)?
    /// Whether a retry of the same call may succeed.
    public var isRetriable: Bool

    /// The error of the model request, if that is what failed.
    public var modelError: ModelError? { cause as? ModelError }

    /// Creates an error.
    ///
    /// - Parameters:
    ///   - code: The kind of failure.
    ///   - message: A description of the failure.
    ///   - nextStep: Advice on how to fix the problem. The default is none.
    ///   - cause: The underlying error. The default is none.
    ///   - isRetriable: Whether a retry may succeed. A task is retried only if this is `true`. The default is `false`.
    public init(
        _ code: Code, _ message: String, nextStep: String? = nil, cause: (any Error)? = nil, isRetriable: Bool = false
    ) {
        self.code = code
        self.message = message
        self.nextStep = nextStep
        self.cause = cause
        self.isRetriable = isRetriable
    }

    /// Wraps the error of a model request.
    init(_ error: ModelError) {
        self.init(
            error.code == .cancelled ? .cancelled : .modelFailed, error.message, nextStep: error.nextStep, cause: error,
            isRetriable: error.isRetriable)
    }

    public var description: String {
        guard let nextStep else { return "\(code): \(message)" }
        return "\(code): \(message) (\(nextStep))"
    }

    /// Converts any error to a kernel error. An error of an unknown type is retriable, because most are transient.
    package static func wrapping(_ error: any Error, in function: String) -> KernelError {
        if let error = error as? KernelError { return error }
        if let error = error as? ModelError { return KernelError(error) }
        if error is CancellationError { return KernelError(.cancelled, "\(function) was cancelled.") }
        return KernelError(.functionFailed, "\(function) failed: \(error)", cause: error, isRetriable: true)
    }
}
