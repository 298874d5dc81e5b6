import Metrics
import NIOCore
import OrchestraCore

extension BrokerCore {
    /// Handles Produce. Validates and appends each partition's batch, and responds once all batches are durable.
    func produce(_ request: ProduceRequest, _ context: RequestContext) {
        let now = now
        var response = ProduceResponse()
        response.topics.reserveCapacity(request.topics.count)
        for topic in request.topics {
            var result = ProduceTopicResult(name: topic.name)
            result.partitions.reserveCapacity(topic.partitions.count)
            for partition in topic.partitions {
                result.partitions.append(
                    produce(partition, topic: topic.name, request: request, version: context.version, now: now))
            }
            response.topics.append(result)
        }
        checkLoad()
        guard request.acks != 0 else {
            context.completeWithoutResponse()
            return
        }
        committer.whenDurable { context.respond(response) }
    }

    private func produce(
        _ partition: ProducePartition, topic name: String, request: ProduceRequest, version: Int16, now: Timestamp
    ) -> ProducePartitionResult {
        func rejected(_ error: KafkaErrorCode, _ message: String? = nil) -> ProducePartitionResult {
            metrics.rejectedBatches.increment()
            return ProducePartitionResult(index: partition.index, error: error, errorMessage: message)
        }
        guard (-1...1).contains(request.acks) else { return rejected(.invalidRequiredAcks) }
        guard let topic = catalog.byName[name], let log = catalog.log(name, partition.index) else {
            return rejected(.unknownTopicOrPartition)
        }
        guard case .slice(let slice) = partition.records, slice.readableBytes > 0 else {
            return rejected(.invalidRecord, "The request has no record batch for this partition.")
        }
        var batch: RecordBatch
        do throws(InvalidBatch) {
            batch = try RecordBatch.validated(
                slice,
                requirements: .init(
                    maximumBytes: topic.configuration.maximumMessageBytes,
                    requiresKeys: topic.configuration.isCompacted))
        } catch {
            return rejected(error.error, error.message)
        }
        if batch.header.compressionType == 4, version < 7 { return rejected(.unsupportedCompressionType) }
        let header = batch.header
        if header.producerID >= 0 {
            switch check(header, log: log, transactionalID: request.transactionalID, now: now) {
            case .append: break
            case .reject(let error): return rejected(error)
            case .duplicate(let baseOffset, let appendTime):
                return ProducePartitionResult(
                    index: partition.index, baseOffset: baseOffset,
                    logAppendTimeMilliseconds: topic.configuration.usesLogAppendTime
                        ? appendTime.millisecondsSinceEpoch : -1,
                    logStartOffset: log.logStartOffset)
            }
        }
        let appendTime = topic.configuration.usesLogAppendTime ? Timestamp.now.millisecondsSinceEpoch : -1
        if topic.configuration.usesLogAppendTime { batch.assign(logAppendTime: appendTime) }
        let baseOffset = log.nextOffset
        append(batch, to: log) { log, placed in
            guard let produced = ProducedBatch(placed.header) else { return }
            log.ledger.append(produced, baseOffset: placed.baseOffset, now: now)
        }
        metrics.producedBytes.increment(by: batch.bytes.count)
        metrics.producedRecords.increment(by: Int(header.recordCount))
        return ProducePartitionResult(
            index: partition.index, baseOffset: baseOffset,
            logAppendTimeMilliseconds: appendTime,
            logStartOffset: log.logStartOffset)
    }

    private func check(
        _ header: RecordBatchHeader, log: PartitionLog, transactionalID: String?, now: Timestamp
    ) -> ProducerLedger.Verdict {
        guard let produced = ProducedBatch(header) else { return .append }
        let verdict = log.ledger.check(produced)
        guard header.isTransactional else { return verdict }
        let partition = TopicPartition(topic: log.topicName, partition: log.number)
        var error = transactions.verifyProduce(
            transactionalID: transactionalID, producer: produced.producer, partition: partition)
        // Restore a lost addition only for a batch that will be written.
        if error == .invalidTransactionState, verdict == .append {
            let decision = transactions.readmit(
                transactionalID: transactionalID, producer: produced.producer, partition: partition, now: now)
            apply(decision.directives, isDeferred: true)
            error = decision.result
        }
        return error == .none ? verdict : .reject(error)
    }
}

extension ProducedBatch {
    /// Extracts the producer fields from a batch header, or returns `nil` if the batch has no producer ID.
    init?(_ header: RecordBatchHeader) {
        guard header.producerID >= 0 else { return nil }
        self.init(
            producer: ProducerIdentity(producerID: header.producerID, epoch: header.producerEpoch),
            baseSequence: header.baseSequence, recordCount: header.recordCount,
            isTransactional: header.isTransactional)
    }
}
