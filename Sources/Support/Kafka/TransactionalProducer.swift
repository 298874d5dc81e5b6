package import Logging
internal import OrchestraCRdKafka
internal import OrchestraCore
internal import Synchronization

/// A producer that writes batches of records atomically.
///
/// A successful commit also proves ownership. Of all producers with the same transactional id, only the one that
/// initialized last can commit.
///
/// Consumer group offsets cannot be part of a transaction. In all librdkafka versions so far,
/// `rd_kafka_send_offsets_to_transaction` ignores its timeout and blocks while the group coordinator is unavailable
/// (librdkafka issue 5456). That would block every caller that waits for a commit. For exactly-once processing, write
/// the input offsets as a record in the batch. Use ``GroupOffsetWriter`` to publish them for monitoring tools.
///
/// Call ``initialize(timeout:)`` once, and then call ``commit(_:)`` for one batch at a time. `TransactionMachine`
/// defines the states and transitions. The client's thread makes all librdkafka calls. Because that thread also serves
/// the delivery reports, a commit does not wait for librdkafka's 10 ms polling interval.
package final class TransactionalProducer: Sendable {
    private let client: ClientHandle
    private let transactions: Transactions

    /// Creates a producer. It does not fence other producers until ``initialize(timeout:)`` is called.
    ///
    /// - Parameters:
    ///   - transactionalID: The identity of this producer across restarts.
    ///   - transactionTimeout: The time after which the broker aborts an abandoned transaction. It is also the timeout
    ///     of ``commit(_:)``. The default is only 10 seconds, because an open transaction blocks the consumers of every
    ///     partition that it has written to.
    /// - Throws: ``KafkaError`` with `badConfiguration` if the Kafka configuration is invalid.
    package init(
        _ configuration: KafkaConfiguration, transactionalID: String, transactionTimeout: Duration = .seconds(10),
        logger: Logger
    ) throws(KafkaError) {
        let milliseconds = max(1000, transactionTimeout.wholeMilliseconds)
        let properties = ClientConfiguration(
            configuration, role: .producer,
            defaults: [
                "linger.ms": "0",
                "message.timeout.ms": "\(milliseconds)",
                "socket.timeout.ms": "\(max(1000, milliseconds - 100))",
            ],
            fixed: [
                "enable.idempotence": "true",
                "transactional.id": configuration.names.prefix + transactionalID,
                "transaction.timeout.ms": "\(milliseconds)",
                "statistics.interval.ms": "\(ProducerIDObserver.intervalMilliseconds)",
            ])
        let deliveries = DeliveryCounter()
        let producerID = ProducerIDObserver()
        client = try ClientHandle(
            properties, name: "\(configuration.clientID)/\(transactionalID)", logger: logger,
            onDelivery: { deliveries.count($0) }, onStatistics: { producerID.handleStatistics($0) })
        transactions = Transactions(
            client: client, deliveries: deliveries, producerID: producerID, transactionalID: transactionalID,
            timeout: .milliseconds(milliseconds),
            maximumRecordSize: properties.value(of: "message.max.bytes").flatMap { Int($0) } ?? .max)
    }

    deinit {
        client.beginClosing(finally: { [transactions] _ in transactions.close() })
    }

    /// Whether a batch can be committed now.
    package var isUsable: Bool { transactions.phase == .ready }

    /// Acquires the transactional id, which fences the previous owner and aborts its open transaction.
    ///
    /// The call waits while the coordinator completes that abort.
    ///
    /// - Parameter timeout: How long to keep retrying.
    /// - Throws: ``KafkaError`` with one of these kinds:
    ///   - `timedOut` or `retriable`, after which the call can be retried.
    ///   - `fenced` if an even newer producer has acquired the id.
    ///   - `fatal` or `closed`.
    package func initialize(timeout: Duration) async throws(KafkaError) {
        try await client.run { [transactions] in transactions.initialize($0, timeout: timeout) }
    }

    /// Commits one batch. An empty batch sends no request, so it does not prove ownership.
    ///
    /// - Throws: ``KafkaError`` with one of these kinds:
    ///   - `abortable` if the transaction was aborted cleanly. No record is visible, and the batch can be retried.
    ///   - `tooLarge` or `unknownTopic`. No record is visible, and the batch must change before it is retried.
    ///   - `fenced` or `fatal` if the batch was definitely not committed and this producer is unusable.
    ///   - `outcomeUnknown` if the batch may have been committed. This producer is unusable.
    ///   - `retriable` if the producer is busy or not initialized.
    ///   - `closed`.
    package func commit(_ records: [ProducerRecord]) async throws(KafkaError) {
        guard !records.isEmpty else { return }
        try await client.run { [transactions] in transactions.commit($0, records) }
    }

    /// Refreshes the producer's metadata of a topic, so that it can write to partitions that were added.
    ///
    /// - Returns: The number of partitions, or `nil` if the broker has not reported it within a second.
    package func refreshPartitionCount(of topic: String) async -> Int32? {
        try? await client.run { [client] handle throws(KafkaError) in
            try Metadata.partitionCount(of: topic, handle, client, timeoutMilliseconds: 1_000)
        }
    }

    /// Waits for a commit in progress and closes the producer. The next owner's `initialize` aborts any open
    /// transaction.
    package func close() async {
        await client.close(finally: { [transactions] _ in transactions.close() })
    }
}

/// Counts the delivery reports of the current transaction. A failed report has a more specific error than the commit.
private final class DeliveryCounter: Sendable {
    private struct State {
        var delivered = 0
        var firstFailure: (code: rd_kafka_resp_err_t, context: String)?
    }

    private let state = Mutex(State())

    func reset() { state.withLock { $0 = State() } }

    func count(_ message: UnsafePointer<rd_kafka_message_t>) {
        let code = message.pointee.err
        state.withLock { state in
            guard code != RD_KAFKA_RESP_ERR_NO_ERROR else {
                state.delivered += 1
                return
            }
            // A record that was purged because another record failed does not reveal the cause.
            guard state.firstFailure == nil, code != RD_KAFKA_RESP_ERR__PURGE_QUEUE else { return }
            let topic = String(cString: rd_kafka_topic_name(message.pointee.rkt))
            state.firstFailure = (
                code, "send a record of \(message.pointee.len) bytes for \(topic)[\(message.pointee.partition)]"
            )
        }
    }

    var delivered: Int { state.withLock { $0.delivered } }
    func failure(on client: ClientHandle) -> KafkaError? {
        state.withLock { $0.firstFailure }.map { KafkaError($0.code, $0.context, on: client) }
    }
}

/// Drives a `TransactionMachine` with librdkafka's blocking calls. Use everything except ``phase`` only on the client's
/// thread.
private final class Transactions: Sendable {
    private struct Step {
        var context: String
        var deadline: ContinuousClock.Instant
        var expected: Int
    }

    private let client: ClientHandle
    private let deliveries: DeliveryCounter
    private let producerID: ProducerIDObserver
    private let topics: TopicHandles
    private let timeout: Duration
    private let maximumRecordSize: Int
    private let machine: Mutex<TransactionMachine>
    /// The cached partition counts. A topic's count never decreases.
    private let partitionCounts = Mutex<[String: Int32]>([:])

    init(
        client: ClientHandle, deliveries: DeliveryCounter, producerID: ProducerIDObserver, transactionalID: String,
        timeout: Duration, maximumRecordSize: Int
    ) {
        self.client = client
        self.deliveries = deliveries
        self.producerID = producerID
        topics = TopicHandles(client.names)
        self.timeout = timeout
        self.maximumRecordSize = maximumRecordSize
        machine = Mutex(TransactionMachine(transactionalID: transactionalID))
    }

    var phase: TransactionMachine.Phase { machine.withLock { $0.phase } }

    func close() {
        topics.destroyAll()
        machine.withLock { if $0.phase != .closed { $0.enter(.closed) } }
    }

    func initialize(_ handle: OpaquePointer, timeout: Duration) -> Result<Void, KafkaError> {
        let error = machine.withLock { machine -> KafkaError? in
            if machine.phase == .ready { return nil }
            if machine.phase != .created { return machine.errorIfNotReady() }
            machine.enter(.initializing)
            return nil
        }
        if let error { return .failure(error) }
        guard phase == .initializing else { return .success(()) }
        let deadline = ContinuousClock.now + timeout
        // Prefetch metadata, or the first transaction would take up to a second. If this fails, the next call fails
        // too.
        if let counts = try? Metadata.allPartitionCounts(
            handle, client, timeoutMilliseconds: Admin.milliseconds(until: deadline))
        {
            partitionCounts.withLock { $0 = counts }
        }
        return perform(
            handle, step: Step(context: "initialize the transactional producer", deadline: deadline, expected: 0)
        ) {
            rd_kafka_init_transactions(handle, Admin.milliseconds(until: deadline))
        }.map { enter(.ready) }
    }

    func commit(_ handle: OpaquePointer, _ records: [ProducerRecord]) -> Result<Void, KafkaError> {
        if let error = machine.withLock({ $0.errorIfNotReady() }) { return .failure(error) }
        let deadline = ContinuousClock.now + timeout
        if let error = check(handle, records, deadline: deadline) { return .failure(error) }
        deliveries.reset()
        let step = Step(context: "commit the transaction", deadline: deadline, expected: records.count)
        return perform(handle, step: step) { rd_kafka_begin_transaction(handle) }
            .flatMap {
                enter(.inTransaction)
                return produce(handle, records: records, step: step)
            }
            .flatMap {
                enter(.committing)
                return perform(handle, step: step) {
                    rd_kafka_commit_transaction(handle, Admin.milliseconds(until: deadline))
                }
            }
            .map { enter(.ready) }
    }

    /// Returns an error if a record can never be written. It runs before the transaction begins.
    ///
    /// The check works around two problems in librdkafka 2.0.2. First, it waits for an unknown topic until the
    /// transaction times out. Second, an immediate abort does not notify the coordinator about partitions that are
    /// still being added to the transaction. That transaction then stays open until it times out, which fences its own
    /// producer.
    private func check(
        _ handle: OpaquePointer, _ records: [ProducerRecord], deadline: ContinuousClock.Instant
    ) -> KafkaError? {
        // A transaction has many records for few topics, so a linear search is faster than a dictionary lookup.
        var known: [(topic: String, partitions: Int32)] = []
        for record in records {
            guard record.size <= maximumRecordSize else {
                return KafkaError(
                    RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, "send \(record)",
                    detail: "message.max.bytes is \(maximumRecordSize)", on: client)
            }
            if known.contains(where: { $0.topic == record.topic && record.partition < $0.partitions }) { continue }
            if let count = partitionCounts.withLock({ $0[record.topic] }), record.partition < count {
                known.append((record.topic, count))
                continue
            }
            do throws(KafkaError) {
                let count = try Metadata.partitionCount(
                    of: record.topic, handle, client, timeoutMilliseconds: Admin.milliseconds(until: deadline))
                partitionCounts.withLock { $0[record.topic] = count }
                guard let count, (0..<count).contains(record.partition) else {
                    return KafkaError(
                        RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART, "send \(record)",
                        detail: count.map { "the topic has \($0) partitions" } ?? "the topic does not exist", on: client
                    )
                }
            } catch {
                // The transaction has not begun, so there is nothing to clean up.
                return error.kind == .fatal ? error : error.with(.abortable)
            }
        }
        return nil
    }

    private func produce(
        _ handle: OpaquePointer, records: [ProducerRecord], step: Step
    ) -> Result<Void, KafkaError> {
        for record in records {
            var code = record.produce(to: handle, topics: topics, opaque: nil)
            // The batch is larger than librdkafka's queue. Serving delivery reports drains the queue.
            while code == RD_KAFKA_RESP_ERR__QUEUE_FULL, ContinuousClock.now < step.deadline {
                rd_kafka_poll(handle, 10)
                code = record.produce(to: handle, topics: topics, opaque: nil)
            }
            guard code != RD_KAFKA_RESP_ERR_NO_ERROR else { continue }
            let failure = currentFailure(handle, code: code, record: record)
            // Before aborting, let librdkafka finish adding partitions to the transaction. See `check`.
            if !failure.isFatal { rd_kafka_flush(handle, 2000) }
            if let outcome = handleFailure(handle, failure: failure, step: step) { return outcome }
        }
        return .success(())
    }

    /// Classifies the rejection of a record. It requires an abort, unless librdkafka has had a fatal error.
    private func currentFailure(
        _ handle: OpaquePointer, code: rd_kafka_resp_err_t, record: ProducerRecord
    ) -> CallFailure {
        let (fatal, errorText) = withErrorText { text, size in rd_kafka_fatal_error(handle, text, size) }
        if fatal != RD_KAFKA_RESP_ERR_NO_ERROR {
            return CallFailure(code: fatal, message: "\(record): \(errorText)", isFatal: true)
        }
        return CallFailure(
            code: code, message: "\(record): \(String(cString: rd_kafka_err2str(code)))", requiresAbort: true)
    }

    /// Retries a call until it succeeds or the state machine returns an error.
    private func perform(
        _ handle: OpaquePointer, step: Step, call: () -> OpaquePointer?
    ) -> Result<Void, KafkaError> {
        var backoff = Backoff(minimum: .milliseconds(10), maximum: .milliseconds(320))
        while let failure = CallFailure(consuming: call()) {
            if let outcome = handleFailure(handle, failure: failure, step: step) { return outcome }
            // Serve callbacks during the backoff before the next attempt.
            rd_kafka_poll(handle, Int32(backoff.next().wholeMilliseconds))
        }
        return .success(())
    }

    /// Handles a failed call, and aborts the transaction if the state machine requires it.
    ///
    /// - Returns: The outcome of the transaction, or `nil` if the call should be retried.
    private func handleFailure(
        _ handle: OpaquePointer, failure: CallFailure, step: Step
    ) -> Result<Void, KafkaError>? {
        let code = failure.isFatal ? fatalCode(handle) ?? failure.code : failure.code
        var error = KafkaError(code, step.context, detail: failure.message, on: client)
        if failure.requiresAbort, let cause = deliveries.failure(on: client) { error = cause }
        let allDelivered = deliveries.delivered == step.expected
        let canRetry = ContinuousClock.now < step.deadline
        let directive = machine.withLock {
            $0.failed(failure, error: error, canRetry: canRetry, allDelivered: allDelivered)
        }
        switch directive {
        case .retry: return nil
        case .stop(let error): return .failure(error)
        case .abort(let error):
            let before = producerID.known(handle)
            let abortStep = Step(context: "abort the transaction", deadline: .now + timeout, expected: step.expected)
            return perform(handle, step: abortStep) {
                rd_kafka_abort_transaction(handle, Admin.milliseconds(until: abortStep.deadline))
            }
            .mapError { $0.addingAbortCause(error) }
            .flatMap {
                let after = producerID.current(handle)
                return .failure(machine.withLock { $0.aborted(error, from: before, to: after) })
            }
        }
    }

    /// Returns the client's first fatal error. Later errors only indicate that a fatal error has occurred.
    private func fatalCode(_ handle: OpaquePointer) -> rd_kafka_resp_err_t? {
        let code = rd_kafka_fatal_error(handle, nil, 0)
        return code == RD_KAFKA_RESP_ERR_NO_ERROR ? nil : code
    }

    private func enter(_ phase: TransactionMachine.Phase) {
        machine.withLock { $0.enter(phase) }
    }
}
