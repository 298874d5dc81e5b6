import ArgumentParser
import OrchestraCore
import OrchestraGrains
import OrchestraKnowledge
import OrchestraNode
import OrchestraOperations
import OrchestraWorkflows

/// The options that select workflows.
struct FilterOptions: ParsableArguments {
    @Option(help: ArgumentHelp("Only workflows with this name.", valueName: "name"))
    var workflow: String?

    @Option(
        help: ArgumentHelp(
            "Only workflows with these statuses: \(WorkflowSnapshot.Status.allCases.map(\.rawValue).joined(separator: ", ")).",
            valueName: "statuses"),
        transform: { text in
            try text.split(separator: ",", omittingEmptySubsequences: false).map { name in
                guard let status = WorkflowSnapshot.Status(rawValue: String(name)) else {
                    throw ValidationError("\"\(name)\" is not a valid status.")
                }
                return status
            }
        })
    var status: [[WorkflowSnapshot.Status]] = []

    @Option(
        help: ArgumentHelp(
            "Only workflows that this user started. For the user of a tenant, also pass --tenant.", valueName: "user"))
    var owner: String?

    @Option(help: ArgumentHelp("Only workflows accepted since this RFC 3339 time.", valueName: "time"), transform: time)
    var since: Timestamp?

    @Option(
        help: ArgumentHelp("Only workflows accepted before this RFC 3339 time.", valueName: "time"), transform: time)
    var until: Timestamp?

    @Option(help: ArgumentHelp("Only workflows with this search attribute. May be repeated.", valueName: "name=value"))
    var attribute: [String] = []

    @Option(
        help: ArgumentHelp(
            "Only workflows of this tenant. By default, list shows all tenants, and batch matches only workflows without a tenant.",
            valueName: "name"))
    var tenant: String?

    func filter() throws -> WorkflowFilter {
        WorkflowFilter(
            name: workflow, statuses: Set(status.joined()), owner: owner, since: since, until: until,
            attributes: try KnowledgeCommand.pairs(attribute, flag: "--attribute"))
    }

    @Sendable static func time(_ text: String) throws -> Timestamp {
        guard let time = Timestamp(rfc3339: text) else {
            throw ValidationError("Use a time such as 2027-01-04T08:00:00Z.")
        }
        return time
    }
}

/// `orchestra workflow batch`: changes all workflows that match a filter.
struct BatchWorkflows: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "batch", abstract: "Cancel, reset, signal or delete all workflows that match a filter.",
        discussion: """
            Without --tenant, only workflows that belong to no tenant match. The cluster continues the operation if you
            interrupt the command, unless a silo is full.

              \(commandName) workflow batch reset --step charge --workflow Order --status failed --dry-run
              \(commandName) workflow batch delete --attribute customer=acme --until 2027-01-01T00:00:00Z
            """)

    enum Action: String, ExpressibleByArgument, CaseIterable {
        case cancel, reset, signal, delete
    }

    @Argument(help: "The change to apply.")
    var action: Action

    @Option(help: ArgumentHelp("The reason for a cancellation.", valueName: "text"))
    var reason: String?

    @Option(help: ArgumentHelp("The first step that a reset repeats.", valueName: "name"))
    var step: String?

    @Option(help: ArgumentHelp("The name of the signal.", valueName: "name"))
    var signal: String?

    @Option(help: ArgumentHelp("The signal's payload, as JSON or plain text.", valueName: "value"))
    var value: String?

    @Flag(help: "Only count the matching workflows.")
    var dryRun = false

    @Flag(help: "Confirm that the operation has no filter and applies to every workflow of the selected tenant.")
    var all = false

    @OptionGroup(title: "Filter") var selection: FilterOptions
    @OptionGroup var cluster: SiloOptions

    mutating func validate() throws {
        if action == .reset, step == nil { throw ValidationError("A reset needs --step.") }
        if action == .signal, signal == nil { throw ValidationError("A signal needs --signal.") }
        let uses: [(option: String, value: String?, action: Action)] = [
            ("--reason", reason, .cancel), ("--step", step, .reset), ("--signal", signal, .signal),
            ("--value", value, .signal),
        ]
        if let misplaced = uses.first(where: { $0.value != nil && $0.action != action }) {
            throw ValidationError("\(misplaced.option) applies only to the action \(misplaced.action).")
        }
        if let value, value.hasPrefix("{") { try value.validateJSON("The value begins with { but") }
        guard try all || dryRun || selection.filter() != WorkflowFilter() else {
            throw ValidationError("Pass a filter, or --all to \(action) every workflow.")
        }
    }

    func run() async throws {
        let client = try await cluster.client()
        let filter = try selection.filter()
        guard !dryRun else {
            let count = try await client.countWorkflows(matching: filter, tenant: selection.tenant)
            return Console.print("Matching workflows: \(count). Nothing was changed.")
        }
        let change: BatchOperation.Action =
            switch action {
            case .cancel: .cancel(reason: reason)
            case .reset: .reset(toStep: step ?? "")
            case .signal:
                .signal(name: signal ?? "", value: value.map { (try? JSONValue(parsing: $0)) ?? .string($0) } ?? .null)
            case .delete: .delete
            }
        try await client.perform(.workflows(filter: filter, action: change), tenant: selection.tenant)
    }
}

/// `orchestra delete`: deletes data.
struct DeleteCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "delete", abstract: "Delete a workflow, a conversation, a user or a tenant.",
        discussion: """
            A deletion cannot be undone. It does not cover backups, logs, or the application's own grains and topics.

              \(commandName) delete conversation chat-7
              \(commandName) delete user ada --tenant acme
              \(commandName) delete tenant acme
            """)

    enum Kind: String, ExpressibleByArgument, CaseIterable {
        case workflow, conversation, user, tenant
    }

    @Argument(help: "The kind of data to delete.")
    var kind: Kind

    @Argument(
        help: ArgumentHelp(
            "The ID of the workflow or conversation, or the name of the user or tenant.", valueName: "name"))
    var name: String

    @Option(
        help: ArgumentHelp(
            "The tenant of the workflow, conversation or user. The default is no tenant.", valueName: "name"))
    var tenant: String?

    @OptionGroup var cluster: SiloOptions

    func validate() throws {
        if kind == .tenant, tenant != nil { throw ValidationError("Name the tenant only once, without --tenant.") }
    }

    func run() async throws {
        let client = try await cluster.client()
        switch kind {
        case .user:
            let (cluster, user) = try client.resolve(user: name, tenant: tenant)
            // The deletion also counts the shared grains that it has searched, so its report does not reveal a typo.
            if try await cluster.countWorkflows(matching: WorkflowFilter(owner: user)) == 0 {
                Console.printError(
                    "The user \"\(user)\" has no workflows. If you expected some, check the name and --tenant.")
            }
            try await cluster.perform(.user(name: user), tenant: nil)
        case .tenant: try await client.perform(.tenant, tenant: name)
        case .workflow, .conversation:
            let workflow = try (tenant == nil ? client : client.restricted(to: tenant)).grain(
                WorkflowGrain.self, key: name)
            if kind == .conversation { try await workflow.query(GetStatus()).value.requireConversation() }
            _ = try await workflow.send(DeleteWorkflow(), timeout: cluster.timeLeft)
            Console.print("Deleted the \(kind) \(name).")
        }
    }
}

extension OrchestraClient {
    /// Runs a batch operation, and shows its progress and its result.
    fileprivate func perform(_ subject: BatchOperation.Subject, tenant: String?) async throws {
        var bar = ProgressBar()
        defer { bar.clear() }
        var direct = BatchOperation.Report()
        if BatchOperation(subject).freesStorage, try await probeSilos().hasFullSilo == true {
            Console.printError(
                "A silo is full and runs no workflows, so this command does the work. Do not interrupt it.")
            direct = try await sweepDirectly(subject, tenant: tenant, &bar)
            // A user or a tenant also needs the remaining steps of the workflow.
            if case .workflows = subject { return show(direct, &bar) }
        }
        let operation: WorkflowHandle<BatchOperation>
        do {
            operation = try await start(subject, tenant: tenant)
        } catch {
            guard error.code == .overloaded, direct.applied > 0 else { throw error }
            throw OrchestraError(
                .overloaded,
                "The deletion is incomplete. It has removed \(direct.applied) items, but a silo is still full.",
                nextStep: "Make room, for example with `workflow batch delete`, and repeat this command.")
        }
        Console.printError("Started the workflow \(operation.id).")
        var report = try await retryingOutages {
            for try await _ in operation.changes {
                guard let progress = try await operation.query("progress", as: BatchOperation.Report.self) else {
                    continue
                }
                bar.show(progress.applied + progress.skipped, of: progress.matched, "matches")
            }
            return try await operation.result()
        }
        report.add(direct)
        show(report, &bar)
    }

    private func sweepDirectly(_ subject: BatchOperation.Subject, tenant: String?, _ bar: inout ProgressBar)
        async throws -> BatchOperation.Report
    {
        let cluster = try restricted(to: tenant)
        var report = BatchOperation.Report()
        for sweep in subject.sweeps(startingAt: .now) {
            report.matched += try await retryingOutages { try await sweep.count(cluster) }
            var cursor: GrainSearch.Place?
            repeat {
                let page = try await retryingOutages {
                    // Only resets and signals use the request id, and they never run here.
                    try await sweep.apply(after: cursor, requestID: "unused", cluster)
                }
                report.add(page.report)
                cursor = page.next
                bar.show(report.applied + report.skipped, of: report.matched, "matches")
            } while cursor != nil
        }
        return report
    }

    private func show(_ report: BatchOperation.Report, _ bar: inout ProgressBar) {
        bar.clear()
        for error in report.errors { Console.printError("Skipped \(error)") }
        Console.print("Done: \(report.applied) applied, \(report.skipped) skipped.")
        if report.applied + report.skipped == 0 { Console.printError("Nothing matched. Check the names and --tenant.") }
    }
}
