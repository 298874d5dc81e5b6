import Foundation
import Orchestra
import OrchestraCore
import Synchronization

/// A workflow that runs ten sequential steps with an agent that responds immediately.
struct TenSteps: Workflow {
    static let steps = 10
    var text: String

    func run(_ context: WorkflowContext) async throws -> String {
        var text = text
        for number in 1...TenSteps.steps {
            text = try await context.runAgent(named: "echo", text, step: "step \(number)")
        }
        return text
    }
}

/// A workflow that waits for an approval.
struct Waiting: Workflow {
    var text: String

    func run(_ context: WorkflowContext) async throws -> Bool {
        try await context.requestApproval(
            "Go on?", details: text, approvers: "people", timeout: .days(30), step: "approval"
        ).isApproved
    }
}

/// The load generator of the workflows scenario.
///
///     TransportBenchmark workflows PORT,PORT,… PARTITIONS COUNT OUTSTANDING
///     TransportBenchmark waiting PORT,PORT,… PARTITIONS COUNT OUTSTANDING
///
/// `workflows` runs workflows to completion, and `waiting` starts workflows and leaves them waiting. Both commands
/// print their measurements as one line of JSON.
enum WorkflowLoad {
    private struct Seen: Encodable {
        var done: Int
        var seconds: Double
        var p50: Float
        var p99: Float

        enum CodingKeys: String, CodingKey {
            case done, seconds
            case p50 = "p50_ms"
            case p99 = "p99_ms"
        }
    }

    private final class Progress: Sendable {
        let next = Atomic(0)
        let latencies = Mutex<[Float]>([])
    }

    static func run(_ arguments: [String], waits: Bool) async throws {
        let numbers = arguments.dropFirst().compactMap { Int($0) }
        precondition(numbers.count == 3, "usage: workflows PORT,PORT,… PARTITIONS COUNT OUTSTANDING")
        let (cluster, running) = try OwnerCalls.connect(ports: arguments[0], partitionCount: numbers[0])
        let progress = Progress()
        let start = ContinuousClock.now
        try await withThrowingTaskGroup(of: Void.self) { group in
            for _ in 0..<numbers[2] {
                group.addTask {
                    while true {
                        let number = progress.next.add(1, ordering: .relaxed).oldValue
                        guard number < numbers[1] else { return }
                        let begin = ContinuousClock.now
                        if waits {
                            try await cluster.start(Waiting(text: "number \(number)"), timeout: .seconds(60))
                        } else {
                            let workflow = try await cluster.start(TenSteps(text: "number \(number)"))
                            _ = try await workflow.result(timeout: .seconds(60))
                        }
                        progress.latencies.withLock { $0.append(microseconds(since: begin) / 1_000) }
                    }
                }
            }
            try await group.waitForAll()
        }
        let seconds = Double(microseconds(since: start)) / 1e6
        running.cancel()
        _ = await running.result
        let sorted = progress.latencies.withLock { $0.sorted() }
        let seen = Seen(
            done: sorted.count, seconds: seconds, p50: sorted[sorted.count / 2], p99: sorted[sorted.count * 99 / 100])
        print(String(decoding: try JSONEncoder().encode(seen), as: UTF8.self))
    }
}
