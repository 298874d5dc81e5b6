public import OrchestraCore
public import OrchestraGrains
public import OrchestraModels
public import OrchestraWorkflows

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
///     var effect: Effect? { .idempotent("refund", order) }
///     var approval: ToolApproval? { cents < 5_000 ? nil : .required(approvers: "lead", timeout: .hours(2)) }
///
///     func run(_ context: ToolContext) async throws -> Receipt {
///         try await context.cluster.grain(Account.self, key: order).send(
///             Deposit(cents: cents), requestID: context.idempotencyKey)
///     }
/// }
/// ```
public protocol Tool: Codable, Sendable {
    /// The type of the result. The model receives a string as it is, `MessageContent` with its images and files, and
    /// any other value as JSON.
    associatedtype Output: Codable & Sendable

    /// The inferred type of ``effect``. Declare the property as `Effect` or `Effect?`.
    associatedtype DeclaredEffect = Effect?
    /// The inferred type of ``approval``. Declare the property as `ToolApproval` or `ToolApproval?`.
    associatedtype DeclaredApproval = ToolApproval?

    /// The name by which the model calls the tool. The default is the type's name with a lowercase first letter.
    static var name: String { get }
    /// A description of the tool for models and people.
    static var description: String { get }
    /// The descriptions and constraints of the arguments. The default is none. See ``ToolParameter``.
    static var parameters: [ToolParameter] { get }

    /// The side effect of this call. The default is `nil`, which means that the call can safely run more than once.
    var effect: DeclaredEffect { get }
    /// The approval that this call requires. The default is `nil`, which requires none.
    var approval: DeclaredApproval { get }

    /// Runs the call.
    ///
    /// - Parameter context: The caller, the idempotency key and a client for the cluster.
    /// - Returns: The result to send to the model.
    /// - Throws: ``ToolError`` if the call had no effect and will not have one later. The model receives the reason. If
    ///   a tool that has an effect throws any other error, the outcome is unknown and the worker calls
    ///   ``reconcile(_:)``.
    func run(_ context: ToolContext) async throws -> Output

    /// Checks whether the effect was applied by a run whose outcome is unknown, for example after a crash or a
    /// connection failure.
    ///
    /// The default implementation returns `.unknown`.
    ///
    /// - Parameter context: The caller, the idempotency key and a client for the cluster.
    /// - Returns: The outcome of the earlier run.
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
    /// No side effect, which is the default.
    public var effect: Effect? { nil }
    /// No approval, which is the default.
    public var approval: ToolApproval? { nil }
    /// Returns `.unknown`, which is the default.
    public func reconcile(_ context: ToolContext) async throws -> EffectOutcome<Output> { .unknown }
}

/// The side effect of a tool call, identified by an action and a subject such as `refund` and an order number.
///
/// A model can request the same payment again in a new call, and a worker can crash during a call. The identity of an
/// effect therefore does not depend on the call. Orchestra applies each effect once, and a later call with the same
/// arguments receives the recorded result.
public struct Effect: Codable, Sendable, Hashable {
    /// The name of the action, such as `refund`.
    public var action: String
    /// The target of the action, such as an order number.
    public var subject: String
    /// Whether the effect is safe to retry. If it is, a run with an unknown outcome is retried without asking an
    /// operator.
    public var isIdempotent = false
    /// The amount of money that the effect moves, or `nil` if it has none. Evaluations add these amounts up.
    public private(set) var amount: Money?
    /// The budget that the amount counts against.
    private(set) var budget: Budget?
    /// The approval that a call needs if the budget cannot cover it.
    private(set) var approvalBeyondBudget: ToolApproval?

    /// Returns an effect that is not safe to retry.
    ///
    /// If the outcome of a run is unknown and ``Tool/reconcile(_:)`` cannot determine it, an operator is asked.
    ///
    /// - Parameters:
    ///   - action: The name of the action.
    ///   - subject: The target of the action.
    public static func once(_ action: String, _ subject: String) -> Effect { Effect(action: action, subject: subject) }

    /// Returns an effect that is safe to retry, because its receiver deduplicates by ``ToolContext/idempotencyKey``.
    ///
    /// Pass the key to a grain as the request id, or to a server in the `Idempotency-Key` header. Orchestra assumes
    /// that the receiver remembers the key for a day. If the outcome is still unknown after that, an operator is asked.
    ///
    /// - Parameters:
    ///   - action: The name of the action.
    ///   - subject: The target of the action.
    public static func idempotent(_ action: String, _ subject: String) -> Effect {
        Effect(action: action, subject: subject, isIdempotent: true)
    }

    /// Returns the effect with an amount of money, which evaluations report.
    ///
    /// - Parameter amount: The amount that the effect moves.
    public func costing(_ amount: Money) -> Effect {
        var effect = self
        effect.amount = amount
        return effect
    }

    /// Returns the effect with an amount that counts against a budget. Calls beyond the budget need an approval.
    ///
    /// ```swift
    /// .once("refund", order).costing(
    ///     .cents(cents), from: dailyRefunds, beyond: .required(approvers: "finance", timeout: .hours(8)))
    /// ```
    ///
    /// - Parameters:
    ///   - amount: The amount that the effect moves. A negative amount counts as zero.
    ///   - budget: The budget. Tools and agents that use the same name share it.
    ///   - approval: The approval that a call needs if the rest of the budget is less than its amount.
    public func costing(_ amount: Money, from budget: Budget, beyond approval: ToolApproval) -> Effect {
        var effect = costing(amount)
        effect.budget = budget
        effect.approvalBeyondBudget = approval
        effect.approvalBeyondBudget?.reason = "It exceeds the budget \(budget.name)."
        return effect
    }

    /// Returns the text that identifies the effect. A subject names the same grain with or without the tenant's prefix,
    /// so both spellings are the same effect.
    func key(in tenant: Tenant) -> String { tenant.key("\(action)/\(tenant.removingPrefixes(from: subject))") }
}

/// The approval that a tool call needs before it runs.
///
/// An approval authorizes one execution of one tool with exactly the arguments that the approver saw or edited.
public struct ToolApproval: Codable, Sendable, Hashable {
    /// The group whose members may decide.
    public var approvers: String
    /// The timeout of the request.
    public var timeout: Duration
    /// The action to take at the timeout.
    public var onTimeout: Escalation
    var rule: ApprovalRule
    /// A sentence that tells the approver why the call needs an approval.
    var reason: String?

    /// Requires the approval of a member of a group.
    ///
    /// - Parameters:
    ///   - group: The group whose members may decide.
    ///   - timeout: The maximum time to wait for a decision.
    ///   - onTimeout: The action to take at the timeout. The default rejects the request.
    ///   - allowsSelfApproval: Whether a requester who belongs to the group may approve. The default is `false`.
    public static func required(
        approvers group: String, timeout: Duration, onTimeout: Escalation = .reject,
        allowsSelfApproval: Bool = false
    ) -> ToolApproval {
        ToolApproval(
            approvers: group, timeout: timeout, onTimeout: onTimeout,
            rule: allowsSelfApproval ? .requesterMayApprove : .requesterMayReject)
    }

    /// Asks the user who sent the message to confirm the call. That user needs no scope besides `workflows:run`.
    ///
    /// - Parameter timeout: The time after which the call is rejected.
    public static func confirmation(timeout: Duration) -> ToolApproval {
        ToolApproval(approvers: ApprovalRule.requesterGroup, timeout: timeout, onTimeout: .reject, rule: .requesterOnly)
    }
}

/// The proof that a call was approved. The conversation sends it with the task, and the worker checks it.
struct ApprovalGrant: Codable, Sendable, Hashable {
    var tool: String
    /// The arguments that the approver saw, or the approver's edited version.
    var arguments: String
    /// The policy under which the approval was requested.
    var policy: ToolApproval

    /// The policies under which the same arguments were approved before.
    var earlier: [ToolApproval]?

    /// Returns whether one of the approvals also satisfies the policy that the final arguments require.
    func satisfies(_ required: ToolApproval) -> Bool {
        ([policy] + (earlier ?? [])).contains {
            ($0.approvers, $0.rule, $0.onTimeout, $0.reason) == (
                required.approvers, required.rule, required.onTimeout, required.reason
            )
        }
    }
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
    public let conversationID: String
    /// A key that is unique to the effect and identical in every attempt, or `nil` if the call has no effect.
    ///
    /// Pass it to a server in the `Idempotency-Key` header, or to a grain as the request id.
    public let idempotencyKey: String?
    /// The identity of the user whose message led to this call. The model cannot change it.
    public internal(set) var caller = Caller.anonymous
    /// A client that acts as ``caller`` and is restricted to the conversation's tenant. See
    /// `OrchestraClient.acrossTenants`.
    public let cluster: OrchestraClient
    /// The instant after which the conversation no longer waits for the call.
    public let deadline: ContinuousClock.Instant
    /// The task that runs the call.
    var task: AgentContext?
    let notifications = PendingNotifications()
    let citations = OfferedCitations()
}

/// An entry in an agent's list of tools: a ``Tool`` type, an MCP server, another agent or a handoff.
///
/// ```swift
/// let tools: [AgentTool] = [
///     .tool(Refund.self), .mcp("git"), .handoff(to: "billing", description: "Handles invoices."),
/// ]
/// ```
public struct AgentTool: Sendable {
    let definition: ToolDefinition
    var isPublic = false
    /// The MCP server, if this entry is a placeholder for that server's tools.
    private(set) var server: ServerTools?
    /// Whether each call that the model requests is a separate effect.
    var isOnce = false
    /// The agent to run, if the tool is an agent.
    var calledAgent: String?
    /// The agent that continues the conversation, if the tool is a handoff.
    var handoffTarget: String?
    /// Returns text that is added to the agent's instructions before each model request.
    package var instructions: (@Sendable (AgentContext) async throws -> String)?
    let read: @Sendable (_ arguments: String) throws(OrchestraError) -> Call

    /// The name by which the model calls the tool.
    package var name: String { definition.name }

    /// One call, decoded from the model's arguments.
    struct Call: Sendable {
        var effect: Effect?
        var approval: ToolApproval?
        /// The canonical form of the arguments, which is what approvers see.
        var arguments: String
        var run: @Sendable (ToolContext) async throws -> String
        var reconcile: @Sendable (ToolContext) async throws -> EffectOutcome<String>
        /// Whether an `unavailable` error guarantees that the call did not start.
        var isUntouchedIfUnavailable = false
    }

    struct ServerTools: Sendable {
        var name: String
        var only: [String]?
        var approval: ToolApproval?
        var areIdempotent: Bool
    }

    /// Returns the tools of a Model Context Protocol (MCP) server.
    ///
    /// - Parameters:
    ///   - server: The server's name. Workers read its address or command from the setting `agent.mcp.NAME`. To pass
    ///     one of the worker's environment variables, name it in the command, as in `TOKEN=$TOKEN server`.
    ///   - names: The tools to include. The default is all of the server's tools. To require approval for only some
    ///     tools, list the server twice. An entry that names a tool takes precedence over an entry for all tools.
    ///   - approval: The approval that each call requires. The default is none.
    ///   - areIdempotent: Whether a call may be retried after a worker crashes during it. If `false`, an operator is
    ///     asked for the outcome, unless the server marks the tool as read-only or idempotent. The default is `false`.
    public static func mcp(
        _ server: String, only names: [String]? = nil, approval: ToolApproval? = nil, areIdempotent: Bool = false
    ) -> AgentTool {
        let definition = ToolDefinition(
            name: "mcp.\(server)\(names.map { " (\($0.joined(separator: ", ")))" } ?? "")", description: "",
            parameters: ["type": "object"])
        var tool = AgentTool(definition: definition) { _ throws(OrchestraError) in
            throw OrchestraError(.internalError, "Call the tools of the MCP server \(server) by their own names.")
        }
        tool.server = ServerTools(name: server, only: names, approval: approval, areIdempotent: areIdempotent)
        return tool
    }

    /// The arguments of a call to an agent that is used as a tool.
    struct AgentInput: Codable, Sendable {
        var input: String
    }

    private struct Nothing: Codable, Sendable {}

    /// Returns a tool that sends a request to another agent and returns its answer. That agent does not see the
    /// conversation.
    ///
    /// - Parameters:
    ///   - name: The name of another agent of the application.
    ///   - description: A description that helps the model decide when to call the agent.
    public static func agent(_ name: String, description: String) -> AgentTool {
        var tool = makeAgentTool(arguments: AgentInput.self, verb: "ask", name: name, description: description)
        tool.calledAgent = name
        return tool
    }

    /// Returns a tool that hands the conversation off to another agent.
    ///
    /// That agent continues with its own instructions and tools until it makes a handoff itself.
    ///
    /// - Parameters:
    ///   - name: The name of another agent of the application.
    ///   - description: A description that helps the model decide when to hand off.
    public static func handoff(to name: String, description: String) -> AgentTool {
        var tool = makeAgentTool(arguments: Nothing.self, verb: handoffVerb, name: name, description: description)
        tool.handoffTarget = name
        return tool
    }

    static let handoffVerb = "transfer_to"

    private static func makeAgentTool<Arguments: Codable & Sendable>(
        arguments _: Arguments.Type, verb: String, name: String, description: String
    ) -> AgentTool {
        // Model providers do not allow dots in tool names.
        let definition = ToolDefinition(
            name: "\(verb)_\(name.replacing(".", with: "_"))", description: description,
            parameters: JSONSchema.schema(of: Arguments.self))
        return AgentTool(definition: definition) { (arguments) throws(OrchestraError) in
            _ = try MessageCoding.decode(Arguments.self, from: Bytes((arguments.isEmpty ? "{}" : arguments).utf8))
            let rejection = OrchestraError(.internalError, "The tool \(definition.name) cannot run on a worker.")
            return Call(arguments: arguments, run: { _ in throw rejection }, reconcile: { _ in throw rejection })
        }
    }

    /// Returns the entry for a ``Tool`` type.
    ///
    /// Pass `true` for `isPublic` to let clients of the gateway's MCP server call the tool directly. Approvals and
    /// effects also apply to those calls. By default, only the agent's model can call the tool.
    public static func tool<T: Tool>(_: T.Type, isPublic: Bool = false) -> AgentTool {
        let schema = T.parameters.reduce(JSONSchema.schema(of: T.self)) { $1.added(to: $0, of: T.name) }
        let definition = ToolDefinition(
            name: T.name, description: T.description, parameters: schema, allowsStrictMode: true)
        return AgentTool(definition: definition, isPublic: isPublic) { (arguments) throws(OrchestraError) in
            try check("approval", of: T.self, is: T.DeclaredApproval.self, expected: ToolApproval.self, schema)
            try check("effect", of: T.self, is: T.DeclaredEffect.self, expected: Effect.self, schema)
            let bytes = Bytes((arguments.isEmpty ? "{}" : arguments).utf8)
            let tool = try MessageCoding.decode(T.self, from: bytes)
            let value = try parseArguments(bytes)
            if let name = JSONSchema.unknownMember(in: value, of: schema) {
                throw OrchestraError(.invalidArgument, "The tool \(T.name) has no argument \"\(name)\".")
            }
            for parameter in T.parameters { try parameter.check(value) }
            let approval = tool.approval as? ToolApproval
            let canonical = try CanonicalJSON.encode(tool)
            // The approver sees the canonical arguments, and the worker decodes them again. That must give the same
            // call.
            if approval != nil, try CanonicalJSON.encode(MessageCoding.decode(T.self, from: canonical)) != canonical {
                throw OrchestraError(
                    .badConfiguration,
                    "The arguments of \(T.name) change when they are encoded and decoded, so they cannot be approved.",
                    nextStep: "Make the tool's encode(to:) the inverse of its init(from:).")
            }
            return Call(
                effect: tool.effect as? Effect, approval: approval,
                arguments: String(decoding: canonical, as: UTF8.self),
                run: { try await result(tool.run($0), $0) },
                reconcile: { context in
                    switch try await tool.reconcile(context) {
                    case .applied(let output): .applied(try await result(output, context))
                    case .notApplied: .notApplied
                    case .unknown: .unknown
                    }
                })
        }
    }

    /// Returns a built-in tool whose calls are safe to repeat and need no approval.
    ///
    /// - Parameter properties: The schemas of the arguments. Those in `required` must be present.
    package static func builtIn<Arguments: Decodable & Sendable>(
        _ name: String, description: String, properties: [JSONValue.Member], required: [String],
        run: @escaping @Sendable (Arguments, ToolContext, AgentContext) async throws -> String
    ) -> AgentTool {
        let schema: JSONValue = [
            "type": "object", "properties": .object(properties), "required": .array(required.map(JSONValue.string)),
            "additionalProperties": false,
        ]
        let definition = ToolDefinition(name: name, description: description, parameters: schema)
        return AgentTool(definition: definition) { text throws(OrchestraError) in
            let bytes = Bytes((text.isEmpty ? "{}" : text).utf8)
            let arguments = try MessageCoding.decode(Arguments.self, from: bytes)
            let value = try parseArguments(bytes)
            if let unknown = JSONSchema.unknownMember(in: value, of: schema) {
                throw OrchestraError(.invalidArgument, "The tool \(name) has no argument \"\(unknown)\".")
            }
            return Call(
                arguments: text,
                run: { context in
                    guard let task = context.task else { throw ToolError("The tool \(name) runs only on a worker.") }
                    return try await result(run(arguments, context, task), context)
                }, reconcile: { _ in .notApplied })
        }
    }

    /// Parses arguments strictly, because the decoder accepts repeated members and silently picks one.
    private static func parseArguments(_ bytes: Bytes) throws(OrchestraError) -> JSONValue {
        do throws(JSONParseError) {
            return try JSONValue(parsing: bytes)
        } catch {
            throw OrchestraError(.invalidArgument, "The arguments are not valid JSON: \(error)")
        }
    }

    private static func result(_ output: some Encodable, _ context: ToolContext) async throws -> String {
        let content = try output as? MessageContent ?? MessageContent(Payload(output).text)
        return try await content.toolResult(storingAttachmentsIn: context.cluster.blobs)
    }

    /// Rejects a tool whose `approval` or `effect` has the wrong type, because it would run without that protection.
    /// An argument that happens to have the same name is allowed.
    private static func check<Expected>(
        _ property: String, of tool: any Tool.Type, is declared: Any.Type, expected: Expected.Type, _ schema: JSONValue
    ) throws(OrchestraError) {
        if declared == expected || declared == Expected?.self || schema["properties"]?[property] != nil { return }
        throw OrchestraError(
            .badConfiguration, "The property \"\(property)\" of the tool \(tool.name) has the type \(declared).",
            nextStep: "Declare it as \(expected), or rename it.")
    }
}
