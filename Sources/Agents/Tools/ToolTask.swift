import Crypto
import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// One attempt to run a tool call on a worker. Swift tools, built-in tools and MCP tools all run through this task.
struct ToolTask: ConversationTask {
    /// The size up to which the values of the arguments do not count against the worker's memory, in bytes.
    private static let uncountedArgumentSize = 64 << 10

    enum Reply: Codable, Sendable, Hashable {
        /// The call has ended. The conversation must publish the notifications.
        case ended(result: ToolResult, notifications: [NotificationEvent] = [])
        /// It is unknown whether the call took effect, so a person must decide.
        ///
        /// - Parameters:
        ///   - run: The run whose outcome is unknown, or `nil` if the run cannot be identified.
        ///   - error: The reason why the outcome is unknown.
        ///   - otherCall: The call that made the run, if it is another call with the same effect.
        case unknown(run: String?, error: String, otherCall: OtherCall? = nil)
        /// The call did not run, because its arguments need an approval that the task did not have.
        case needsApproval(approval: PendingApproval)
        /// The call did not run, because its policy is of a stricter kind than the conversation expects.
        case stricterThanExpected(kind: ToolPolicy.Kind)
        /// The call did not run, because an operator has paused the tool.
        case paused
    }

    /// An earlier call with the same effect, whose arguments may differ.
    struct OtherCall: Codable, Sendable, Hashable {
        /// The call's arguments, unless they were erased or belong to another user.
        var arguments: String?
    }

    /// A person's answer about a run whose outcome was unknown.
    struct Resolution: Codable, Sendable {
        var choice: OutcomeResolution
        /// The run that the answer refers to, as reported by ``Reply/unknown(run:error:otherCall:)``.
        var run: String?
        /// The person's note, such as a booking number. It becomes part of the result.
        var note: String?
        /// Whether the run belongs to an ``OtherCall``.
        @OmittedIfFalse var isAboutOtherCall = false
    }

    static let kind = TaskKind("toolCall")

    var name: String
    /// Identifies the call in all its attempts. It is the subject of an effect that has no other subject.
    var callID: String
    /// The arguments as the model wrote them, or as they were approved.
    var arguments: String
    /// The kind of policy from which the conversation derives the call's outcome if this task fails. A call with a
    /// stricter policy must not run. It is `nil` only in a task that an earlier build has published.
    let expectedKind: ToolPolicy.Kind?
    /// The requirements under which people have approved exactly these arguments.
    var approvals: [ApprovalRequirement] = []
    /// Whether an earlier task of this call may have run the tool without reporting the outcome.
    @OmittedIfFalse var mayHaveRun = false
    var resolution: Resolution?
    var origin: Origin?

    /// Moves the notifications to the private output, because the workflow's readers may not be in their audience.
    static func encode(_ reply: Reply) throws -> TaskOutput {
        guard case .ended(let result, let notifications) = reply, !notifications.isEmpty else {
            return TaskOutput(try MessageCoding.text(reply))
        }
        return TaskOutput(
            try MessageCoding.text(Reply.ended(result: result)), privateText: try MessageCoding.text(notifications))
    }

    static func decode(_ output: TaskOutput) throws -> Reply {
        let reply = try MessageCoding.decode(Reply.self, from: Bytes(output.text.utf8))
        guard case .ended(let result, _) = reply, let text = output.privateText else { return reply }
        return .ended(
            result: result, notifications: try MessageCoding.decode([NotificationEvent].self, from: Bytes(text.utf8)))
    }

    /// Checks the call against its policy, and runs it.
    func run(among tools: [AgentTool], context: AgentContext) async throws -> Reply {
        do {
            try await countMemory(context)
        } catch let error as OrchestraError where !isRetry(context) {
            // A failed task would make the outcome uncertain, although the tool has not started.
            return .ended(result: .refused(error))
        }
        let call: ExecutableCall
        do throws(OrchestraError) {
            call = try tools.named(name).decodeCall(arguments)
        } catch {
            if let result = resolution?.result { return .ended(result: result) }
            // The call may have run before a deployment removed or changed the tool. The task must then fail, so that
            // the conversation derives the outcome from the expected kind. Only a deployment can remove a tool,
            // whereas invalid arguments in a first attempt usually come from an edit.
            let wasRemoved = error.code == .notFound
            if wasRemoved || isRetry(context) { throw error }
            return .ended(result: .refused(error))
        }
        // The policy is evaluated here, on the arguments that will run, regardless of the earlier plan.
        if let missing = call.policy.approvals.first(where: { !isApproved($0) }) {
            return .needsApproval(approval: PendingApproval(requirement: missing, arguments: call.arguments))
        }
        if let expectedKind, call.policy.kind > expectedKind { return .stricterThanExpected(kind: call.policy.kind) }
        let mayRunTool = resolution?.result == nil
        if mayRunTool, try await context.isPaused(name) { return .paused }
        if context.caller.user != nil {
            context.kernel.logger.audit("tool", by: context.caller, workflow: context.workflowID, ["tool": "\(name)"])
        }
        do {
            return try await execute(context.toolHook?.applied(to: call, of: name) ?? call, context: context)
        } catch  where error.isRefusal {
            return .ended(result: .refused(error))
        }
    }

    /// Counts the values of the arguments, which stay in the worker's memory for as long as the tool runs.
    private func countMemory(_ context: AgentContext) async throws {
        guard resolution?.result == nil else { return }
        let size = JSONMeasurement(text: arguments).valueCount * JSONMeasurement.elementSize
        try await context.kernel.taskMemory?.grow(to: size - ToolTask.uncountedArgumentSize)
    }

    private func isRetry(_ context: AgentContext) -> Bool { mayHaveRun || context.attempt > 1 }

    private func isApproved(_ requirement: ApprovalRequirement) -> Bool {
        approvals.contains { $0.satisfies(requirement) }
    }

    private func execute(_ call: ExecutableCall, context: AgentContext) async throws -> Reply {
        guard let effect = call.policy.effect(ofTool: name, call: callID) else {
            return try await runWithoutRecord(call, context: ToolContext(idempotencyKey: nil, task: context))
        }
        let key = effect.key(in: Tenant(owning: context.workflowID))
        let digest = Hexadecimal.text(of: SHA256.hash(data: Array(key.utf8)))
        let toolContext = ToolContext(idempotencyKey: "effect-\(digest)", task: context)
        guard call.policy.needsRecord else { return try await runWithoutRecord(call, context: toolContext) }

        // A side effect must record its outcome, even if the conversation is cancelled.
        try context.cancellation.preventCancellation()
        var run = EffectRun(
            call: call, effect: effect, context: toolContext,
            record: try context.cluster.grain(EffectRecord.self, key: digest))
        if let limit = call.policy.spendingLimit {
            run.charge = try EffectCharge(
                effect.amount, limit: limit, id: digest + StepRequest.digest(of: call.arguments.utf8),
                isApproved: isApproved(limit.approval), context: context)
        }
        if let interval = context.toolHook?.pollInterval { run.pollInterval = interval }
        return try await run.reply(after: resolution)
    }

    private func runWithoutRecord(_ call: ExecutableCall, context: ToolContext) async throws -> Reply {
        if let result = resolution?.result { return .ended(result: result) }
        do {
            let result = await context.result(with: try await call.run(context))
            return .ended(result: result, notifications: context.notifications.take())
        } catch  where error.isRefusal && call.policy.kind != .readOnly && isRetry(context.task) {
            return .ended(result: .retryRefused(error))
        }
    }
}

extension ToolTask.Resolution {
    /// The output of a call that a person has found to have taken effect.
    var confirmation: MessageContent { "An operator confirmed that the action was done\(noteSuffix)" }
    /// The result of a call that a person has found to have failed.
    var failure: ToolResult { .failed("An operator confirmed that the action failed\(noteSuffix)") }

    /// The result of the call, or `nil` if it must run again.
    var result: ToolResult? {
        switch choice {
        case .happened where isAboutOtherCall: .failed("An operator confirmed that an earlier call did the action.")
        case .happened: .succeeded(confirmation)
        case .failed: failure
        case .retry: nil
        }
    }

    private var noteSuffix: String { note.map { ": \($0)" } ?? "." }
}

extension ToolResult {
    /// Returns the result of a call that was refused before it had any effect.
    fileprivate static func refused(_ error: any Error) -> ToolResult {
        let reason = (error as? ToolError)?.reason ?? (error as? OrchestraError)?.message ?? "\(error)"
        return .failed(Secrets.shared.redacting(reason))
    }

    /// Returns the result of a call whose retry was refused. That says nothing about the attempt before it.
    static func retryRefused(_ error: any Error) -> ToolResult {
        .unknown(Secrets.shared.redacting("An attempt ended without a result, and the retry failed: \(error)"))
    }
}

extension ToolContext {
    /// Returns the result of a call that has succeeded, with its attachments moved to the blob store.
    func result(with output: MessageContent) async -> ToolResult {
        var content = output
        for (index, part) in output.parts.enumerated() {
            // The tool has already run, so keep the data in the result if the store fails.
            guard let attachment = part.attachment, let blob = try? await cluster.blobs.store(attachment) else {
                continue
            }
            content.parts[index] = ContentPart(blob)
        }
        return .succeeded(content, citations: citations.take())
    }
}
