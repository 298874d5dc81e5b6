internal import OrchestraCRdKafka
internal import OrchestraCore
internal import Synchronization

/// Applies the rebalances of a consumer group in an order that keeps offset commits valid.
///
/// - An assignment is applied before its event is returned, so fetching starts immediately.
/// - A revocation is applied when the reader requests more events, because its commits must remain valid until then. If
///   the reader does not return within `revocationTimeout`, the revocation is applied anyway, so that one stuck member
///   cannot block the group.
/// - A lost assignment is applied immediately, because no further commit can succeed.
final class GroupMembership: Sendable {
    /// A rebalance event from librdkafka.
    struct Change: Sendable {
        let isAssignment: Bool
        let partitions: [TopicPartition]

        init(_ event: OpaquePointer, _ names: ClusterNames) {
            isAssignment = rd_kafka_event_error(event) == RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS
            partitions =
                rd_kafka_event_topic_partition_list(event).map { list in
                    PartitionList.elements(of: list).map { TopicPartition($0, names) }
                } ?? []
        }
    }

    private struct State {
        var hasOpenRevocation = false
        var failure: KafkaError?
        var fatalFailure: KafkaError?
        var commits: [ObjectIdentifier: Commit] = [:]
    }

    let queue: WakingQueue
    private let client: ClientHandle
    private let revocationTimeout: Duration
    private let state = Mutex(State())

    init(client: ClientHandle, queue: WakingQueue, revocationTimeout: Duration) {
        self.client = client
        self.queue = queue
        self.revocationTimeout = revocationTimeout
    }

    var hasOpenRevocation: Bool { state.withLock { $0.hasOpenRevocation } }

    /// Applies a rebalance and returns the event for the reader. Call it on the client's thread.
    func apply(_ change: Change, _ handle: OpaquePointer) -> Result<GroupEvent, KafkaError> {
        if change.isAssignment {
            let code = PartitionList.with(change.partitions, names: client.names) { rd_kafka_assign(handle, $0) }
            guard code == RD_KAFKA_RESP_ERR_NO_ERROR else {
                return .failure(KafkaError(code, "assign partitions", on: client))
            }
            return .success(.assigned(change.partitions))
        }
        if rd_kafka_assignment_lost(handle) != 0 {
            rd_kafka_assign(handle, nil)
            return .success(.lost(change.partitions))
        }
        state.withLock { $0.hasOpenRevocation = true }
        client.setAlarm(at: .now + revocationTimeout) { [self] in acknowledgeRevocation($0) }
        return .success(.revoked(change.partitions))
    }

    /// Releases the revoked partitions so that the rebalance can continue. Call it on the client's thread.
    func acknowledgeRevocation(_ handle: OpaquePointer) {
        let wasOpen = state.withLock { state in
            defer { state.hasOpenRevocation = false }
            return state.hasOpenRevocation
        }
        client.cancelAlarm()
        if wasOpen { rd_kafka_assign(handle, nil) }
    }

    /// Stores a failure for the reader, unless librdkafka retries it automatically.
    ///
    /// - Returns: Whether the failure was stored.
    func recordFailure(_ failure: ConsumerFailure) -> Bool {
        guard let error = failure.error(on: client) else { return false }
        state.withLock { state in
            if error.kind == .fatal || error.kind == .fenced {
                state.fatalFailure = error
            } else {
                state.failure = error
            }
        }
        return true
    }

    /// Returns the stored failure. A fatal failure is returned by every call, and any other failure only once.
    func nextFailure() -> KafkaError? {
        state.withLock { state in
            defer { state.failure = nil }
            return state.fatalFailure ?? state.failure
        }
    }

    /// Sends an offset commit. The client's thread resumes `continuation` when the response arrives.
    func commit(
        _ offsets: [TopicPartition: Int64], _ continuation: CheckedContinuation<Result<Void, KafkaError>, Never>
    ) {
        let commit = Commit(membership: self, continuation: continuation)
        state.withLock { $0.commits[ObjectIdentifier(commit)] = commit }
        do {
            let code = try client.useWithMainQueue { handle, mainQueue in
                PartitionList.with(offsets, names: client.names) { list in
                    rd_kafka_commit_queue(
                        handle, list, mainQueue,
                        { _, code, _, opaque in
                            guard let opaque else { return }
                            Unmanaged<Commit>.fromOpaque(opaque).takeUnretainedValue().complete(code)
                        }, Unmanaged.passUnretained(commit).toOpaque())
                }
            }
            if code != RD_KAFKA_RESP_ERR_NO_ERROR { commit.complete(code) }
        } catch {
            finish(commit, .failure(error))
        }
    }

    /// Fails the commits that were still pending when the client was destroyed.
    func failCommits() {
        for commit in state.withLock({ Array($0.commits.values) }) {
            finish(commit, .failure(.closed(client.name)))
        }
    }

    /// Releases the partitions and leaves the group. Call it on the client's thread when the client closes.
    func leave(_ handle: OpaquePointer) {
        acknowledgeRevocation(handle)
        // Do not use `rd_kafka_consumer_close_queue` on this queue. Events that arrive after the close would prevent
        // the client from ever being destroyed. `rd_kafka_consumer_close` serves its own queue and discards any
        // remaining events. It returns within the session timeout even if the coordinator is unavailable.
        queue.destroy { rd_kafka_consumer_close(handle) }
    }

    fileprivate func finish(_ commit: Commit, _ outcome: Result<Void, KafkaError>) {
        let isFirst = state.withLock { $0.commits.removeValue(forKey: ObjectIdentifier(commit)) != nil }
        if isFirst { commit.continuation.resume(returning: outcome) }
    }

    fileprivate func failure(_ code: rd_kafka_resp_err_t) -> KafkaError {
        KafkaError(code, "commit offsets", on: client)
    }
}

/// A pending offset commit. `GroupMembership` retains it until the response arrives, because librdkafka holds only its
/// address.
private final class Commit: Sendable {
    private unowned let membership: GroupMembership
    let continuation: CheckedContinuation<Result<Void, KafkaError>, Never>

    init(membership: GroupMembership, continuation: CheckedContinuation<Result<Void, KafkaError>, Never>) {
        self.membership = membership
        self.continuation = continuation
    }

    func complete(_ code: rd_kafka_resp_err_t) {
        // Committing offsets that are already committed is not an error.
        let isDone = code == RD_KAFKA_RESP_ERR_NO_ERROR || code == RD_KAFKA_RESP_ERR__NO_OFFSET
        membership.finish(self, isDone ? .success(()) : .failure(membership.failure(code)))
    }
}
