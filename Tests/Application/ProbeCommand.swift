import ArgumentParser
import Foundation
import Orchestra

/// The `probe` command, which adds to a few counters at a fixed rate without waiting for earlier additions.
///
/// The command writes one line of JSON when each addition finishes. The line contains the start and end times (in
/// nanoseconds on the machine's monotonic clock), the number of attempts, and the error, if any. Like any other client,
/// the command retries with the same request ID until its deadline.
struct ProbeCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(commandName: "probe")

    @OptionGroup var silos: SiloOptions
    @Option(help: "The keys of the counters, separated by commas.") var keys: String
    @Option(help: "The number of calls per second to each counter.") var rate = 100.0
    @Option(help: "The duration of the run, in seconds.") var seconds: Double
    @Option(help: "How long to retry each addition, in seconds.") var deadline = 10.0
    @Option(help: "The file to append the results to.") var output: String

    private struct Result: Encodable {
        var key: String
        var begin: UInt64
        var end: UInt64
        var attempts: Int
        var error: String?
    }

    func run() async throws {
        let interval = Duration.seconds(1 / rate)
        let history = try History(path: output)
        try await silos.withCalls { calls in
            await withDiscardingTaskGroup { group in
                for key in keys.split(separator: ",").map(String.init) {
                    group.addTask { await probe(key, calls: calls, history: history, every: interval) }
                }
            }
        }
        history.close()
    }

    private func probe(_ key: String, calls: SiloCalls, history: History, every interval: Duration) async {
        await withDiscardingTaskGroup { group in
            var due = ContinuousClock.now
            let end = due + .seconds(seconds)
            while due < end {
                group.addTask { history.add(await call(key, calls)) }
                due += interval
                try? await Task.sleep(until: due, clock: .continuous)
            }
        }
    }

    private func call(_ key: String, _ calls: SiloCalls) async -> Result {
        let begin = History.now()
        let operation = Operation(
            key: key, action: .add(1), retryTimeout: .seconds(deadline), pause: .milliseconds(10)...(.milliseconds(60)))
        let (outcome, attempts) = await operation.run(on: calls)
        var result = Result(key: key, begin: begin, end: History.now(), attempts: attempts)
        switch outcome {
        case .ok: break
        case .failed(let error), .unknown(let error): result.error = error
        }
        return result
    }
}
