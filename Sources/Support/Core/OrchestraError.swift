/// An error with a stable code for programs and an explanation for people.
///
/// Branch on ``code``, not on the message. The code also appears as the `type` of an HTTP problem document and in the
/// error frame of a call.
///
/// ```swift
/// do {
///     _ = try await counter.send(Add(amount: 1), requestID: "add-17")
/// } catch let error as OrchestraError where error.code == .outcomeUnknown {
///     // Retry with the same request id.
/// }
/// ```
public struct OrchestraError: Error, Sendable, CustomStringConvertible {
    /// A stable, machine-readable identifier for a kind of failure.
    public struct Code: RawRepresentable, Codable, Hashable, Sendable, CustomStringConvertible {
        /// The name of the code, such as `notFound`.
        public var rawValue: String

        /// Creates a code. Applications can define their own codes.
        public init(rawValue: String) { self.rawValue = rawValue }

        public var description: String { rawValue }

        /// The request is invalid, and retrying it unchanged cannot succeed.
        public static let invalidArgument = Code(rawValue: "invalidArgument")
        /// The requested resource does not exist.
        public static let notFound = Code(rawValue: "notFound")
        /// The request conflicts with an earlier one, for example by reusing an idempotency key with a different body.
        public static let conflict = Code(rawValue: "conflict")
        /// A middleware of an agent, or its approver, rejected a message. It is the cause of an `agentFailed` error.
        public static let rejected = Code(rawValue: "rejected")
        /// The caller does not have permission for the operation.
        public static let forbidden = Code(rawValue: "forbidden")
        /// The credential of a request is missing or invalid, or was revoked while the request ran.
        public static let unauthorized = Code(rawValue: "unauthorized")
        /// A request to a gateway has run for longer than its limit, and was stopped.
        public static let requestTimedOut = Code(rawValue: "requestTimedOut")
        /// A queue is full or a memory limit has been reached. Retry after a short delay.
        public static let overloaded = Code(rawValue: "overloaded")
        /// A tenant or a workflow has used up its quota. A retry succeeds only after some of the quota is released.
        public static let quotaExceeded = Code(rawValue: "quotaExceeded")
        /// The call was not sent, because calls like it have repeatedly crashed silos.
        public static let circuitOpen = Code(rawValue: "circuitOpen")
        /// The peer, broker or partition owner is temporarily unreachable. Retry the call.
        public static let unavailable = Code(rawValue: "unavailable")
        /// This node does not currently own the grain's partition. Send the call to the owner.
        public static let notOwner = Code(rawValue: "notOwner")
        /// The caller's timeout elapsed.
        public static let deadlineExceeded = Code(rawValue: "deadlineExceeded")
        /// The change may or may not have been committed. Retry with the same request id to get the outcome.
        public static let outcomeUnknown = Code(rawValue: "outcomeUnknown")
        /// The grain's handler threw an error, and the grain was not changed.
        public static let handlerFailed = Code(rawValue: "handlerFailed")
        /// The call would deadlock because its target is waiting for it, or calls are nested too deeply.
        public static let callCycle = Code(rawValue: "callCycle")
        /// The grain type, command or query is unknown to this version of the node.
        public static let unimplemented = Code(rawValue: "unimplemented")
        /// The grain's stored state cannot be decoded. The state is preserved unchanged.
        public static let quarantined = Code(rawValue: "quarantined")
        /// A record, state or message is larger than its limit.
        public static let tooLarge = Code(rawValue: "tooLarge")
        /// The configuration is invalid.
        public static let badConfiguration = Code(rawValue: "badConfiguration")
        /// An activity failed and will not be retried. ``OrchestraError/causeCode`` identifies the activity's error.
        public static let activityFailed = Code(rawValue: "activityFailed")
        /// An agent failed and will not be retried. ``OrchestraError/causeCode`` identifies the agent's error.
        public static let agentFailed = Code(rawValue: "agentFailed")
        /// A child workflow failed or was cancelled. ``OrchestraError/causeCode`` identifies the child's error.
        public static let childWorkflowFailed = Code(rawValue: "childWorkflowFailed")
        /// A workflow's step had no result before its timeout.
        public static let stepTimedOut = Code(rawValue: "stepTimedOut")
        /// The workflow has no result because it failed. ``OrchestraError/causeCode`` identifies the workflow's error.
        public static let workflowFailed = Code(rawValue: "workflowFailed")
        /// The workflow has no result because it was cancelled.
        public static let workflowCancelled = Code(rawValue: "workflowCancelled")
        /// The workflow has no result yet because it is suspended. ``OrchestraError/causeCode`` identifies the reason.
        public static let workflowSuspended = Code(rawValue: "workflowSuspended")
        /// A replay of a workflow did not match its journal, or the workflow awaited something other than a step.
        public static let nondeterministicWorkflow = Code(rawValue: "nondeterministicWorkflow")
        /// The application does not have the workflow, or the version of it, that a run needs.
        public static let missingWorkflowVersion = Code(rawValue: "missingWorkflowVersion")
        /// A grain's turn took longer than its time limit and was abandoned.
        public static let turnTimedOut = Code(rawValue: "turnTimedOut")
        /// An input has repeatedly crashed silos, or a task has repeatedly crashed workers, so it is no longer
        /// processed.
        public static let poisonMessage = Code(rawValue: "poisonMessage")
        /// A worker crashed during an attempt of a task. The task is retried.
        package static let workerCrashed = Code(rawValue: "workerCrashed")
        /// A worker had no room for a task, and has not run it. The task is published again later.
        package static let taskPostponed = Code(rawValue: "taskPostponed")
        /// A later message interrupted a conversation's answer.
        public static let interrupted = Code(rawValue: "interrupted")

        /// Returns the code that identifies errors of one of your own Swift types: the type's name.
        ///
        /// Use it in a retry policy, or compare it with ``OrchestraError/causeCode``.
        public static func type(_ type: any Error.Type) -> Code { Code(rawValue: "\(type)") }

        /// An unexpected failure that indicates a bug in Orchestra.
        public static let internalError = Code(rawValue: "internalError")
    }

    /// The kind of failure.
    public var code: Code
    /// A description of what happened, including the values involved.
    public var message: String
    /// A suggestion for resolving the error, if there is one.
    public var nextStep: String?
    /// The underlying error, if there is one.
    public var cause: (any Error)?

    /// Creates an error.
    ///
    /// - Parameters:
    ///   - code: The kind of failure.
    ///   - message: A description of what happened, including the values involved.
    ///   - nextStep: A suggestion for resolving the error. The default is none.
    ///   - cause: The underlying error. The default is none.
    public init(_ code: Code, _ message: String, nextStep: String? = nil, cause: (any Error)? = nil) {
        self.code = code
        self.message = message
        self.nextStep = nextStep
        self.cause = cause
    }

    /// The code of the underlying error, if there is one. For an error of your own type, it is ``Code/type(_:)``.
    public var causeCode: Code? { cause.map { ($0 as? OrchestraError)?.code ?? .type(Swift.type(of: $0)) } }

    /// The message followed by the next step, for storing the error as a single string.
    package var wholeMessage: String { message + (nextStep.map { " (\($0))" } ?? "") }

    public var description: String {
        var text = "\(code): \(message)"
        if let nextStep { text += " (\(nextStep))" }
        // A cause without a message only carries a code.
        if let cause, (cause as? OrchestraError)?.message.isEmpty != true { text += " [cause: \(cause)]" }
        return text
    }
}

extension OrchestraError {
    /// Creates an error whose cause happened in another process, so that only the cause's code is known.
    package init(_ code: Code, _ message: String, nextStep: String? = nil, causeCode: String?) {
        self.init(code, message, nextStep: nextStep, cause: causeCode.map { OrchestraError(Code(rawValue: $0), "") })
    }
}
