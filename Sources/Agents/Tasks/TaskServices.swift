public import OrchestraGrains
public import OrchestraKernel
public import OrchestraWorkflows
import ServiceContextModule

/// The values of this module that travel through the kernel and the contexts of the workflow module.
extension ServiceContext {
    private enum ClusterKey: ServiceContextKey { typealias Value = OrchestraClient }
    private enum TaskKey: ServiceContextKey { typealias Value = AgentContext }
    private enum AnswerKey: ServiceContextKey { typealias Value = WorkflowAnswer }

    /// In a kernel, the client of the task that uses the kernel.
    var cluster: OrchestraClient? {
        get { self[ClusterKey.self] }
        set { self[ClusterKey.self] = newValue }
    }

    /// In an activity, the task that runs it.
    var task: AgentContext? {
        get { self[TaskKey.self] }
        set { self[TaskKey.self] = newValue }
    }

    /// In a workflow that runs as an agent, the answer that it produces.
    var answer: WorkflowAnswer? {
        get { self[AnswerKey.self] }
        set { self[AnswerKey.self] = newValue }
    }
}

extension MiddlewareContext {
    /// A client that acts as ``caller`` and is restricted to the conversation's tenant.
    public var cluster: OrchestraClient { kernel.services.cluster ?? .unconnected }
}

extension ActivityContext {
    /// The worker's prompts, functions and model. Its deadline is the step's deadline.
    public var kernel: Kernel { services.task?.kernel ?? Kernel() }
}
