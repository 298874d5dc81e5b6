import HTTPTypes
import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraModels
import OrchestraWorkflows

/// Decides which workflows callers may start, and with which input. Start requests, forks, schedules and MCP calls
/// share these rules.
struct WorkflowAdmission: Sendable {
    /// The quota check is advisory, so it must not delay a start for long while silos are unavailable.
    private static let quotaTimeout = Duration.milliseconds(500)

    /// The number of messages that a caller may send as a history. Each costs time on the gateway and the silo.
    static let maximumMessages = 2_048

    /// The number of images and files that one message may have.
    static let maximumAttachments = 100

    /// The public workflows.
    let workflows: [WorkflowFunction]
    /// The agents that hold conversations.
    let agents: [Agent]
    let limits: GatewayLimits

    /// Checks a caller's input for a workflow.
    ///
    /// - Throws: ``Problem`` 413 for an oversized input, and 422 for an unknown or private workflow or an invalid
    ///   input.
    func check(_ name: String, _ input: Payload) throws(Problem) {
        // A silo must check the input of a schedule, so that input cannot be in a blob.
        let size = input.text.utf8.count
        if name == Schedule.name { try limits.check(inputSize: size) } else { try limits.check(largeInputSize: size) }
        guard let workflow = find(name) else {
            let names = workflows.map(\.name)
            var problem = Problem(
                .unprocessableContent, code: "notFound", detail: "No workflow is named \"\(name.prefix(100))\".",
                nextStep: "Use one of: \(names.joined(separator: ", ")).")
            problem.availableWorkflows = names
            throw problem
        }
        do throws(OrchestraError) {
            try WorkflowAdmission.checkHistory(of: name, input)
            try workflow.check(input, among: find)
            try checkAgent(of: workflow, input)
        } catch {
            throw Problem(
                .unprocessableContent, code: "invalidArgument",
                detail: "The input is not valid for \"\(workflow.name)\": \(error.message)",
                nextStep: error.code == .notFound ? error.nextStep : "See its schema at /v1/workflow-definitions.")
        }
    }

    /// Checks that a user may run an existing workflow's input again, by a fork or a reset.
    ///
    /// - Returns: The workflow's name.
    /// - Throws: ``OrchestraError`` with `forbidden` if the user could not have started the workflow.
    func checkRepetition(of id: String, _ calls: WorkflowCalls) async throws(OrchestraError) -> String {
        let name = try await calls.status(of: id, timeout: limits.callTimeout).workflow
        // The silo rejects workflows that are not public, but only gateways know which agents are activities.
        guard calls.caller.isDirect, let workflow = find(name),
            let input = try await calls.cluster.grain(WorkflowGrain.self, key: id).currentInput(
                timeout: limits.callTimeout)
        else { return name }
        let text =
            WorkflowAdmission.namesAgent(name) ? try await calls.cluster.blobs(of: id).resolve(input.text) : input.text
        do {
            try checkAgent(of: workflow, Payload(text: text, isJSON: input.isJSON))
        } catch {
            throw OrchestraError(
                .forbidden, "The workflow \"\(id)\" cannot be run again on its own. \(error.message)",
                nextStep: "Fork or reset the workflow that runs it.")
        }
        return name
    }

    /// Rejects a conversation with too many messages before they are decoded, also inside a schedule.
    private static func checkHistory(of name: String, _ input: Payload) throws(OrchestraError) {
        // The workflow's own check rejects an input that is not valid JSON.
        guard [Conversation.name, Schedule.name].contains(name), let json = try? JSONValue(parsing: input.text) else {
            return
        }
        if name == Schedule.name, json["workflow"]?.stringValue == Conversation.name {
            return try checkHistory(of: Conversation.name, Payload(json["input"] ?? [:]))
        }
        guard json["history"]?.arrayValue?.count ?? 0 <= maximumMessages else {
            throw OrchestraError(.invalidArgument, "The history has more than \(maximumMessages) messages.")
        }
    }

    private static func namesAgent(_ workflow: String) -> Bool {
        [Conversation.name, ToolUse.name, Schedule.name].contains(workflow)
    }

    private func find(_ name: String) -> WorkflowFunction? { workflows.first { $0.name == name } }

    /// Prevents callers from running an activity directly. Workflows run activities after their own checks and
    /// approvals.
    private func checkAgent(of workflow: WorkflowFunction, _ input: Payload) throws(OrchestraError) {
        guard WorkflowAdmission.namesAgent(workflow.name) else { return }
        switch try workflow.decode(input) {
        case let conversation as Conversation: _ = try agent(named: conversation.agent)
        case let use as ToolUse:
            guard try agent(named: use.agent).publicTools.contains(where: { $0.name == use.tool }) else {
                throw OrchestraError(.notFound, "The agent has no public tool \"\(use.tool.prefix(100))\".")
            }
        case let schedule as Schedule:
            guard let scheduled = find(schedule.workflow) else { return }
            try checkAgent(of: scheduled, Payload(schedule.input ?? [:]))
        default: break
        }
    }

    func agent(named name: String) throws(OrchestraError) -> Agent {
        guard let agent = agents.first(where: { $0.name == name }) else {
            throw OrchestraError(
                .notFound, "No agent that holds conversations is named \"\(name.prefix(100))\".",
                nextStep: agents.isEmpty
                    ? "Define an agent, for example in agents/helper.yaml, and restart the cluster."
                    : "Use one of: \(agents.map(\.name).joined(separator: ", ")).")
        }
        return agent
    }

    /// Rejects work early if its tenant is over a quota. The silo enforces the quotas again when the work arrives.
    ///
    /// - Parameters:
    ///   - id: The workflow's key in the cluster.
    ///   - size: The size of the input in bytes.
    /// - Throws: ``OrchestraError`` with `quotaExceeded` if the workflow would exceed a quota of its tenant.
    func checkQuota(_ id: String, size: Int, isSchedule: Bool = false, _ calls: WorkflowCalls)
        async throws(OrchestraError)
    {
        let tenant = Tenant(owning: id)
        guard tenant != .none, calls.caller.isDirect else { return }
        let timeout = WorkflowAdmission.quotaTimeout
        do throws(OrchestraError) {
            _ = try await calls.cluster.grain(WorkflowGrain.self, key: id).query(
                CheckAdmission(
                    size: calls.cluster.blobStore == nil || isSchedule
                        ? size : min(size, BlobReference.maximumInlineSize)), timeout: timeout)
            guard isSchedule else { return }
            _ = try await calls.cluster.grain(ScheduleRegistry.self, key: tenant.key(ScheduleRegistry.key))
                .send(ScheduleRegistry.CheckQuota(id: id), timeout: timeout)
        } catch {
            if error.code == .quotaExceeded { throw error }
        }
    }
}
