import ArgumentParser
import Foundation
import Orchestra
import OrchestraCore
import Synchronization

/// The `load` command, which runs concurrent clients against counters and registers and records the results.
struct LoadCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(commandName: "load")

    @OptionGroup var silos: SiloOptions
    @Option(help: "The file to append the history to.") var history: String
    @Option(help: "The duration of the run, in seconds.") var seconds: Double
    @Option(help: "The total number of operations per second across all clients.") var rate = 60.0
    @Option(help: "The number of clients. Each client runs one operation at a time.") var clients = 12
    @Option(help: "The number of grains of each type in use at a time. Clients are divided evenly among them.")
    var grains = 4
    @Option(help: "The number of operations after which a grain is replaced by a new one.")
    var operationsPerGrain = 600
    @Option(help: "How long to retry an operation with the same request ID, in seconds.") var retryTimeout = 30.0
    @Option(help: "The random seed that selects the operations.") var seed: UInt64 = 1

    func run() async throws {
        let history = try History(path: history)
        let pool = GrainPool(slots: grains, operationsPerGrain: operationsPerGrain, prefix: "\(seed)")
        try await silos.withCalls { calls in
            let recorder = OperationRecorder(calls: calls, history: history)
            let end = ContinuousClock.now + .seconds(seconds)
            await withDiscardingTaskGroup { group in
                for number in 0..<clients {
                    let client = LoadClient(
                        number: number, slot: number % grains, pool: pool, recorder: recorder,
                        interval: .seconds(Double(clients) / rate), retryTimeout: .seconds(retryTimeout))
                    group.addTask { await client.run(until: end, seed: seed &* 1_000_003 &+ UInt64(number)) }
                }
            }
        }
        history.close()
    }
}

/// The grains in use. Grains are replaced regularly, because the time to check a history grows faster than its length.
final class GrainPool: Sendable {
    private struct Slot {
        var generation = 0
        var operations = 0
    }

    private let slots: Mutex<[Slot]>
    private let operationsPerGrain: Int
    private let prefix: String

    init(slots: Int, operationsPerGrain: Int, prefix: String) {
        self.slots = Mutex(Array(repeating: Slot(), count: slots))
        self.operationsPerGrain = operationsPerGrain
        self.prefix = prefix
    }

    func nextKey(slot: Int) -> String {
        slots.withLock { slots in
            slots[slot].operations += 1
            // Double the limit, because the counter and the register with this key each receive half of the operations.
            if slots[slot].operations > 2 * operationsPerGrain {
                slots[slot] = Slot(generation: slots[slot].generation + 1)
            }
            return "\(prefix)-\(slot)-\(slots[slot].generation)"
        }
    }
}

/// A client that runs one operation at a time at a fixed interval.
private struct LoadClient: Sendable {
    let number: Int
    let slot: Int
    let pool: GrainPool
    let recorder: OperationRecorder
    let interval: Duration
    let retryTimeout: Duration

    func run(until end: ContinuousClock.Instant, seed: UInt64) async {
        var random = SeededGenerator(seed: seed)
        var next = ContinuousClock.now + interval * Double.random(in: 0..<1, using: &random)
        var written = 0
        var lastSeen: [String: Int] = [:]
        while next < end {
            // A client that waited for a slow operation does not catch up.
            next = max(next, .now)
            try? await Task.sleep(until: next, clock: .continuous)
            next += interval
            let key = pool.nextKey(slot: slot)
            written += 1
            let unique = number + 1 + 1000 * written
            let action = choose(lastSeen: lastSeen[key] ?? 0, unique: unique, using: &random)
            // One operation in 20 is not retried, so that some outcomes stay unknown.
            let shouldRetry = Int.random(in: 0..<20, using: &random) > 0
            let value = await recorder.perform(
                Operation(key: key, action: action, retryTimeout: shouldRetry ? retryTimeout : .zero))
            if action.grainType == Register.type, let value { lastSeen = [key: value] }
        }
    }

    private func choose(
        lastSeen: Int, unique: Int, using random: inout SeededGenerator
    ) -> Operation.Action {
        switch Int.random(in: 0..<100, using: &random) {
        case ..<35: .add(Int.random(in: 1...1000, using: &random))
        case ..<50: .readCounter
        case ..<65: .write(unique)
        case ..<80: .compareAndSet(expected: lastSeen, new: unique)
        default: .readRegister
        }
    }
}
