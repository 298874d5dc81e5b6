import Orchestra

/// A message of a monitoring system.
struct Alert: Codable, Sendable {
    var customer: String
    var service: String
    var message: String
    /// The service's latest response times in milliseconds, oldest first.
    var latencies: [Double]
}

struct Rollback: Codable, Sendable, Hashable {
    var customer: String
    var service: String
    var approvedBy: String?
}

let alerts = ExternalTopic<Alert>(json: "alerts")
let rollbacks = ExternalTopic<Rollback>(json: "rollbacks")

/// Waits until a service has sent no further alert for 30 seconds, and then starts one investigation.
struct Triage: Workflow {
    var alert: Alert

    var scheduling: Scheduling {
        Scheduling(flowControl: FlowControl(key: "\(alert.customer)/\(alert.service)", debounce: .seconds(30)))
    }

    func run(_ context: WorkflowContext) async throws -> String {
        try await context.startChildWorkflow(Investigation(alert: alert), step: "investigate")
    }
}

/// Finds the cause of an alert, and rolls the service back if the on-call user agrees.
struct Investigation: Workflow {
    var alert: Alert

    var scheduling: Scheduling {
        Scheduling(priority: .high, flowControl: FlowControl(key: alert.customer, concurrency: 3))
    }

    func run(_ context: WorkflowContext) async throws -> String {
        let subject = "\(alert.service) of \(alert.customer)"
        try await context.notify(
            "incident.opened", title: "Investigating \(subject). Send the signal steer to \(context.id) to direct it.",
            data: ["workflowId": context.id], to: .groups(["on-call"]), step: "notify")
        let trend = try await context.executeActivity(findTrend, Samples(values: alert.latencies), step: "find trend")
        let findings = try await context.runTeam(responders, "\(subject): \(alert.message) \(trend)", step: "diagnose")
        var outcome = "No rollback was needed."
        if findings.hasPrefix("ROLLBACK") {
            let decision = try await context.requestApproval(
                "Roll back \(subject)?", details: findings, approvers: "on-call", timeout: .hours(1), step: "approval")
            outcome = decision.isApproved ? "It was rolled back." : "The rollback was rejected. \(decision.note ?? "")"
            if decision.isApproved {
                let rollback = Rollback(
                    customer: alert.customer, service: alert.service, approvedBy: decision.decidedBy)
                try await context.publish(rollback, to: rollbacks, key: alert.service, step: "roll back")
            }
        }
        let lesson = "Incident in \(subject): \(findings.prefix(300)) \(outcome.prefix(100))"
        try await context.executeActivity(rememberIncident, lesson, step: "remember")
        return "\(findings)\n\(outcome)"
    }
}

struct Samples: Codable, Sendable { var values: [Double] }

/// Runs the function `find_trend` of `Examples/Python/incident_tools.py`.
let findTrend = Activity<Samples, String>("find-trend", server: "python", tool: "find_trend")

let rememberIncident = Activity("remember-incident") { (lesson: String, context) in
    _ = try await context.cluster.memories(of: .tenant).add(lesson)
}

func specialist(_ name: String, for area: String) -> Agent {
    Agent(
        name, description: "Diagnoses \(area).",
        instructions: "You diagnose \(area). Search the runbooks and recall past incidents before you answer.",
        tools: [.knowledge("runbooks", filters: ["area"])], memory: .tenant)
}

let responders = Team(
    "responders", description: "Finds the cause of an incident.",
    .planAndExecute(
        [
            specialist("database", for: "slow queries, locks and full disks"),
            specialist("network", for: "timeouts, DNS and certificates"),
            specialist("releases", for: "problems that a deployment has caused"),
        ],
        instructions: "Name the most likely cause. Start with ROLLBACK only if the latest release must be rolled back."),
    until: [.timeout(.seconds(900))], maxTokens: 500_000)

/// Investigates the alerts on the topic `alerts`. See the README in this folder.
@main
struct Incident: OrchestraApplication {
    static let alertRoute = TopicRoute.startWorkflow(from: alerts) { Triage(alert: $0.value) }

    static let application = Application(
        workflows: [Triage.self, Investigation.self], agents: [responders.agent],
        activities: [findTrend, rememberIncident],
        topics: [alertRoute, .publish(to: rollbacks)])
}
