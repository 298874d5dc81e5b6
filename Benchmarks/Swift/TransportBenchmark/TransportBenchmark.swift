import Foundation
import NIOCore
import NIOPosix
import Orchestra
import OrchestraTransport

/// Runs the calls scenario and its baselines.
///
/// Two processes echo a 100-byte string over one loopback TCP connection, using 10,000 keys. The benchmark measures
/// rounds with 1, 64 and 1,024 calls in flight.
///
///     TransportBenchmark [SECONDS [SILO-PORT SILO-PID]]
///
/// `SECONDS` is the duration of each round and defaults to 3. The benchmark compares four implementations:
///
/// - "nio-echo" is a baseline in which SwiftNIO echoes frames on the event loop.
/// - "nio-actor" is a baseline with the minimum work for virtual actors over SwiftNIO. It uses a Swift actor per key, a
///   task per call on the server, and a continuation per call on the client.
/// - "transport" uses `CallClient` and `CallServer` with a Swift actor per key, so only the transport differs from
///   "nio-actor".
/// - "grain" calls an in-memory grain per key through a typed reference. It needs a running silo of this program, which
///   `Benchmarks/run calls` starts.
///
/// For the first three, the server is a child process of this program, started with `serve NAME`. The server prints its
/// port and exits when its standard input closes.
///
/// This program is also the application and load generator of the commands and workflows scenarios. See
/// ``DurableCommands`` and ``WorkflowLoad``.
@main
enum TransportBenchmark {
    static let keyCount = 10_000
    static let payloadLength = 100
    static let keys = (0..<keyCount).map { "actor-\($0 * 7919 % keyCount)" }
    static let payload = [UInt8](repeating: UInt8(ascii: "x"), count: payloadLength)

    static func main() async throws {
        let arguments = CommandLine.arguments.dropFirst()
        if arguments.first == "serve", let name = arguments.dropFirst().first {
            return try await Contestant.named(name).serve()
        }
        if arguments.first == "commands" { return try await DurableCommands.run(Array(arguments.dropFirst())) }
        if let load = arguments.first, ["workflows", "waiting"].contains(load) {
            return try await WorkflowLoad.run(Array(arguments.dropFirst()), waits: load == "waiting")
        }
        if let command = arguments.first, ["up", "broker", "silo", "agent", "gateway", "schemas"].contains(command) {
            return await EchoApplication.main()
        }
        let seconds = arguments.first.flatMap { Double($0) } ?? 3
        print("outstanding who            calls/s   p50 µs   p99 µs  CPU µs per call, both sides")
        for name in ["nio-echo", "nio-actor", "transport"] {
            let server = try ServerProcess(name)
            defer { server.stop() }
            let caller = try await Contestant.named(name).connect(port: server.port)
            try await measureRounds(of: name, caller, server: server.processID, seconds: seconds)
            try await caller.close()
        }
        let silo = Array(arguments.dropFirst())
        guard silo.count == 2, let port = Int(silo[0]), let server = Int32(silo[1]) else { return }
        let grains = try await GrainCaller(port: port)
        try await measureRounds(of: "grain", grains, server: server, seconds: seconds)
        let activations = try await grains.activations(count: 100_000, outstanding: 64)
        print(String(format: "         64 grain, its first call %9.0f", activations))
        try await grains.close()
    }

    private static func measureRounds(
        of name: String, _ caller: any Caller, server: Int32, seconds: Double
    ) async throws {
        _ = try await caller.run(outstanding: 64, seconds: 1)
        for outstanding in [1, 64, 1024] {
            let cpu = CPUTime.now(and: server)
            let latencies = try await caller.run(outstanding: outstanding, seconds: seconds)
            let spent = CPUTime.now(and: server) - cpu
            report(name, outstanding: outstanding, latencies: latencies, seconds: seconds, cpuSeconds: spent)
        }
    }

    private static func report(
        _ name: String, outstanding: Int, latencies: [Float], seconds: Double, cpuSeconds: Double
    ) {
        let sorted = latencies.sorted()
        let rate = Double(sorted.count) / seconds
        let figures = String(
            format: " %9.0f %8.0f %8.0f %8.1f", rate, sorted[sorted.count / 2], sorted[sorted.count * 99 / 100],
            cpuSeconds / Double(sorted.count) * 1e6)
        let title = name.padding(toLength: max(name.count, 12), withPad: " ", startingAt: 0)
        print(String(format: "%11d ", outstanding) + title + figures)
    }
}

/// The client and server of one implementation under test.
struct Contestant {
    var serve: () async throws -> Void
    var connect: (_ port: Int) async throws -> any Caller

    func connect(port: Int) async throws -> any Caller { try await connect(port) }

    static func named(_ name: String) -> Contestant {
        switch name {
        case "nio-echo": Contestant(serve: { try await Echo.serve() }, connect: { try await Echo.connect(port: $0) })
        case "nio-actor":
            Contestant(serve: { try await ActorFloor.serve() }, connect: { try await ActorFloor.connect(port: $0) })
        default: Contestant(serve: { try await Ours.serve() }, connect: { try await Ours.connect(port: $0) })
        }
    }
}

/// Makes calls and measures them.
protocol Caller {
    /// Makes calls for the given duration and returns the latency of each call, in microseconds.
    func run(outstanding: Int, seconds: Double) async throws -> [Float]
    func close() async throws
}

/// Runs `call` in `outstanding` concurrent tasks for the given duration, cycling through the keys.
///
/// - Returns: The latency of each call, in microseconds.
func measure(
    outstanding: Int, seconds: Double, keys: [String] = TransportBenchmark.keys,
    _ call: @escaping @Sendable (_ key: String) async throws -> Void
) async throws -> [Float] {
    let end = ContinuousClock.now + .seconds(seconds)
    return try await withThrowingTaskGroup(of: [Float].self) { group in
        for worker in 0..<outstanding {
            group.addTask {
                var latencies: [Float] = []
                var index = worker
                while true {
                    let start = ContinuousClock.now
                    guard start < end else { return latencies }
                    try await call(keys[index % keys.count])
                    latencies.append(microseconds(since: start))
                    index += outstanding
                }
            }
        }
        return try await group.reduce(into: []) { $0 += $1 }
    }
}

func microseconds(since start: ContinuousClock.Instant) -> Float {
    let (seconds, attoseconds) = (ContinuousClock.now - start).components
    return Float(Double(seconds) * 1e6 + Double(attoseconds) / 1e12)
}

/// A child process that runs this program as a server.
final class ServerProcess {
    private let process = Process()
    private let input = Pipe()
    let port: Int

    init(_ name: String) throws {
        let output = Pipe()
        process.executableURL = URL(fileURLWithPath: CommandLine.arguments[0])
        process.arguments = ["serve", name]
        process.standardOutput = output
        process.standardInput = input
        try process.run()
        let line = String(decoding: output.fileHandleForReading.availableData, as: UTF8.self)
        port = Int(line.trimmingCharacters(in: .whitespacesAndNewlines)) ?? 0
        precondition(port > 0, "The server printed \(line) instead of its port.")
    }

    var processID: Int32 { process.processIdentifier }

    func stop() {
        try? input.fileHandleForWriting.close()
        process.waitUntilExit()
    }

    /// Prints the port for the parent process, and returns when the parent closes standard input.
    static func announce(port: Int) async {
        print(port)
        fflush(nil)
        await withCheckedContinuation { continuation in
            Thread.detachNewThread {
                _ = FileHandle.standardInput.readDataToEndOfFile()
                continuation.resume()
            }
        }
    }
}

/// Measures the combined CPU time of this process and one other process, in seconds.
enum CPUTime {
    static func now(and processID: Int32) -> Double { of(getpid()) + of(processID) }

    private static func of(_ processID: Int32) -> Double {
        guard let text = try? String(contentsOfFile: "/proc/\(processID)/stat", encoding: .utf8),
            let rest = text.range(of: ") ").map({ text[$0.upperBound...] })
        else { return 0 }
        let fields = rest.split(separator: " ")
        guard fields.count > 12, let user = Double(fields[11]), let system = Double(fields[12]) else { return 0 }
        return (user + system) / Double(sysconf(Int32(_SC_CLK_TCK)))
    }
}
