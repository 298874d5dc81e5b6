import OrchestraCore
import Synchronization

/// Makes the ids of workflows that have no key. Those of one moment lie in one partition, then in the next.
///
/// So what happens to workflows that began together is written together: their start events are one batch, so are their
/// states, and agents find their tasks and write their results side by side. With ids at random each of these would be a
/// batch of its own in some partition, and the number of batches is what a log costs. (Kafka's producers do the same with
/// records that have no key, for the same reason: KIP-480.)
final class WorkflowIDSource: Sendable {
    /// How long ids lie in one partition: several commits of a busy silo, so that each has few partitions.
    static let stretchMilliseconds: Int64 = 250
    /// How many ids a stretch has at most, so that a burst is shared among the silos.
    static let maximumIDsOfStretch = 256

    private struct State {
        var rotation: PartitionRotation
        var stretch: Int64 = .min
        var count = 0
    }

    private let partitionCount: Int32
    private let state: Mutex<State>

    /// - Parameters:
    ///   - partitionCount: of the topic of start events; less than 1 counts as 1.
    ///   - first: the partition to begin with. Default: any, so that gateways do not go in step.
    init(partitionCount: Int32, first: Int32 = .random(in: 0 ... .max)) {
        self.partitionCount = max(partitionCount, 1)
        state = Mutex(State(rotation: PartitionRotation(count: partitionCount, first: first)))
    }

    /// A new id: a UUID of version 7 (RFC 9562), so that ids sort by time.
    func next(now: Timestamp, using random: inout some RandomNumberGenerator) -> String {
        WorkflowIdentity.random(now: now, in: takePartition(now), of: partitionCount, using: &random)
    }

    private func takePartition(_ now: Timestamp) -> Int32 {
        let stretch = now.millisecondsSinceEpoch / WorkflowIDSource.stretchMilliseconds
        return state.withLock { state in
            if stretch != state.stretch || state.count >= WorkflowIDSource.maximumIDsOfStretch {
                state.rotation.advance()
                state.stretch = stretch
                state.count = 0
            }
            state.count += 1
            return state.rotation.current
        }
    }
}
