package import Logging
internal import OrchestraCRdKafka
internal import OrchestraCore

/// Commits offsets for a consumer group on behalf of a reader that is not a member, so that monitoring tools can show
/// the group's lag.
///
/// `AlterConsumerGroupOffsets` would have the same effect, but librdkafka 2.0.2 aborts the process if the group
/// coordinator does not respond to that request in time.
package final class GroupOffsetWriter: Sendable {
    private let client: ClientHandle

    /// Creates a writer.
    ///
    /// - Parameter groupID: The id of the group, which must have no members.
    /// - Throws: ``KafkaError`` with `badConfiguration` if the Kafka configuration is invalid.
    package init(_ configuration: KafkaConfiguration, groupID: String, logger: Logger) throws(KafkaError) {
        var fixed = ClientConfiguration.consumerFixed
        fixed["group.id"] = configuration.names.prefix + groupID
        // This client never joins the group. The session timeout only limits how long closing waits for a commit whose
        // coordinator is unavailable.
        fixed["session.timeout.ms"] = "1000"
        var properties = ClientConfiguration(
            configuration, role: .consumer,
            defaults: ["statistics.interval.ms": "0", "heartbeat.interval.ms": "300"], fixed: fixed)
        properties.leavesGroup = false
        properties.events = RD_KAFKA_EVENT_OFFSET_COMMIT
        client = try ClientHandle(properties, name: "\(configuration.clientID)/\(groupID)/offsets", logger: logger)
    }

    deinit {
        client.beginClosing()
    }

    /// Commits offsets for the group.
    ///
    /// - Parameters:
    ///   - offsets: The next offset to read in each partition.
    ///   - timeout: How long to wait for the group coordinator. librdkafka itself would wait indefinitely.
    /// - Throws: ``KafkaError`` with one of these kinds:
    ///   - `timedOut`, in which case the offsets may still be committed later.
    ///   - `fenced` if the group has members.
    ///   - `closed` if the writer was closed or the task was cancelled.
    ///   - `retriable`, `unknownTopic` or `fatal`.
    package func commit(_ offsets: [TopicPartition: Int64], timeout: Duration) async throws(KafkaError) {
        guard !offsets.isEmpty else { return }
        let commit = try OffsetCommit(offsets, client: client)
        let outcome = await withTimeout(timeout) { await commit.outcome() }
        guard let outcome else {
            throw Task.isCancelled ? .closed(client.name) : commit.error(RD_KAFKA_RESP_ERR__TIMED_OUT)
        }
        try outcome.get()
    }

    /// Waits for pending commits and closes the writer. Later commits fail with `closed`.
    package func close() async {
        await client.close()
    }
}

/// A pending offset commit.
private final class OffsetCommit: Sendable {
    private let client: ClientHandle
    private let responses: WakingQueue

    init(_ offsets: [TopicPartition: Int64], client: ClientHandle) throws(KafkaError) {
        self.client = client
        let handle = try client.enter()
        let queue: OpaquePointer = rd_kafka_queue_new(handle)
        responses = WakingQueue(queue, name: client.name)
        let code = PartitionList.with(offsets, names: client.names) {
            rd_kafka_commit_queue(handle, $0, queue, nil, nil)
        }
        // If this throws, `deinit` destroys the queue and releases the client.
        guard code == RD_KAFKA_RESP_ERR_NO_ERROR else { throw error(code) }
    }

    deinit {
        responses.destroy()
        client.leave()
    }

    func outcome() async -> Result<Void, KafkaError> {
        while true {
            responses.arm()
            var code: rd_kafka_resp_err_t?
            responses.poll { event in
                code = rd_kafka_event_error(event)
                return false
            }
            switch code {
            case RD_KAFKA_RESP_ERR_NO_ERROR: return .success(())
            case let code?: return .failure(error(code))
            case nil: break
            }
            do throws(KafkaError) { try await responses.wait() } catch { return .failure(error) }
        }
    }

    func error(_ code: rd_kafka_resp_err_t) -> KafkaError {
        KafkaError(code, "commit the offsets of a consumer group", on: client)
    }
}
