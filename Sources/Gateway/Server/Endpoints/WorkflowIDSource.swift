import OrchestraCore
import Synchronization

/// Generates ids for workflows that have no idempotency key. All ids of one short time window map to the same
/// partition, and the next window uses another partition.
///
/// As a result, workflows that start together share Kafka batches for their start events, states, tasks and results.
/// With random ids, each of those records would be a separate batch, and the cost of a log depends on the number of
/// batches. Kafka's sticky partitioner (KIP-480) does the same for records without a key.
final class WorkflowIDSource: Sendable {
    /// The length of a window. It spans several commits of a busy silo, so that each commit touches few partitions.
    static let windowMilliseconds: Int64 = 250
    /// The maximum number of ids in one window, so that a burst is spread across silos.
    static let maximumIDsPerWindow = 256

    private struct State {
        var rotation: PartitionRotation
        var window: Int64 = .min
        var count = 0
    }

    private let partitionCount: Int32
    private let state: Mutex<State>

    /// Creates a generator.
    ///
    /// - Parameters:
    ///   - partitionCount: The partition count of the start event topic. Values below 1 are treated as 1.
    ///   - first: The first partition to use. The default is random, so that gateways do not rotate in lockstep.
    init(partitionCount: Int32, first: Int32 = .random(in: 0 ... .max)) {
        self.partitionCount = max(partitionCount, 1)
        state = Mutex(State(rotation: PartitionRotation(count: partitionCount, first: first)))
    }

    /// Returns a new id. It is a version 7 UUID (RFC 9562), so ids sort by time.
    func next(now: Timestamp, using random: inout some RandomNumberGenerator) -> String {
        WorkflowIdentity.random(now: now, in: nextPartition(now), of: partitionCount, using: &random)
    }

    private func nextPartition(_ now: Timestamp) -> Int32 {
        let window = now.millisecondsSinceEpoch / WorkflowIDSource.windowMilliseconds
        return state.withLock { state in
            if window != state.window || state.count >= WorkflowIDSource.maximumIDsPerWindow {
                state.rotation.advance()
                state.window = window
                state.count = 0
            }
            state.count += 1
            return state.rotation.current
        }
    }
}
