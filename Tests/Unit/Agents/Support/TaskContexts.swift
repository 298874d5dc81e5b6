import OrchestraCore
import OrchestraGrains
import OrchestraKernel

@testable import OrchestraAgents

extension AgentContext {
    /// Creates the context of a task outside a worker.
    init(input: String = "", attempt: Int = 1, cluster: OrchestraClient = .unconnected) {
        self.init(
            taskID: "c/0", workflowID: "c", input: input, attempt: attempt, kernel: Kernel(),
            deadline: .now + .seconds(60),
            cluster: cluster)
    }
}

extension EffectRun {
    /// Creates a run of the effect `pay` for a subject.
    init(paying subject: String, with call: ExecutableCall, cluster: OrchestraClient) throws {
        self.init(
            call: call, effect: Effect(action: "pay", subject: subject),
            context: ToolContext(idempotencyKey: "e", task: AgentContext(cluster: cluster)),
            record: try cluster.grain(EffectRecord.self, key: "pay/\(subject)"))
    }
}

extension ToolTask.Reply {
    /// The run whose outcome is unknown, if the reply reports one.
    var unknownRun: String? {
        guard case .unknown(let run, _, _) = self else { return nil }
        return run
    }
}
