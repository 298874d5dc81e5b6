import Foundation
import Logging
import Orchestra
import OrchestraHTTPClient
import OrchestraTestSupport
import ServiceLifecycle
import Testing

@testable import OrchestraCLI
@testable import OrchestraNode

/// Tests running an application's nodes as services inside another program.
@Suite struct NodeTests {
    /// Creates a context with free ports, a temporary data directory and the given additional settings.
    private func context(role: String, directory: TemporaryDirectory, settings: [String: String] = [:]) throws
        -> NodeContext
    {
        let listeners = ["broker", "registry", "admin", "silo", "cluster", "gateway"].map {
            ConfigurationFlag(key: "\($0).listen", spelling: "--set", text: "127.0.0.1:0")
        }
        let others = settings.merging(["data.dir": directory.path, "node.id": "\(role)-1", "silo.partitions": "2"]) {
            given, _ in given
        }
        let flags = listeners + others.map { ConfigurationFlag(key: $0.key, spelling: "--set", text: $0.value) }
        let configuration = try ResolvedConfiguration(layers: [ConfigurationLayer(flags: flags)], filePath: nil)
        return NodeContext(role: role, configuration: configuration, logger: Logger(label: role))
    }

    @Test(.timeLimit(.minutes(5))) func runsCompleteClusterInOneProcess() async throws {
        let directory = try TemporaryDirectory()
        let application = try Application().assembledForNodes()
        let broker = try Node.broker(of: application, context(role: "broker", directory: directory))
        try await whileRunning([broker]) {
            let logs = try await broker.ready()
            var settings = [
                "kafka.bootstrap.servers": try #require(logs["kafka"]), "registry.url": try #require(logs["registry"]),
            ]
            let silo = try Node.silo(of: application, context(role: "silo", directory: directory, settings: settings))
            try await whileRunning([silo]) {
                settings["cluster.seeds"] = try await silo.ready()["calls"]
                let worker = try Node.worker(
                    of: application, context(role: "agent", directory: directory, settings: settings))
                let gateway = try Node.gateway(
                    of: application, context(role: "gateway", directory: directory, settings: settings))
                try await whileRunning([worker, gateway]) {
                    _ = try await worker.ready()
                    let url = try #require(try await gateway.ready()["gateway"])
                    let answer = try await summarize("Bees dance. They show the way to flowers.", at: url)
                    #expect(answer.contains(#""status":"completed""#), "\(answer)")
                }
            }
        }
    }

    private struct Note: Grain, Codable {
        static let type: GrainType = "note"
        var text = ""

        struct Write: GrainCommand {
            typealias Reply = String
            var text: String
        }

        static let handlers = Handlers<Self> {
            Command(Write.self) { note, write, _ in
                note.text += write.text
                return note.text
            }
        }
    }

    private struct Parrot: ChatCompletion {
        let providerName = "parrot"
        let defaultModel = "ada"

        func complete(_ request: ChatRequest) async throws(ModelError) -> ChatResponse {
            ChatResponse(message: .assistant("Polly says so."), finishReason: .stop, model: defaultModel)
        }
    }

    /// Embeds a cluster as an application would, and also connects to it with a separate client.
    @Test(.timeLimit(.minutes(5))) func standaloneClusterRunsAsService() async throws {
        let directory = try TemporaryDirectory()
        let application = Application(grains: [Note.self], model: Parrot())
        let node = try application.standalone([
            "data.dir": directory.path, "gateway.listen": "127.0.0.1:0", "silo.partitions": "2",
        ])
        try await whileRunning([node]) {
            let addresses = try await node.ready()
            #expect(try await node.client.grain(Note.self, key: "a").send(Note.Write(text: "x")) == "x")
            let answer = try await summarize(
                "Bees dance. They show the way to flowers.", at: #require(addresses["gateway"]))
            #expect(answer.contains(#""status":"completed""#), "\(answer)")
            #expect(answer.contains("Polly says so."), "The application's own model must be used.")
            let client = try await OrchestraClient.connect(to: #require(addresses["calls"]))
            #expect(try await client.grain(Note.self, key: "a").send(Note.Write(text: "y")) == "xy")
            #expect(try await client.start(Summarize(text: "One. Two.")).result().contains("2 sentences"))
        }
        await #expect(throws: OrchestraError.self) {
            _ = try await OrchestraClient.connect(to: "127.0.0.1:1", timeout: .milliseconds(100))
        }
    }

    /// Runs the nodes while `body` runs, and then shuts them down gracefully. Throws if any node fails.
    private func whileRunning(_ nodes: [Node], _ body: () async throws -> Void) async throws {
        let services = ServiceGroup(services: nodes, logger: Logger(label: "test"))
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await services.run() }
            try await body()
            await services.triggerGracefulShutdown()
            try await group.waitForAll()
        }
    }

    private func summarize(_ text: String, at url: String) async throws -> String {
        let http = HTTPClient()
        let trigger = HTTPRequest(
            method: "POST", url: url + "/v1/workflows", headers: [("Content-Type", "application/json")],
            body: Array(#"{"workflow":"summarize","input":"\#(text)"}"#.utf8), timeout: .seconds(30))
        let accepted = try await http.send(trigger)
        #expect(accepted.status == 202)
        let fields = try JSONDecoder().decode([String: String].self, from: Data(accepted.body))
        let id = try #require(fields["workflowId"])
        let ended = try await http.send(
            HTTPRequest(url: "\(url)/v1/workflows/\(id)?wait=60s", timeout: .seconds(70)))
        await http.close()
        return String(decoding: ended.body, as: UTF8.self)
    }
}
