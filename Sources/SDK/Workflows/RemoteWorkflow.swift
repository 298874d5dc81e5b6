import OrchestraCore

/// Describes a workflow whose implementation is in another program.
///
/// Use it in a client that does not link the workflow's code. The type's name and properties must match the name and
/// input of the cluster's workflow. You can also set ``Workflow/name`` explicitly.
///
/// ```swift
/// struct Article: RemoteWorkflow {
///     typealias Output = String
///     var topic: String
/// }
///
/// let text = try await cluster.start(Article(topic: "cats")).result()
/// ```
///
/// Do not list a remote workflow among an application's workflows, because it cannot run.
public protocol RemoteWorkflow: Workflow {}

extension RemoteWorkflow {
    /// Fails, because this program does not have the workflow's implementation.
    ///
    /// - Throws: `OrchestraError` with `invalidArgument`.
    public func run(_ context: WorkflowContext) async throws -> Output {
        throw OrchestraError(
            .invalidArgument,
            "The workflow \"\(Self.name)\" is registered as a RemoteWorkflow, which cannot run. "
                + "Register the type that implements it instead.")
    }
}
