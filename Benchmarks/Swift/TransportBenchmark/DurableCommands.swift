import Foundation
import Logging
import Orchestra
import OrchestraCore
import OrchestraPlacement
import OrchestraTransport
import Synchronization

/// The grain of the commands scenario. Each command changes its state, and the silo replies after the commit.
struct TallyGrain: Grain, Codable {
    static let type: GrainType = "tally"
    var count = 0

    struct Increment: GrainCommand {
        typealias Reply = Int
    }

    static let handlers = Handlers<Self> {
        Command(Increment.self) { tally, _, _ in
            tally.count += 1
            return tally.count
        }
    }
}

/// The load generator of the commands scenario.
///
/// `TransportBenchmark commands PORT,PORT,… PARTITIONS GRAINS CALLERS SECONDS` prints the results as one line of JSON.
/// List the silo ports in the order in which `up` prints them.
enum DurableCommands {
    private struct Seen: Encodable {
        var done: Int
        var perSecond: Double
        var p50: Float
        var p99: Float
        /// The number of failed calls, by error code.
        var refused: [String: Int]

        enum CodingKeys: String, CodingKey {
            case done, refused
            case perSecond = "per_s"
            case p50 = "p50_ms"
            case p99 = "p99_ms"
        }
    }

    static func run(_ arguments: [String]) async throws {
        let numbers = arguments.dropFirst().compactMap { Int($0) }
        precondition(numbers.count == 4, "usage: commands PORT,PORT,… PARTITIONS GRAINS CALLERS SECONDS")
        let grains = numbers[1]
        let callers = numbers[2]
        let seconds = Double(numbers[3])
        let (cluster, running) = try OwnerCalls.connect(ports: arguments[0], partitionCount: numbers[0])
        let refused = Mutex<[String: Int]>([:])
        let latencies = try await measure(outstanding: callers, seconds: seconds, keys: keys(count: grains)) { key in
            do throws(OrchestraError) {
                _ = try await cluster.grain(TallyGrain.self, key: key).send(TallyGrain.Increment())
            } catch {
                refused.withLock { $0[error.code.rawValue, default: 0] += 1 }
            }
        }.sorted()
        running.cancel()
        _ = await running.result
        let failures = refused.withLock(\.self)
        let done = latencies.count - failures.values.reduce(0, +)
        let seen = Seen(
            done: done, perSecond: Double(done) / seconds, p50: latencies[latencies.count / 2] / 1000,
            p99: latencies[latencies.count * 99 / 100] / 1000, refused: failures)
        print(String(decoding: try JSONEncoder().encode(seen), as: UTF8.self))
    }

    private static func keys(count: Int) -> [String] { (0..<count).map { "tally-\($0)" } }
}

/// A call handler that sends each call directly to the grain's owner, as gateways and workers do.
struct OwnerCalls: GrainCallHandler {
    /// Connects to the silos that `up` started.
    ///
    /// - Parameters:
    ///   - ports: The silo ports, separated by commas, in the order in which `up` prints them.
    ///   - partitionCount: The number of partitions in the cluster.
    /// - Returns: The client, and the task that runs its connections until it is cancelled.
    static func connect(
        ports: String, partitionCount: Int
    ) throws -> (cluster: OrchestraClient, running: Task<Void, any Error>) {
        let silos = ports.split(separator: ",").compactMap { Int($0) }.map { HostAndPort(host: "127.0.0.1", port: $0) }
        precondition(!silos.isEmpty, "\"\(ports)\" contains no ports. Use the format PORT,PORT,…")
        var logger = Logger(label: "benchmark")
        logger.logLevel = .error
        let client = CallClient(peers: silos, logger: logger)
        let calls = try OwnerCalls(client, silos, partitionCount: Int32(partitionCount))
        return (OrchestraClient(handler: calls), Task { try await client.run() })
    }

    private let client: CallClient
    private let addresses: [String: HostAndPort]
    private let partitioner: Partitioner
    private let placement: Placement

    init(_ client: CallClient, _ silos: [HostAndPort], partitionCount: Int32) throws {
        self.client = client
        addresses = Dictionary(uniqueKeysWithValues: silos.enumerated().map { ("silo-\($0 + 1)", $1) })
        partitioner = try Partitioner(partitionCount: partitionCount)
        placement = Placement(
            partitionCount: partitionCount, candidates: addresses.keys.map { PlacementCandidate(id: $0) })
    }

    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        let owner = placement.owner(of: partitioner.partition(of: request.grain)).flatMap { addresses[$0] }
        guard let owner else { throw OrchestraError(.unavailable, "\(request.grain) has no owner.") }
        return try await client.handle(request, at: owner)
    }
}
