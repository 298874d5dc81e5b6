import OrchestraKafka
import OrchestraTesting
import Testing

@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

@Suite struct StickyPartitionerTests {
    private func partitioner(_ count: Int32, singlesPerSecond: Int = 0) -> StickyPartitioner {
        StickyPartitioner(
            taskTopics: ["tasks", "tasks.gpu"], partitionCount: count, externalTopics: ["orders": 3],
            singlesPerSecond: singlesPerSecond)
    }

    @Test func alternatingPoolsEachUseAllTheirPartitions() {
        var spread = partitioner(8)
        spread.setPartitionCount(12, of: "tasks.gpu")
        var used: [String: Set<Int32>] = [:]
        for topic in (0..<24).map({ $0.isMultiple(of: 2) ? "tasks" : "tasks.gpu" }) {
            var batch = records(1, topic: topic)
            spread.place(&batch, at: .now)
            used[topic, default: []].insert(batch[0].partition)
        }
        #expect(used == ["tasks": Set(0..<8), "tasks.gpu": Set(0..<12)])
    }

    @Test func tasksAreDistributedSinglyAtALowRate() {
        var spread = partitioner(16, singlesPerSecond: 8)
        var batch = records(16)
        let start = ContinuousClock.now
        spread.place(&batch, at: start)
        #expect(Set(batch.prefix(8).map(\.partition)).count == 8)
        #expect(Set(batch.suffix(8).map(\.partition)).count == 1)
        spread.place(&batch, at: start + .seconds(1))
        #expect(Set(batch.prefix(8).map(\.partition)).count == 8)
    }

    @Test func externalTopicsArePartitionedByKey() {
        var spread = partitioner(16)
        var batch = records(20, topic: "orders")
        spread.place(&batch, at: .now)
        #expect(batch.map(\.partition) == batch.map { partition(forKey: $0.key ?? [], count: 3) })
    }

    private func records(_ count: Int, topic: String = "tasks") -> [ProducerRecord] {
        (0..<count).map { ProducerRecord(topic: topic, partition: 99, key: [UInt8($0 % 256)], value: []) }
    }

    /// Returns the partitions assigned to the tasks of consecutive transactions with the given sizes.
    private func partitions(_ sizes: [Int], of count: Int32) -> [[Int32]] {
        var spread = partitioner(count)
        return sizes.map { size in
            var batch = records(size)
            spread.place(&batch, at: .now)
            return batch.map(\.partition)
        }
    }

    @Test func smallTransactionUsesOnePartition() {
        let parts = partitions([1, StickyPartitioner.runLength, StickyPartitioner.runLength + 1, 3], of: 16)
        #expect(parts.map { Set($0).count } == [1, 1, 2, 1])
    }

    @Test func consecutiveTransactionsUseDifferentPartitions() {
        let parts = partitions([1, StickyPartitioner.runLength, 1, 2 * StickyPartitioner.runLength, 1], of: 16).flatMap
        { $0 }
        #expect(Set(parts).count == 6)
    }

    @Test func otherTopicsKeepTheirPartitions() {
        var spread = partitioner(16)
        var batch = records(3, topic: "state") + records(9) + records(2, topic: "task")
        spread.place(&batch, at: .now)
        #expect(batch.map(\.key) == (records(3) + records(9) + records(2)).map(\.key))
        #expect(batch.filter { $0.topic != "tasks" }.allSatisfy { $0.partition == 99 })
        #expect(batch.filter { $0.topic == "tasks" }.allSatisfy { (0..<16).contains($0.partition) })
    }
}
