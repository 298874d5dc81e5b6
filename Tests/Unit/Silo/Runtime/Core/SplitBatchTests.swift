import DequeModule
import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraSilo
import Testing

@Suite struct SplitBatchTests {
    /// If the partition stops serving after the first part of a split batch commits, the remaining commands must still
    /// get a response.
    @Test func remainingCommandsOfSplitBatchGetResponses() throws {
        var partition = Partition(0, knownTypes: [], limits: GrainLimits())
        let calls = try ["a", "b"].map { id in
            PendingCall(
                GrainCallRequest(
                    requestID: id, grain: try GrainID(type: "counter", key: "x"), kind: .command, method: "Add",
                    payload: [], timeLeft: .seconds(10)), deadline: .now.advanced(by: .seconds(10)))
        }
        partition.inFlight = calls
        var rest = Batch()
        rest.calls = [calls[1]]
        partition.pending.append(rest)
        _ = partition.publishPositions(of: Batch(), at: .now)
        partition.endService().send()
        #expect(!calls[0].isAnswered && calls[1].isAnswered)
    }

    /// Otherwise the next part would commit an offset past the record, and the record would never be processed.
    @Test func noPartOvertakesARecordThatWaitsForItsSchema() {
        var partition = Partition(0, knownTypes: [], limits: GrainLimits())
        let place = TopicPartition(topic: "orders", partition: 0)
        for offset: Int64 in 0...1 {
            var part = Batch()
            part.events = [
                .record(
                    ConsumedRecord(
                        topicPartition: place, offset: offset, timestamp: Timestamp(millisecondsSinceEpoch: 0),
                        key: [], value: []))
            ]
            partition.pending.append(part)
        }
        let start = ContinuousClock.now
        func next(after seconds: Int) -> Batch? {
            let now = Now(instant: start + .seconds(seconds), wall: Timestamp(millisecondsSinceEpoch: 0))
            guard case .run(let part) = partition.next(at: now) else { return nil }
            return part
        }
        var first = next(after: 0) ?? Batch()
        #expect(first.positions(from: [:]) == ["orders": 1])
        partition.requeue(&first, from: 0, at: start)
        #expect(first.events.isEmpty)
        #expect(next(after: 0) == nil, "the partition backs off before retrying the registry")
        #expect(next(after: 2)?.positions(from: [:]) == ["orders": 1])
        #expect(next(after: 2)?.positions(from: [:]) == ["orders": 2])
    }
}
