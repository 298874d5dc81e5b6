import Logging
import OrchestraKafka
import OrchestraTestSupport
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

@Suite(.timeLimit(.minutes(5)))
struct GroupOffsetsTests {
    private let told = Locked<[[TopicPartition: Int64]]>([])
    private let failures = Locked(0)

    /// Creates a `GroupOffsets` whose first `failures` commits fail.
    private func make(interval: Duration = .seconds(5)) -> GroupOffsets {
        let told = told
        let failures = failures
        return GroupOffsets(interval: interval, clocks: .system, logger: quiet, on: QueueExecutor.tests) {
            offsets throws(KafkaError) in
            let fails = failures.use { failures in
                failures -= 1
                return failures >= 0
            }
            if fails {
                throw KafkaError(kind: .timedOut, name: "_TIMED_OUT", message: "the coordinator is unavailable")
            }
            told.use { $0.append(offsets) }
        }
    }

    private func place(_ partition: Int32) -> TopicPartition { TopicPartition(topic: "in", partition: partition) }

    @Test func commitsLatestOffsetsOnce() async {
        let offsets = make()
        await offsets.note([place(1): 10])
        await offsets.note([place(1): 11, place(2): 20])
        await offsets.note([:])
        await offsets.report()
        await offsets.report()
        #expect(told.value == [[place(1): 11, place(2): 20]])
        await offsets.note([place(2): 21])
        await offsets.report()
        #expect(told.value.last == [place(2): 21])
    }

    @Test func retriesFailedCommitWithNewestOffsets() async {
        failures.use { $0 = 2 }
        let offsets = make()
        await offsets.note([place(1): 10, place(2): 20])
        await offsets.report()
        await offsets.note([place(1): 11])
        await offsets.report()
        #expect(told.value.isEmpty)
        await offsets.report()
        #expect(told.value == [[place(1): 11, place(2): 20]])
    }

    @Test func commitsPeriodically() async throws {
        let offsets = make(interval: .milliseconds(5))
        // `run()` returns only when it is cancelled.
        let task = Task { await offsets.run() }
        for offset in Int64(1)...3 {
            await offsets.note([place(1): offset])
            try await eventually("the offset is committed") { told.value.last == [place(1): offset] }
        }
        task.cancel()
        await task.value
    }
}
