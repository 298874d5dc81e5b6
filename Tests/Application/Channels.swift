import ArgumentParser
import Logging
import Orchestra
import OrchestraGateway

/// The definitions that test notifications and gateway extensions.
enum Channels {
    static let workflows: [any Workflow.Type] = [AskApproval.self, Announce.self]
    static let grains: [any Grain.Type] = [Tally.self]
}

/// Requests one approval, and fails if it is rejected.
struct AskApproval: Workflow {
    static let name = "ask-approval"

    var details: String
    var approvers: String?
    /// The group that is asked after one second.
    var escalateTo: String?

    func run(_ context: WorkflowContext) async throws -> String {
        let approval = try await context.requestApproval(
            "Is this allowed?", details: details, approvers: approvers ?? "lead",
            timeout: escalateTo == nil ? .hours(1) : .seconds(1),
            onTimeout: escalateTo.map { .escalate(to: $0, timeout: .hours(1)) } ?? .reject, step: "approve")
        guard approval.isApproved else { throw OrchestraError(.rejected, "The request was rejected.") }
        return details
    }
}

/// Publishes notifications whose data is `{"n": 1}`, `{"n": 2}` and so on.
struct Announce: Workflow {
    static let name = "announce"

    var topic: String
    var count: Int?
    var users: [String]?
    var groups: [String]?
    var everyone: Bool?
    /// The time between two notifications, in milliseconds.
    var pause: Int?

    func run(_ context: WorkflowContext) async throws -> Int {
        let audience: NotificationAudience =
            users.map { .users($0) } ?? groups.map { .groups($0) } ?? (everyone == true ? .everyone : .readers)
        let count = max(count ?? 1, 1)
        for number in 1...count {
            try await context.notify(
                topic, title: "Number \(number)", data: ["n": number], to: audience, step: "notify \(number)")
            if let pause { try await context.sleep(for: .milliseconds(pause), step: "pause \(number)") }
        }
        return count
    }
}

/// Counts, and publishes the topic `tally.changed`.
struct Tally: Grain, Codable {
    static let type: GrainType = "tally"
    var count = 0

    struct Add: GrainCommand {
        typealias Reply = Int
        var amount: Int
    }

    static let handlers = Handlers<Self> {
        Command(Add.self) { tally, add, turn in
            tally.count &+= add.amount
            try turn.notify("tally.changed", title: "The tally has changed.", data: ["count": tally.count])
            guard add.amount >= 0 else { throw OrchestraError(.invalidArgument, "The amount is negative.") }
            return tally.count
        }
    }
}

/// An extension with authenticated routes, incoming webhooks and an exclusive service. `extension.sample.secret`
/// enables it.
struct SampleExtension: GatewayExtension {
    static let name = "sample"

    private struct Amount: Codable {
        var amount: Int
    }

    let gateway: GatewayContext

    var routes: [GatewayRoute] {
        guard let secret = gateway.settings["secret"] else { return [] }
        let verifiers: [String: WebhookVerifier] = [
            "standard": .standardWebhooks(secrets: [secret]), "github": .gitHub(secrets: [secret]),
            "slack": .slack(secrets: [secret]),
        ]
        return [
            .get("/sample/caller", summary: "Returns the caller.", scope: .runWorkflows) { "\($0.user.caller)" },
            .get("/sample/leader", summary: "Returns the leader.", scope: .readCluster) { _ in
                try await gateway.leader()
            },
            .get("/sample/workflows/{id}", summary: "Returns a status.", scope: .runWorkflows) { request in
                try await request.user.status(ofWorkflow: request.parameter("id")).status.rawValue
            },
            .post("/sample/tallies/{key}", summary: "Adds to a tally.", scope: .callGrains) { (body: Amount, request) in
                try await request.user.cluster.grain(Tally.self, key: request.parameter("key")).send(
                    Tally.Add(amount: body.amount))
            },
        ]
            + verifiers.map { name, verifier in
                // The command has no request id, so only the route deduplicates it.
                .webhook("/sample/hooks/\(name)", summary: "Adds to a tally.", verifiedBy: verifier) { webhook in
                    let add = Tally.Add(amount: try webhook.decode(Amount.self).amount)
                    return try .json(await gateway.cluster.grain(Tally.self, key: name).send(add))
                }
            }
    }

    func run() async throws {
        guard gateway.settings["secret"] != nil else { return }
        // The service only holds the lease until it is cancelled.
        try await gateway.runExclusively { _ in try await Task.sleep(for: .days(365)) }
    }
}

/// Serves a WebSocket echo endpoint on the gateway's HTTP server, for the Autobahn test suite.
struct EchoCommand: AsyncParsableCommand {
    @Option(help: "The TCP port.") var port: Int

    func run() async throws {
        var routes = Routes()
        routes.echo("/", maximumMessageSize: 16 << 20)
        let limits = HTTPPort.Limits(maximumConnections: 100, idleTimeout: .seconds(60))
        try await HTTPPort(host: "127.0.0.1", port: port, limits: limits, routes: routes, logger: Logger(label: "echo"))
            .run()
    }
}

/// An extension with the two mistakes that the generated access tests must find. `extension.faulty.enabled` enables it.
struct FaultyExtension: GatewayExtension {
    static let name = "faulty"

    private struct Note: Codable {
        var text: String
    }

    let gateway: GatewayContext

    var routes: [GatewayRoute] {
        guard gateway.settings["enabled"] != nil else { return [] }
        return [
            // The gateway's own client bypasses the silo's gate.
            .get("/faulty/outputs/{id}", summary: "Returns any output.", scope: .runWorkflows) { request in
                let key = try "~\(request.user.caller.tenant ?? "")~\(request.parameter("id"))"
                return try await gateway.cluster.workflow(AskApproval.self, id: key).status()
            },
            // No deletion reaches the grain.
            .post("/faulty/notes", summary: "Keeps a copy.", scope: .runWorkflows) { (note: Note, request) in
                let copy = try request.user.cluster.grain(Blob.self, key: "copy-of-\(request.user.caller.user ?? "")")
                return try await copy.send(Blob.Put(content: note.text))
            },
        ]
    }
}
