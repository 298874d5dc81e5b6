import OrchestraAvro
import OrchestraKafka
import Testing

@testable import OrchestraAvroRegistry
@testable import OrchestraCore
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// Tests damage detection in a cluster with one partition and one input topic. The input topic and the changelog both
/// end at offset 10.
struct ClusterManifestTests {
    private static let input = TopicPartition(topic: "orders", partition: 0)
    private static let changelog = TopicPartition(topic: Topics.state, partition: 0)
    private let inputs = ["orders"]
    private var manifest = ClusterManifest()
    private var kafka = TopicSnapshot()

    init() {
        for partition in [Self.input, Self.changelog] {
            kafka.topics[partition.topic] = TopicDescription(id: "old", partitionCount: 1)
            kafka.ends[partition] = 10
        }
        kafka.starts[Self.changelog] = 0
        kafka.policies[Topics.state] = "compact"
        manifest.layout = ClusterManifest.Layout(partitionCount: 1, inputs: inputs)
        manifest.record(kafka, inputs: inputs)
    }

    private var damage: [Damage] { manifest.damage(in: kafka, inputs: inputs) }

    private mutating func acceptLoss(of topic: String) {
        manifest.acceptLoss(of: topic, in: kafka, inputs: inputs, at: Timestamp(millisecondsSinceEpoch: 1_000))
        #expect(damage.isEmpty)
    }

    private func resume(from next: Int64?, resets: [String: Int64] = [:]) -> (offset: Int64?, resets: [String: Int64]) {
        let result = manifest.resume(
            partition: 0, offsets: next.map { ["orders": $0] }, resets: resets, starts: ["orders": 0])
        return (result.offsets["orders"] ?? next, result.resets)
    }

    @Test mutating func growthAndUnknownOffsetsAreNotDamage() {
        kafka.ends[Self.input] = 500
        kafka.ends[Self.changelog] = nil
        kafka.topics[Topics.state]?.partitionCount = 2
        #expect(damage.isEmpty)
        #expect(resume(from: 7).offset == 7)
    }

    @Test func aFirstStartThatCrashedAtAnyPointIsNotDamage() throws {
        var partial = ClusterManifest()
        #expect(partial.damage(in: TopicSnapshot(), inputs: inputs).isEmpty)
        for (key, value) in try manifest.changes(from: partial) {
            #expect(partial.damage(in: kafka, inputs: inputs).isEmpty)
            try partial.apply(key: key, value: value)
        }
        #expect(partial == manifest)
    }

    @Test(arguments: ["orders", Topics.state]) mutating func aDeletedOrRecreatedTopicIsDamage(topic: String) {
        kafka.topics[topic] = nil
        #expect(damage == [.missing(topic: topic)])
        kafka.topics[topic] = TopicDescription(id: "new", partitionCount: 1)
        kafka.ends[TopicPartition(topic: topic, partition: 0)] = 500
        #expect(damage == [.recreated(topic: topic)])
    }

    @Test mutating func aRecreatedInputIsReadFromItsBeginningOnce() {
        kafka.topics["orders"]?.id = "new"
        acceptLoss(of: "orders")
        let first = resume(from: 7)
        #expect(first.offset == 0)
        #expect(resume(from: 3, resets: first.resets).offset == 3)
        #expect(resume(from: 3, resets: resume(from: nil).resets).offset == 3)
    }

    @Test mutating func newRecordsDoNotHideATruncatedInput() {
        kafka.ends[Self.input] = 4
        manifest.recordTruncations(in: kafka)
        kafka.ends[Self.input] = 20
        #expect(damage == [.truncated(topic: "orders")])
    }

    @Test mutating func aTruncatedInputIsNotProcessedAgain() {
        kafka.ends[Self.input] = 4
        acceptLoss(of: "orders")
        #expect(resume(from: 7).offset == 4)
        #expect(resume(from: 2).offset == 2)
    }

    @Test(arguments: [true, false]) mutating func aTruncatedChangelogIsDamage(atStart: Bool) {
        if atStart { kafka.starts[Self.changelog] = 3 } else { kafka.ends[Self.changelog] = 9 }
        #expect(damage == [.truncated(topic: Topics.state)])
        acceptLoss(of: Topics.state)
        #expect(resume(from: 7).offset == 7)
    }

    @Test mutating func inputsAreNotReplayedAfterTheChangelogIsLost() {
        kafka.topics[Topics.state]?.id = "new"
        acceptLoss(of: Topics.state)
        #expect(resume(from: nil).offset == 10)
    }

    @Test mutating func aChangelogThatWasDeletedWithTheManifestIsDamage() {
        manifest = ClusterManifest()
        kafka.topics[Topics.state] = nil
        kafka.hasTasksWithoutState = true
        #expect(damage == [.missing(topic: Topics.state)])
    }

    @Test mutating func additionalInputPartitionsAreDamage() {
        kafka.topics["orders"]?.partitionCount = 2
        #expect(damage == [.partitionCountChanged(topic: "orders", recorded: 1, found: 2)])
    }

    @Test(arguments: ["delete", "compact,delete"]) mutating func aChangelogWithRetentionIsDamage(policy: String) {
        kafka.policies[Topics.state] = policy
        #expect(damage == [.notCompacted(topic: Topics.state, policy: policy)])
    }

    @Test mutating func aLateWriteDoesNotUndoAnAcceptedLoss() throws {
        let late = try manifest.changes(from: ClusterManifest())
        kafka.topics["orders"]?.id = "new"
        acceptLoss(of: "orders")
        for (key, value) in late { try manifest.apply(key: key, value: value) }
        #expect(damage.isEmpty)
    }

    @Test mutating func removedEntriesBecomeTombstones() throws {
        var reader = manifest
        reader.stoppedPartitions[0] = "stopped"
        reader.schemas[1] = RegisteredSchema(id: 1, subject: "orders-value", text: "\"long\"")
        for (key, value) in try manifest.changes(from: reader) { try reader.apply(key: key, value: value) }
        #expect(reader == manifest)
    }
}
