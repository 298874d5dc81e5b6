package import OrchestraAgents
public import OrchestraCore
import OrchestraGrains
public import OrchestraWorkflows

/// The built-in workflow that cancels, resets, signals or deletes many workflows, or deletes a user or a tenant.
///
/// Start it with `OrchestraClient.startBatch(_:on:)`, `deleteUser(_:)` or `deleteTenant(_:)`. While it runs, its query
/// value `progress` is a ``Report``. Cancel it to stop after the current page of workflows.
public struct BatchOperation: Workflow {
    /// The workflow's name, which is `batch-operation`.
    public static let name = "batch-operation"
    /// Administrators start it through the methods of `OrchestraClient`.
    public static let isPublic = false

    static let idPrefix = "batch-"
    /// The maximum number of times that a deletion looks for workflows which have started in the meantime.
    private static let maximumRepeats = 5

    /// The change to apply to each matching workflow.
    public enum Action: Codable, Sendable, Hashable {
        /// Cancels the workflow, which can still run compensation steps.
        case cancel(reason: String? = nil)
        /// Runs the workflow again from a step.
        case reset(toStep: String)
        /// Sends a signal. Each workflow receives it once.
        case signal(name: String, value: JSONValue = .null)
        /// Deletes the workflow as `WorkflowHandle.delete()` does.
        case delete
    }

    /// The progress or the result of an operation.
    public struct Report: Codable, Sendable, Hashable {
        /// The number of matches when the operation began. For a user or a tenant, it includes built-in grains.
        public var matched = 0
        /// The number of matches to which the action was applied.
        public var applied = 0
        /// The number of matches that rejected the action, for example because they had ended.
        public var skipped = 0
        /// The errors of the first 10 skipped matches.
        public var errors: [String] = []

        package init() {}

        package mutating func add(_ other: Report) {
            applied += other.applied
            skipped += other.skipped
            errors = Array((errors + other.errors).prefix(10))
        }
    }

    package enum Subject: Codable, Sendable {
        case workflows(filter: WorkflowFilter, action: Action)
        case user(name: String)
        case tenant
    }

    package var subject: Subject

    package init(_ subject: Subject) { self.subject = subject }

    /// A batch has a high priority, because it often serves to stop other work.
    public var scheduling: Scheduling { Scheduling(priority: .high) }

    /// Runs the operation.
    public func run(_ context: WorkflowContext) async throws -> Report {
        let sweeps = subject.sweeps(startingAt: context.now)
        var report = Report()
        report.matched = try await perform(.count(sweeps: sweeps), step: "count", context: context).report.matched
        for (index, sweep) in sweeps.enumerated() {
            try await apply(sweep, named: "\(index + 1)", report: &report, context: context)
            if index == 0 { try await deleteLaterWorkflows(&report, context) }
        }
        try await finishDeletion(report, context)
        try publish(report, context)
        return report
    }

    private func apply(_ sweep: Sweep, named name: String, report: inout Report, context: WorkflowContext)
        async throws
    {
        var cursor: GrainSearch.Place? = nil
        var page: Int = 0
        repeat {
            try publish(report, context)
            page += 1
            let outcome = try await perform(
                .apply(sweep: sweep, after: cursor), step: "page \(name).\(page)", context: context)
            report.add(outcome.report)
            report.matched = max(report.matched, report.applied + report.skipped)
            cursor = outcome.next
        } while cursor != nil
    }

    /// Repeats the first sweep of a user or tenant deletion, because a workflow can start others before it is deleted.
    private func deleteLaterWorkflows(_ report: inout Report, _ context: WorkflowContext) async throws {
        if case .workflows = subject { return }
        for round in 1...BatchOperation.maximumRepeats {
            let applied = report.applied
            try await apply(
                subject.sweeps(startingAt: context.now)[0], named: "1.\(round)", report: &report, context: context)
            if report.applied == applied { return }
        }
    }

    /// Deletes what is not found by a search, and tells the application to delete its own data.
    private func finishDeletion(_ report: Report, _ context: WorkflowContext) async throws {
        let tenant = Tenant(owning: context.id)
        let tenantName = tenant == .none ? nil : tenant.name
        let notification: NotificationEvent
        switch subject {
        case .workflows: return
        case .user(let name):
            _ = try await perform(
                .deleteOwnGrains(of: name), step: "delete the session and the memories", context: context)
            notification = NotificationEvent(
                .userDeleted, title: "A user was deleted.", data: API.DeletionNotice(tenant: tenantName, user: name),
                to: .readers(owner: nil))
        case .tenant:
            _ = try await perform(.deleteKnowledge, step: "delete the knowledge collections", context: context)
            notification = NotificationEvent(
                .tenantDeleted, title: "A tenant was deleted.", data: API.DeletionNotice(tenant: tenantName),
                to: .readers(owner: nil))
        }
        guard report.skipped == 0 else {
            throw OrchestraError(
                .conflict, "\(report.skipped) items could not be deleted. \(report.errors.joined(separator: " "))",
                nextStep: "Correct the cause, and repeat the deletion.")
        }
        try await context.publish([notification], step: "notify")
    }

    private func publish(_ report: Report, _ context: WorkflowContext) throws {
        try context.setQueryValue(report, for: "progress")
        context.setCustomStatus("\(report.applied + report.skipped) of \(report.matched)")
    }

    private func perform(_ task: BatchTask, step: String, context: WorkflowContext) async throws
        -> BatchTask.Outcome
    {
        try await context.executeActivity(BatchTask.activity, task, step: step, timeout: .days(1))
    }
}

extension BatchOperation: CleanupWorkflow, AdministrativeWorkflow {
    package var freesStorage: Bool {
        switch subject {
        case .workflows(_, .reset), .workflows(_, .signal): false
        case .workflows(_, .cancel), .workflows(_, .delete), .user, .tenant: true
        }
    }
}

extension Application {
    /// The built-in feature that runs batch operations and deletions.
    package static let operations = Application(workflows: [BatchOperation.self], activities: [BatchTask.activity])
}
