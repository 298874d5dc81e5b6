package import OrchestraCore
package import OrchestraGrains
import OrchestraModels
import Synchronization

/// The tasks that have ended in one minute.
package struct MinuteStatistics: Codable, Sendable {
    /// The number of minutes that are kept.
    package static let retainedMinutes: Int64 = 60

    package var tasks = 0
    package var failures = 0
    package var tokens = 0
    /// The cost in millionths of a currency unit.
    package var cost = 0.0
    /// The total time that tasks have waited for a worker during this minute.
    package var waitingSeconds = 0.0
    /// A histogram of the tasks' durations, with four buckets for each power of two.
    var durations: [Int: Int] = [:]

    package init() {}

    mutating func add(_ other: MinuteStatistics) {
        tasks = tasks + other.tasks
        failures = failures + other.failures
        tokens = tokens + other.tokens
        cost = cost + other.cost
        waitingSeconds = waitingSeconds + other.waitingSeconds
        durations.merge(other.durations, uniquingKeysWith: +)
    }

    /// Returns the key in ``durations``: the duration's binary exponent and the next two bits.
    static func key(ofMilliseconds milliseconds: Int64) -> Int {
        let value = Double(max(milliseconds, 1))
        return value.exponent * 4 + Int((value.significand - 1) * 4)
    }

    /// Returns a quantile of the tasks' durations in milliseconds, within an eighth of its value.
    package func milliseconds(atQuantile quantile: Double) -> Double? {
        var seen = 0
        for (key, count) in durations.sorted(by: { $0.key < $1.key }) {
            seen += count
            guard Double(seen) >= quantile * Double(tasks) else { continue }
            return Double(sign: .plus, exponent: key / 4, significand: 1 + (Double(key % 4) + 0.5) / 4)
        }
        return nil
    }
}

/// Adds up the statistics of all workers for the last hour.
///
/// Each worker sends its whole hour again and again, so a report is idempotent, and the grain recovers from a failover
/// without storing anything.
struct TaskStatistics: InMemoryGrain, BuiltInGrain {
    static let type: GrainType = "task-statistics"
    static let access = AccessPolicy<Self>([.query(Read.self, requiring: [.readCluster])])
    static let key = "cluster"

    /// The statistics by worker process, and by minute since 1970.
    private var workers: [UInt32: [Int64: MinuteStatistics]] = [:]

    struct Report: GrainCommand {
        typealias Reply = NoReply
        var worker: UInt32
        var minutes: [Int64: MinuteStatistics]
    }

    struct Read: GrainQuery {
        typealias Reply = [Int64: MinuteStatistics]
    }

    static let handlers = Handlers<Self> {
        Command(Report.self) { grain, report, turn in
            let oldest = turn.now.minute - MinuteStatistics.retainedMinutes
            grain.workers[report.worker] = report.minutes
            grain.workers = grain.workers.filter { $0.value.keys.contains { $0 > oldest } }
            return NoReply()
        }
        Query(Read.self) { grain, _, _ in
            grain.workers.values.joined().reduce(into: [:]) { $0[$1.key, default: MinuteStatistics()].add($1.value) }
        }
    }
}

/// Collects the statistics of one worker, and sends them to ``TaskStatistics``.
package final class StatisticsRecorder: Sendable {
    private static let interval = Duration.seconds(5)

    private let minutes = Mutex<[Int64: MinuteStatistics]>([:])

    func record(queuedAt: Timestamp, startedAt: Timestamp, endedAt: Timestamp, hasFailed: Bool, usage: TokenUsage?) {
        let key = MinuteStatistics.key(ofMilliseconds: endedAt.duration(since: startedAt).wholeMilliseconds)
        let end = startedAt.millisecondsSinceEpoch
        var from = max(queuedAt.millisecondsSinceEpoch, end - MinuteStatistics.retainedMinutes * 60_000)
        minutes.withLock { minutes in
            var minute = minutes.removeValue(forKey: endedAt.minute) ?? MinuteStatistics()
            minute.tasks += 1
            minute.failures += hasFailed ? 1 : 0
            minute.tokens += min(usage?.totalTokens ?? 0, 1 << 32)
            minute.cost += Double(usage?.cost?.micros ?? 0)
            minute.durations[key, default: 0] += 1
            minutes[endedAt.minute] = minute
            while from < end {
                let to = min((from / 60_000 + 1) * 60_000, end)
                minutes[from / 60_000, default: MinuteStatistics()].waitingSeconds += Double(to - from) / 1_000
                from = to
            }
        }
    }

    /// Sends the last hour at intervals, until the task is cancelled.
    package func report(to cluster: OrchestraClient) async {
        let worker = UInt32.random(in: .min ... .max)
        while (try? await Task.sleep(for: StatisticsRecorder.interval)) != nil {
            let oldest = Timestamp.now.minute - MinuteStatistics.retainedMinutes
            let recent = minutes.withLock { minutes in
                minutes = minutes.filter { $0.key > oldest }
                return minutes
            }
            guard !recent.isEmpty else { continue }
            // The next report makes up for one that fails.
            _ = try? await cluster.grain(TaskStatistics.self, key: TaskStatistics.key)
                .send(TaskStatistics.Report(worker: worker, minutes: recent), timeout: .seconds(2))
        }
    }
}

extension OrchestraClient {
    /// Returns the statistics of all workers for each of the last 60 minutes, oldest first.
    package func taskStatistics() async throws(OrchestraError) -> [(start: Timestamp, statistics: MinuteStatistics)] {
        let known = try await grain(TaskStatistics.self, key: TaskStatistics.key).query(TaskStatistics.Read()).value
        let now = Timestamp.now.minute
        return (now - MinuteStatistics.retainedMinutes + 1...now).map {
            (Timestamp(millisecondsSinceEpoch: $0 * 60_000), known[$0] ?? MinuteStatistics())
        }
    }
}

extension Timestamp {
    fileprivate var minute: Int64 { millisecondsSinceEpoch / 60_000 }
}
