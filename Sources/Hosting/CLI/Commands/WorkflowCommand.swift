public import ArgumentParser
import Foundation
import OrchestraAgents
import OrchestraCore
import OrchestraGrains
import OrchestraNode
import OrchestraSilo
public import OrchestraWorkflows

/// `orchestra workflow`: inspects and controls workflows.
struct WorkflowCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "workflow",
        abstract: "Inspect, approve, signal, cancel, resume, reset, fork, replay or export workflows.",
        discussion: """
              \(commandName) workflow list --status running,suspended
              \(commandName) workflow approvals
              \(commandName) workflow show WORKFLOW_ID
              \(commandName) workflow approve REQUEST_ID --by ada
              \(commandName) workflow signal WORKFLOW_ID paid '{"amount": 3}'
            """,
        subcommands: [
            ListWorkflows.self, ListApprovals.self, ShowWorkflow.self, ApproveStep.self, RejectStep.self,
            ResolveOutcome.self,
            SignalWorkflow.self, CancelWorkflowCommand.self, ResumeWorkflowCommand.self, ResetWorkflowCommand.self,
            ForkWorkflow.self,
            BatchWorkflows.self, ReplayWorkflows.self, ExportWorkflow.self,
        ])
}

/// The workflow that a command operates on.
struct WorkflowOptions: ParsableArguments {
    @Argument(help: ArgumentHelp("The workflow's ID.", valueName: "id"))
    var id: String

    mutating func validate() throws {
        do throws(OrchestraError) {
            _ = try GrainID(type: WorkflowGrain.type, key: id)
        } catch {
            throw ValidationError(error.consoleText)
        }
    }

    func connect(_ cluster: SiloOptions) async throws -> GrainReference<WorkflowGrain> {
        try await cluster.client().grain(WorkflowGrain.self, key: id)
    }
}

struct ShowWorkflow: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "show", abstract: "Print a workflow's status and steps as JSON.",
        discussion: """
              \(commandName) workflow show WORKFLOW_ID
            """)

    @OptionGroup var workflow: WorkflowOptions
    @OptionGroup var cluster: SiloOptions

    func run() async throws {
        let grain = try await workflow.connect(cluster)
        let document = try await grain.query(GetDocument(untilFinished: false), timeout: cluster.timeLeft).value
        Console.print(try JSONValue(parsing: document.bytes).indentedText)
    }
}

/// The options that `approve`, `reject` and `resolve` share.
struct DecisionOptions: ParsableArguments {
    @Argument(
        help: ArgumentHelp(
            "The step that requested approval. Omit it if you pass a request ID, such as order-7/3, instead of a "
                + "workflow ID.",
            valueName: "step"))
    var step: String?

    @Option(help: ArgumentHelp("The reason for the decision, or the requested changes.", valueName: "text"))
    var note: String?

    @Option(help: ArgumentHelp("The name of the approver.", valueName: "name"))
    var by: String?

    /// Submits a decision with the note and the name from these options, and prints what was recorded.
    func submit(_ decision: Approval, workflow: WorkflowOptions, cluster: SiloOptions) async throws {
        let grain: GrainReference<WorkflowGrain>
        let request: Int
        if let step {
            grain = try await cluster.client().grain(WorkflowGrain.self, key: workflow.id)
            request = try await find(step, in: grain, cluster)
        } else {
            let id = try ApprovalRequest.parse(id: workflow.id)
            grain = try await cluster.client().grain(WorkflowGrain.self, key: id.workflow)
            request = id.number
        }
        var approval = decision
        approval.note = note
        approval.decidedBy = by
        let recorded = try await grain.send(SubmitApproval(step: request, approval), timeout: cluster.timeLeft)
        switch recorded.resolution {
        case nil: Console.print(recorded.isApproved ? "Approved." : "Rejected.")
        case .happened: Console.print("Recorded that the action happened.")
        case .retry: Console.print("The action runs again.")
        case .failed: Console.print("Recorded that the action failed.")
        }
    }

    /// Waits until the step makes its request. At the timeout, the error lists the steps that the workflow is waiting
    /// for.
    private func find(_ step: String, in grain: GrainReference<WorkflowGrain>, _ cluster: SiloOptions) async throws
        -> Int
    {
        do {
            return try await grain.query(FindApproval(step: step), timeout: cluster.timeLeft).value
        } catch  where error.code == .deadlineExceeded {
            return try await grain.query(FindApproval(step: step, waits: false), timeout: .seconds(2)).value
        }
    }
}

struct ApproveStep: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "approve", abstract: "Approve a request. Waits until the workflow has made the request.",
        discussion: """
            A request ID identifies exactly the request that `workflow approvals` listed. A step name is not accepted if
            the request replaces an earlier request with the same name, as happens after a reset.

              \(commandName) workflow approve REQUEST_ID --by ada
              \(commandName) workflow approve WORKFLOW_ID STEP --by ada
            """)

    @OptionGroup var workflow: WorkflowOptions
    @OptionGroup var decision: DecisionOptions
    @OptionGroup var cluster: SiloOptions

    @Option(help: ArgumentHelp("Your edited version of the request's details.", valueName: "text"))
    var edited: String?

    func run() async throws {
        try await decision.submit(Approval(isApproved: true, edited: edited), workflow: workflow, cluster: cluster)
    }
}

struct RejectStep: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "reject", abstract: "Reject a request. Waits until the workflow has made the request.",
        discussion: """
              \(commandName) workflow reject WORKFLOW_ID STEP --note "too long"
            """)

    @OptionGroup var workflow: WorkflowOptions
    @OptionGroup var decision: DecisionOptions
    @OptionGroup var cluster: SiloOptions

    func run() async throws {
        try await decision.submit(Approval(isApproved: false), workflow: workflow, cluster: cluster)
    }
}

extension OutcomeResolution: ExpressibleByArgument {}

struct ResolveOutcome: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "resolve", abstract: "Say what became of a tool call whose outcome is unknown.",
        discussion: """
            `workflow approvals` lists these requests with their errors. Choose `happened` if the call took effect,
            `retry` to run it again, or `failed` to tell the model that it had no effect.

              \(commandName) workflow resolve REQUEST_ID --as happened --note "Booking 4711"
            """)

    @OptionGroup var workflow: WorkflowOptions
    @OptionGroup var decision: DecisionOptions
    @OptionGroup var cluster: SiloOptions

    @Option(name: .customLong("as"), help: ArgumentHelp("What became of the call.", valueName: "resolution"))
    var resolution: OutcomeResolution

    func run() async throws {
        try await decision.submit(Approval(resolution: resolution), workflow: workflow, cluster: cluster)
    }
}

struct SignalWorkflow: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "signal", abstract: "Send a signal, which is buffered until the workflow waits for it.",
        discussion: """
              \(commandName) workflow signal WORKFLOW_ID paid '{"amount": 3}'
            """)

    @OptionGroup var workflow: WorkflowOptions

    @Argument(help: ArgumentHelp("The signal's name.", valueName: "name"))
    var name: String

    @Argument(help: ArgumentHelp("The signal's payload, as JSON or plain text.", valueName: "value"))
    var value = "null"

    @OptionGroup var cluster: SiloOptions

    mutating func validate() throws {
        guard DeliverSignal.isName(name) else {
            throw ValidationError("A signal needs a name of 1 to 200 bytes.")
        }
        // Malformed JSON would be delivered as plain text and fail later in the workflow, where this user would not see
        // it.
        if value.hasPrefix("{") { try value.validateJSON("The value begins with { but") }
    }

    func run() async throws {
        let text = (try? JSONValue(parsing: value)).map { Payload($0) } ?? Payload(text: value, isJSON: false)
        let grain = try await workflow.connect(cluster)
        _ = try await grain.send(DeliverSignal(name, text: text), timeout: cluster.timeLeft)
        Console.print("Signal sent.")
    }
}

struct CancelWorkflowCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cancel", abstract: "Cancel a workflow. The workflow can still run compensation steps.",
        discussion: """
              \(commandName) workflow cancel WORKFLOW_ID --reason "out of stock"
            """)

    @OptionGroup var workflow: WorkflowOptions

    @Option(help: ArgumentHelp("The reason, which is recorded as the workflow's error.", valueName: "text"))
    var reason: String?

    @OptionGroup var cluster: SiloOptions

    func run() async throws {
        let grain = try await workflow.connect(cluster)
        Console.print("\(try await grain.send(CancelWorkflow(reason: reason), timeout: cluster.timeLeft).status)")
    }
}

struct ResumeWorkflowCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "resume", abstract: "Retry a suspended workflow immediately.",
        discussion: "  \(commandName) workflow resume WORKFLOW_ID")

    @OptionGroup var workflow: WorkflowOptions
    @OptionGroup var cluster: SiloOptions

    func run() async throws {
        Console.print(try await workflow.connect(cluster).send(ResumeWorkflow(), timeout: cluster.timeLeft).statusLine)
    }
}

struct ResetWorkflowCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "reset", abstract: "Run a workflow again from one of its steps.",
        discussion: "  \(commandName) workflow reset WORKFLOW_ID --to draft")

    @OptionGroup var workflow: WorkflowOptions

    @Option(help: ArgumentHelp("The first step to repeat. Earlier steps keep their results.", valueName: "step"))
    var to: String

    @Flag(help: "Print the earlier decisions and the side effects that could repeat, and change nothing.")
    var dryRun = false

    @OptionGroup var cluster: SiloOptions

    func run() async throws {
        guard !dryRun else {
            return Console.print(try await cluster.client().previewReset(of: workflow.id, to: to).consoleText)
        }
        Console.print(
            try await workflow.connect(cluster).send(ResetWorkflow(to: to), timeout: cluster.timeLeft).statusLine)
    }
}

extension WorkflowSnapshot {
    fileprivate var statusLine: String { "\(status)\(error.map { ": \($0)" } ?? "")" }
}

struct ForkWorkflow: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "fork", abstract: "Start a copy of a workflow that reuses the results of its earlier steps.",
        discussion: """
              \(commandName) workflow fork WORKFLOW_ID --from draft --input '{"topic": "dogs"}'
            """)

    @OptionGroup var workflow: WorkflowOptions

    @Option(help: ArgumentHelp("The first step that the new workflow executes again.", valueName: "step"))
    var from: String

    @Option(help: ArgumentHelp("The new workflow's input as JSON. Default: the original input.", valueName: "json"))
    var input: String?

    @Option(help: ArgumentHelp("The new workflow's ID. Default: a random ID.", valueName: "id"))
    var newID: String?

    @Flag(help: "Print the earlier decisions and the side effects that could repeat, and start nothing.")
    var dryRun = false

    @OptionGroup var cluster: SiloOptions

    mutating func validate() throws { try input?.validateJSON("--input") }

    func run() async throws {
        guard !dryRun else {
            return Console.print(try await cluster.client().previewFork(of: workflow.id, from: from).consoleText)
        }
        let input = try input.map { Payload(try JSONValue(parsing: $0)) }
        let forked = try await workflow.connect(cluster).fork(
            from: from, input, id: newID, timeout: cluster.timeLeft)
        Console.print("\(forked.id.key) accepted")
    }
}
