public import OrchestraCore
public import OrchestraGrains

/// A function that an agent's model can call.
///
/// The type's stored properties are the tool's arguments, and a value of the type is one call. Orchestra stores that
/// value, shows it to approvers, and uses it for retries.
///
/// ```swift
/// struct Refund: Tool {
///     static let description = "Refunds an order."
///     var order: String
///     var cents: Int
///
///     func policy() -> ToolPolicy {
///         .idempotent("refund", subject: order)
///             .requiringApproval(from: "leads", timeout: .hours(2), if: cents >= 5_000)
///     }
///
///     func run(_ context: ToolContext) async throws -> Receipt {
///         try await context.cluster.grain(Account.self, key: order).send(
///             Deposit(cents: cents), requestID: context.idempotencyKey)
///     }
/// }
/// ```
public protocol Tool: Codable, Sendable, _ToolDeclarations {
    /// The type of the result. The model receives a string as it is, `MessageContent` with its images and files, and
    /// any other value as JSON.
    associatedtype Output: Codable & Sendable

    /// The name by which the model calls the tool. The default is the type's name with a lowercase first letter.
    static var name: String { get }
    /// A description of the tool for models and people.
    static var description: String { get }
    /// The descriptions and constraints of the arguments. The default is none. See ``ToolParameter``.
    static var parameters: [ToolParameter] { get }

    /// Returns whether this call may be repeated, what it costs, and who must approve it.
    ///
    /// Every tool must state its policy, even if that is only ``ToolPolicy/readOnly``. The worker calls this method
    /// with the arguments that are about to run, so compute the policy only from the tool's properties.
    func policy() -> ToolPolicy

    /// Runs the call.
    ///
    /// - Parameter context: The caller, the idempotency key and a client for the cluster.
    /// - Returns: The result to send to the model.
    /// - Throws: ``ToolError`` if the call had no effect and will not have one later. The model receives the reason. If
    ///   a tool that has a side effect throws any other error, the outcome is unknown and the worker calls
    ///   ``reconcile(_:)``.
    func run(_ context: ToolContext) async throws -> Output

    /// Checks whether the effect was applied by a run whose outcome is unknown, for example after a crash or a
    /// connection failure.
    ///
    /// The default implementation returns `.unknown`.
    ///
    /// - Parameter context: The caller, the idempotency key and a client for the cluster.
    /// - Returns: The outcome of the earlier run.
    /// - Throws: Any error. The outcome then remains unknown.
    func reconcile(_ context: ToolContext) async throws -> EffectOutcome<Output>
}

extension Tool {
    /// The type's name with a lowercase first letter.
    public static var name: String {
        let name = "\(Self.self)"
        return name.prefix(1).lowercased() + name.dropFirst()
    }

    /// No descriptions or constraints, which is the default.
    public static var parameters: [ToolParameter] { [] }
    /// Returns `.unknown`, which is the default.
    public func reconcile(_ context: ToolContext) async throws -> EffectOutcome<Output> { .unknown }
}

/// The result of checking whether an effect was applied.
public enum EffectOutcome<Output: Sendable>: Sendable {
    /// The effect was applied, and the call has this output.
    case applied(Output)
    /// The effect was not applied, so the tool can safely run again.
    case notApplied
    /// The outcome cannot be determined.
    case unknown
}

/// An error that reports that a tool call had no effect. The model receives the reason and can try something else.
public struct ToolError: Error, Sendable, CustomStringConvertible {
    /// The explanation that the model receives.
    public var reason: String
    public var description: String { reason }

    /// Creates an error with an explanation for the model.
    public init(_ reason: String) { self.reason = reason }
}

/// Information about a tool call, and a client that the tool can use to reach the cluster.
public struct ToolContext: Sendable {
    /// The id of the conversation that made the call.
    public var conversationID: String { task.workflowID }
    /// A key that is unique to the effect and identical in every attempt, or `nil` if the call is read-only
    /// and has no amount.
    ///
    /// Pass it to a server in the `Idempotency-Key` header, or to a grain as the request id.
    public let idempotencyKey: String?
    /// The identity of the user whose message led to this call. The model cannot change it.
    public var caller: Caller { task.caller }
    /// A client that acts as ``caller`` and is restricted to the conversation's tenant. See
    /// `OrchestraClient.acrossTenants`.
    public var cluster: OrchestraClient { task.cluster }
    /// The instant after which the conversation no longer waits for the call.
    public var deadline: ContinuousClock.Instant { task.deadline }
    /// The task that runs the call.
    let task: AgentContext
    let notifications = PendingNotifications()
    let citations = OfferedCitations()
}
