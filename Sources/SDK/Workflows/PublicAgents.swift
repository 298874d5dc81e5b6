package import OrchestraCore

/// A built-in workflow whose input names the work that it runs. Users may start it only for work that is public.
package protocol DelegatingWorkflow: Workflow {
    var target: WorkflowTarget { get }
}

/// The work that a ``DelegatingWorkflow`` runs.
package enum WorkflowTarget: Codable, Sendable {
    case agent(String)
    case tool(String, agent: String)
    case workflow(String, input: Payload)
}

/// The agents and tools that users may run. Workflows run all others, after their own checks and approvals.
///
/// Silos enforce this list. Gateways use it too, because they accept a start while the silos are unreachable.
package struct PublicAgents: Sendable {
    private let agents: [(name: String, tools: Set<String>)]

    /// Creates the list from the name of each agent and the names of its public tools.
    package init(_ agents: [(name: String, tools: Set<String>)] = []) { self.agents = agents }

    /// Checks the agent or the tool that an input names, also inside a schedule.
    ///
    /// - Parameter find: Looks up another workflow of the application by name.
    /// - Throws: ``OrchestraError`` with `notFound` if it is not public, or `invalidArgument` for an invalid input.
    package func checkTarget(
        of input: Payload, for function: WorkflowFunction, among find: (String) -> WorkflowFunction?
    ) throws(OrchestraError) {
        guard function.isDelegating, let workflow = try function.decode(input) as? any DelegatingWorkflow else {
            return
        }
        try check(workflow.target, among: find)
    }

    func check(_ target: WorkflowTarget, among find: (String) -> WorkflowFunction?) throws(OrchestraError) {
        switch target {
        case .agent(let name):
            try check(agent: name)
        case .tool(let tool, let agent):
            guard try tools(of: agent).contains(tool) else {
                throw OrchestraError(.notFound, "The agent has no public tool \"\(tool.prefix(100))\".")
            }
        case .workflow(let name, let input):
            // The check of the input reports an unknown workflow.
            guard let function = find(name) else { return }
            try function.checkPublic()
            try checkTarget(of: input, for: function, among: find)
        }
    }

    /// Throws `notFound` unless users may talk to an agent.
    package func check(agent name: String) throws(OrchestraError) { _ = try tools(of: name) }

    private func tools(of name: String) throws(OrchestraError) -> Set<String> {
        guard let agent = agents.first(where: { $0.name == name }) else {
            throw OrchestraError(
                .notFound, "No agent that holds conversations is named \"\(name.prefix(100))\".",
                nextStep: agents.isEmpty
                    ? "Define an agent, for example in agents/helper.yaml, and restart the cluster."
                    : "Use one of: \(agents.map(\.name).joined(separator: ", ")).")
        }
        return agent.tools
    }
}

extension WorkflowFunction {
    /// Throws `forbidden` if only other workflows may run this one. A user would bypass their checks and approvals.
    func checkPublic() throws(OrchestraError) {
        guard !isPublic else { return }
        throw OrchestraError(
            .forbidden, "Only other workflows can run the workflow \"\(name)\".",
            nextStep: "Start, fork or reset the workflow that runs it.")
    }
}

extension Schedule: DelegatingWorkflow {
    package var target: WorkflowTarget { .workflow(workflow, input: Payload(input ?? [:])) }
}
