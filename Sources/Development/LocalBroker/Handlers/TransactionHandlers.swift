import OrchestraCore

// Handlers for InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn, TxnOffsetCommit and EndTxn. They delegate to
// `TransactionCoordinator`.
//
// The broker makes each change durable before it responds, except for AddPartitionsToTxn and AddOffsetsToTxn. These two
// requests only grant permission to write. A batch or offset that uses the permission is stored together with it before
// the write is acknowledged. A crash can therefore lose only an unused permission, and the first batch or offset that
// needs it after the restart restores it (see `TransactionCoordinator.readmit`).

extension BrokerCore {
    func initProducerID(_ request: InitProducerIDRequest, _ context: RequestContext) {
        let decision = transactions.initProducerID(
            .init(
                transactionalID: request.transactionalID,
                transactionTimeout: .milliseconds(Int64(request.transactionTimeoutMilliseconds)),
                current: ProducerIdentity(producerID: request.producerID, epoch: request.producerEpoch),
                apiVersion: context.version),
            now: now)
        apply(decision.directives)
        var response = InitProducerIDResponse()
        switch decision.result {
        case .success(let identity):
            response.producerID = identity.producerID
            response.producerEpoch = identity.epoch
        case .failure(let error):
            response.error = error
        }
        committer.whenDurable { context.respond(response) }
    }

    func addPartitionsToTxn(_ request: AddPartitionsToTxnRequest, _ context: RequestContext) {
        let partitions = request.topics.flatMap { topic in
            topic.partitions.map { TopicPartition(topic: topic.name, partition: $0) }
        }
        let unknown = Set(partitions.filter { !catalog.exists($0) })
        let error: (TopicPartition) -> KafkaErrorCode
        if unknown.isEmpty {
            let decision = transactions.addPartitions(
                transactionalID: request.transactionalID,
                producer: ProducerIdentity(producerID: request.producerID, epoch: request.producerEpoch),
                partitions: partitions, apiVersion: context.version, now: now)
            apply(decision.directives, isDeferred: true)
            error = { _ in decision.result }
        } else {
            error = { unknown.contains($0) ? .unknownTopicOrPartition : .operationNotAttempted }
        }
        let response = AddPartitionsToTxnResponse(
            topics: request.topics.map { topic in
                AddPartitionsToTxnTopicResult(
                    name: topic.name,
                    partitions: topic.partitions.map {
                        AddPartitionsToTxnPartitionResult(
                            index: $0, error: error(TopicPartition(topic: topic.name, partition: $0)))
                    })
            })
        context.respond(response)
    }

    func addOffsetsToTxn(_ request: AddOffsetsToTxnRequest, _ context: RequestContext) {
        let decision = transactions.addOffsets(
            transactionalID: request.transactionalID,
            producer: ProducerIdentity(producerID: request.producerID, epoch: request.producerEpoch),
            groupID: request.groupID, apiVersion: context.version, now: now)
        apply(decision.directives, isDeferred: true)
        context.respond(AddOffsetsToTxnResponse(error: decision.result))
    }

    func txnOffsetCommit(_ request: TxnOffsetCommitRequest, _ context: RequestContext) {
        let now = now
        let producer = ProducerIdentity(producerID: request.producerID, epoch: request.producerEpoch)
        var rejection = transactions.verifyOffsetCommit(
            transactionalID: request.transactionalID, producer: producer, groupID: request.groupID)
        if rejection == .invalidTransactionState {
            let decision = transactions.readmit(
                transactionalID: request.transactionalID, producer: producer, groupID: request.groupID, now: now)
            apply(decision.directives, isDeferred: true)
            rejection = decision.result
        }
        let results = commit(request.topics, now: now) { known in
            guard rejection == .none else { return Decision(known.map { _ in rejection }) }
            return groups.commitTransactionalOffsets(
                groupID: request.groupID, producerID: request.producerID,
                membership: GroupMembership(
                    generation: request.generation, memberID: request.memberID, instanceID: request.instanceID),
                offsets: known, now: now)
        }
        committer.whenDurable { context.respond(TxnOffsetCommitResponse(topics: results)) }
    }

    func endTxn(_ request: EndTxnRequest, _ context: RequestContext) {
        let decision = transactions.end(
            transactionalID: request.transactionalID,
            producer: ProducerIdentity(producerID: request.producerID, epoch: request.producerEpoch),
            outcome: request.commits ? .commit : .abort, apiVersion: context.version, now: now)
        apply(decision.directives)
        committer.whenDurable { context.respond(EndTxnResponse(error: decision.result)) }
    }
}
