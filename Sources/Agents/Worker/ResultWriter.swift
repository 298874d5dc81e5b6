import Logging
import Metrics
import OrchestraAgents
import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraKafka
import OrchestraKernel
import OrchestraRecords
import Synchronization

/// Publishes results and dead letters, and returns only when they are acknowledged.
///
/// If the broker is unavailable, the writer retries with backoff. Duplicate results are harmless, because the workflow
/// ignores them. The writer replaces a producer that has failed permanently.
final class ResultWriter: Sendable {
    /// The maximum number of bytes of a record's value that a dead letter keeps: 16 KiB.
    static let maximumPayload = 16 << 10

    private let configuration: AgentWorkerConfiguration
    private let codec: RecordCodec
    private let resultPartitions: Int32
    private let letterPartitions: Int32
    /// The dead-letter counter. It is created at startup, because a rate can only be computed after a sample of zero.
    private let deadLetters: Counter
    private let logger: Logger
    private let producer: Mutex<Producer>

    /// Creates a writer with its own producer.
    ///
    /// - Throws: ``KafkaError`` with `badConfiguration` if the Kafka configuration is invalid.
    init(
        _ configuration: AgentWorkerConfiguration, codec: RecordCodec, resultPartitions: Int32, letterPartitions: Int32,
        metrics: any MetricsFactory = MetricsSystem.factory, logger: Logger
    ) throws(KafkaError) {
        self.configuration = configuration
        self.codec = codec
        self.resultPartitions = resultPartitions
        self.letterPartitions = letterPartitions
        deadLetters = Counter(label: AgentTelemetry.Name.deadLetters, factory: metrics)
        self.logger = logger
        producer = Mutex(try Producer(configuration.kafka, logger: logger))
    }

    /// Publishes a result and, if the task failed, its dead letter.
    func write(_ result: AgentResult, letter: DeadLetter?) async throws(TaskAbandoned) {
        var records = [record(of: result)]
        if let letter { records += self.record(of: letter, key: Bytes(result.workflowId.utf8)).map { [$0] } ?? [] }
        try await send(records)
    }

    /// Publishes the dead letter of a record that is not a valid task.
    func write(_ letter: DeadLetter, key: Bytes?) async throws(TaskAbandoned) {
        guard let record = record(of: letter, key: key) else { return }
        try await send([record])
    }

    func close() async {
        await producer.withLock { $0 }.close(timeout: .seconds(5))
    }

    private func record(of result: AgentResult) -> ProducerRecord {
        let key = Bytes(result.workflowId.utf8)
        var bytes = encode(result)
        if bytes.count > configuration.maximumResultSize {
            bytes = encode(
                result.failed(
                    "The result has \(bytes.count) bytes, but the limit is \(configuration.maximumResultSize)."))
        }
        return ProducerRecord(
            topic: configuration.resultsTopic, partition: partition(forKey: key, count: resultPartitions), key: key,
            value: bytes)
    }

    private func record(of letter: DeadLetter, key: Bytes?) -> ProducerRecord? {
        // Truncate the key, because an invalid key could be as large as a whole record.
        let key = key?.prefix(GrainID.maximumKeyLength)
        let values = [
            ("orchestra.topic", letter.topic), ("orchestra.partition", "\(letter.partition)"),
            ("orchestra.offset", "\(letter.offset)"), ("orchestra.code", letter.code),
            ("orchestra.reason", letter.reason), ("orchestra.attempts", "\(letter.attempts)"),
            ("orchestra.node", letter.node),
        ]
        let place =
            key.map { partition(forKey: $0, count: letterPartitions) } ?? letter.partition % letterPartitions
        return ProducerRecord(
            topic: configuration.deadLettersTopic, partition: place, key: key, value: encode(letter),
            headers: values.map { RecordHeader(name: $0.0, value: Bytes($0.1.utf8)) })
    }

    private func encode(_ record: some AvroRecord) -> Bytes {
        do {
            return try codec.encode(record)
        } catch {
            // The worker registers these types before it consumes its first record.
            preconditionFailure("\(type(of: record).avroName) cannot be encoded: \(error)")
        }
    }

    /// Returns when all records are acknowledged.
    private func send(_ records: [ProducerRecord]) async throws(TaskAbandoned) {
        var pending = records
        var backoff = Backoff()
        while true {
            let producer = producer.withLock { $0 }
            let outcomes = await producer.send(pending)
            var failed: [ProducerRecord] = []
            for (record, outcome) in zip(pending, outcomes) {
                switch outcome {
                case .success: if record.topic == configuration.deadLettersTopic { deadLetters.increment() }
                case .failure(let error):
                    if let record = recordToRetry(record, after: error, on: producer) { failed.append(record) }
                }
            }
            guard !failed.isEmpty else { return }
            pending = failed
            try await backoff.wait()
        }
    }

    /// Returns the record to retry after an error, or `nil` if the record can never be written.
    private func recordToRetry(
        _ record: ProducerRecord, after error: KafkaError, on broken: Producer
    ) -> ProducerRecord? {
        logger.log(
            level: error.level(.warning), "Failed to write a result",
            metadata: ["topic": "\(record.topic)", "error": "\(error)"])
        switch error.kind {
        case .tooLarge:
            // This happens only if the topic's size limit was lowered below the worker's own limit.
            guard record.topic == configuration.resultsTopic, let value = record.value,
                let result = try? codec.decodeIfKnown(AgentResult.self, from: value), result.outcome == .succeeded
            else {
                logger.error("Dropped a record that is too large for its topic", metadata: ["error": "\(error)"])
                return nil
            }
            var small = record
            small.value = encode(result.failed("The result is larger than the topic \(record.topic) allows."))
            return small
        case .fatal, .fenced, .closed:
            replace(broken)
            return record
        default:
            return record
        }
    }

    private func replace(_ broken: Producer) {
        producer.withLock { producer in
            guard producer === broken else { return }
            do {
                producer = try Producer(configuration.kafka, logger: logger)
            } catch {
                logger.error("Failed to create a new producer", metadata: ["error": "\(error)"])
            }
        }
    }
}

extension AgentResult {
    /// Returns a failed result for the same task. It omits the outputs to stay small.
    fileprivate func failed(_ reason: String) -> AgentResult {
        var result = self
        result.outcome = .failed
        result.output = ""
        result.functions = []
        result.error = reason
        return result
    }
}
