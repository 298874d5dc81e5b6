import Foundation
import Logging
import Orchestra
import OrchestraTransport

/// The application that the calls, commands and workflows scenarios call.
///
/// Start it with `TransportBenchmark broker`, `silo` or `up`.
struct EchoApplication: OrchestraApplication {
    static let application = Application(
        grains: [EchoGrain.self, TallyGrain.self], workflows: [TenSteps.self, Waiting.self],
        agents: [Agent("echo") { $0.input }])
}

/// An in-memory grain that does the same work as the baseline's ``KeyActor``.
private struct EchoGrain: InMemoryGrain {
    static let type: GrainType = "echo"
    var calls = 0

    static let handlers = Handlers<Self> {
        Command(Say.self) { echo, say, _ in
            echo.calls += 1
            return say.text
        }
    }
}

private struct Say: GrainCommand {
    typealias Reply = String
    var text: String
}

/// Calls in-memory grains on a running silo through typed references.
struct GrainCaller: Caller {
    private static let text = String(repeating: "x", count: TransportBenchmark.payloadLength)

    private let cluster: OrchestraClient
    private let running: Task<Void, any Error>

    /// Connects to the silo, and throws an error if it is not ready within 30 seconds.
    init(port: Int) async throws {
        var logger = Logger(label: "benchmark")
        logger.logLevel = .error
        let client = CallClient(peers: [HostAndPort(host: "127.0.0.1", port: port)], logger: logger)
        cluster = OrchestraClient(handler: client)
        running = Task { try await client.run() }
        let end = ContinuousClock.now + .seconds(30)
        // Wait until the silo serves all partitions.
        for key in TransportBenchmark.keys.prefix(200) {
            while true {
                do {
                    try await say(key)
                    break
                } catch let error as OrchestraError where ContinuousClock.now < end {
                    logger.debug("The silo is not ready yet", metadata: ["error": "\(error)"])
                    try await Task.sleep(for: .milliseconds(50))
                }
            }
        }
    }

    private func say(_ key: String) async throws {
        _ = try await cluster.grain(EchoGrain.self, key: key).send(Say(text: GrainCaller.text), requestID: key)
    }

    func run(outstanding: Int, seconds: Double) async throws -> [Float] {
        try await measure(outstanding: outstanding, seconds: seconds) { try await say($0) }
    }

    /// Calls grains that have never been activated.
    ///
    /// - Returns: The number of activations per second.
    func activations(count: Int, outstanding: Int) async throws -> Double {
        let start = ContinuousClock.now
        try await withThrowingTaskGroup(of: Void.self) { group in
            for worker in 0..<outstanding {
                group.addTask {
                    for index in stride(from: worker, to: count, by: outstanding) { try await say("cold-\(index)") }
                }
            }
            try await group.waitForAll()
        }
        return Double(count) / (Double(microseconds(since: start)) / 1e6)
    }

    func close() async throws {
        running.cancel()
        _ = await running.result
    }
}
