import HTTPTypes
import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraModels
import OrchestraWorkflows

/// Checks a workflow's name and input before a gateway sends them to a silo. The silo applies the same rules, but a
/// gateway also accepts starts while the silos are unreachable, and only it can read an input that goes into a blob.
struct WorkflowAdmission: Sendable {
    /// The quota check is advisory, so it must not delay a start for long while silos are unavailable.
    private static let quotaTimeout = Duration.milliseconds(500)

    /// Makes the quota checks of each tenant take turns, so that a burst of starts waits here instead of at a silo.
    private let quotaChecks = TenantQueues(concurrency: 32)

    /// The number of messages that a caller may send as a history. Each costs time on the gateway and the silo.
    static let maximumMessages = 2_048

    /// The number of images and files that one message may have.
    static let maximumAttachments = Conversation.maximumAttachments

    /// The public workflows.
    let workflows: [WorkflowFunction]
    /// The agents that hold conversations.
    let agents: [Agent]
    let publicAgents: PublicAgents
    let limits: GatewayLimits

    init(workflows: [WorkflowFunction], agents: [Agent], limits: GatewayLimits) {
        self.workflows = workflows
        self.agents = agents
        publicAgents = PublicAgents(agents: agents)
        self.limits = limits
    }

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
            try publicAgents.checkTarget(of: input, for: workflow, among: find)
        } catch {
            throw Problem(
                .unprocessableContent, code: "invalidArgument",
                detail: "The input is not valid for \"\(workflow.name)\": \(error.message)",
                nextStep: error.code == .notFound ? error.nextStep : "See its schema at /v1/workflow-definitions.")
        }
    }

    /// Rejects a conversation with too many messages or attachments before they are decoded, also inside a schedule.
    private static func checkHistory(of name: String, _ input: Payload) throws(OrchestraError) {
        // The workflow's own check rejects an input that is not valid JSON.
        guard [Conversation.name, Schedule.name].contains(name), let json = try? JSONValue(parsing: input.text) else {
            return
        }
        if name == Schedule.name, json["workflow"]?.stringValue == Conversation.name {
            return try checkHistory(of: Conversation.name, Payload(json["input"] ?? [:]))
        }
        try Conversation.check(attachmentCount: json["attachments"]?.arrayValue?.count ?? 0)
        guard json["history"]?.arrayValue?.count ?? 0 <= maximumMessages else {
            throw OrchestraError(.invalidArgument, "The history has more than \(maximumMessages) messages.")
        }
    }

    private func find(_ name: String) -> WorkflowFunction? { workflows.first { $0.name == name } }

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
        guard tenant != .none, calls.cluster.caller.authority == .user else { return }
        do {
            try await quotaChecks.run(for: tenant, user: calls.cluster.caller.ownerID) {
                try await askSilos(about: id, size: size, isSchedule: isSchedule, calls)
            }
        } catch let error as OrchestraError where error.code == .quotaExceeded {
            throw error
        } catch {
            // The check is advisory, so the work is accepted if a silo cannot be reached.
        }
    }

    private func askSilos(about id: String, size: Int, isSchedule: Bool, _ calls: WorkflowCalls) async throws {
        let timeout = WorkflowAdmission.quotaTimeout
        let isInline = calls.cluster.blobStore == nil || isSchedule
        let check = CheckAdmission(size: isInline ? size : min(size, BlobReference.maximumInlineSize))
        _ = try await calls.cluster.grain(WorkflowGrain.self, key: id).query(check, timeout: timeout)
        guard isSchedule else { return }
        _ = try await calls.cluster.grain(ScheduleRegistry.self, key: Tenant(owning: id).key(ScheduleRegistry.key))
            .send(ScheduleRegistry.CheckQuota(id: id), timeout: timeout)
    }
}
