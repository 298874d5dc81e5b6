// The code of docs/guides/flow-control.md.
// Keep the two in sync; scripts/check-docs compares them.

import Orchestra

struct Backfill: Workflow {
    var user: String
    var topic: String

    var scheduling: Scheduling { Scheduling(priority: .low, fairnessKey: user) }

    func run(_ context: WorkflowContext) async throws -> String {
        try await context.runAgent(researcher, topic, step: "research")
    }
}

struct Investigation: Workflow {
    var customer: String
    var question: String

    var scheduling: Scheduling { Scheduling(flowControl: FlowControl(key: customer, concurrency: 3)) }

    func run(_ context: WorkflowContext) async throws -> String {
        try await context.runAgent(researcher, question, step: "research")
    }
}

struct SendReminder: Workflow {
    var customer: String

    var scheduling: Scheduling {
        Scheduling(flowControl: FlowControl(key: customer, rate: FlowControl.Rate(10, per: .seconds(60))))
    }

    func run(_ context: WorkflowContext) async throws -> String { customer }
}

struct Reindex: Workflow {
    var document: String

    var scheduling: Scheduling { Scheduling(flowControl: FlowControl(key: document, debounce: .seconds(30))) }

    func run(_ context: WorkflowContext) async throws -> String { document }
}
