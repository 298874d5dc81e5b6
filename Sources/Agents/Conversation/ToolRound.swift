import OrchestraKernel
import OrchestraModels
import OrchestraWorkflows

/// The tool calls of one model response, which run concurrently. Every call gets a result, even if it fails.
struct ToolRound {
    /// The results, in the order of the calls.
    private(set) var results: [ConversationEntry.CallResult] = []
    /// The interruption or cancellation that has stopped some of the calls.
    private(set) var interruption: (any Error)?

    private struct Ending: Sendable {
        var index: Int
        var result: ConversationEntry.CallResult
        var interruption: (any Error)?
    }

    /// Runs the calls.
    ///
    /// - Parameters:
    ///   - actions: The calls, as the limits of the turn allow them.
    ///   - plans: The plan of each call.
    ///   - number: The number of the model request, which is part of the step names.
    init(
        _ actions: [ToolLoop.Action], plans: [ToolPlan], number: Int, conversation: Conversation,
        context: WorkflowContext
    ) async throws {
        let endings = try await withThrowingTaskGroup(of: Ending.self) { group in
            for (index, action) in actions.enumerated() {
                group.addTask {
                    switch action {
                    case .reject(let call, let reason):
                        return Ending(index: index, result: ConversationEntry.CallResult(.failed(reason), of: call))
                    case .call(let call):
                        let suffix = actions.count == 1 ? "\(number)" : "\(number).\(index + 1)"
                        let run = ToolCallRun(
                            conversation: conversation, call: call, plan: plans[index],
                            step: "\(ToolCallRun.stepName(of: call.name)) \(suffix)", context: context)
                        var ending = try await ToolRound.complete(run, of: call, index: index)
                        ending.result.effect = plans[index].effect
                        return ending
                    }
                }
            }
            return try await group.reduce(into: []) { $0.append($1) }
        }
        results = endings.sorted { $0.index < $1.index }.map(\.result)
        interruption = endings.lazy.compactMap(\.interruption).first
    }

    private static func complete(_ original: ToolCallRun, of call: ToolCall, index: Int) async throws -> Ending {
        var run = original
        var result = ToolResult.interrupted
        var interruption: (any Error)?
        do {
            result = try await run.result()
        } catch  where error is StepInterrupted || error is CancellationError {
            interruption = error
        }
        var entry = ConversationEntry.CallResult(result, of: call)
        entry.usage = run.usage
        entry.handoffTarget = run.handoffTarget
        entry.decisions = run.decisions
        return Ending(index: index, result: entry, interruption: interruption)
    }
}
