import Logging
import OrchestraCore

// Handlers for CreateTopics, DeleteTopics, CreatePartitions and DeleteRecords.

/// The reason why the broker rejected a request to create or change a topic.
struct TopicError: Error {
    var error: KafkaErrorCode
    var message: String
}

/// The validated parameters of a topic to create.
struct TopicPlan {
    var name: String
    var partitionCount: Int32
    var configuration: TopicConfiguration
}

extension BrokerCore {
    func createTopics(_ request: CreateTopicsRequest, _ context: RequestContext) {
        var names: [String: Int] = [:]
        for topic in request.topics { names[topic.name, default: 0] += 1 }
        var response = CreateTopicsResponse()
        for topic in request.topics {
            guard names[topic.name] == 1 else {
                response.topics.append(
                    CreateTopicsResult(
                        name: topic.name, error: .invalidRequest, errorMessage: "The request lists this topic twice."))
                continue
            }
            switch plan(topic) {
            case .failure(let rejection):
                response.topics.append(
                    CreateTopicsResult(name: topic.name, error: rejection.error, errorMessage: rejection.message))
            case .success(let plan):
                var result = CreateTopicsResult(
                    name: plan.name, partitionCount: plan.partitionCount, replicationFactor: 1,
                    configs: TopicConfiguration.definitions.map { definition in
                        CreatedTopicConfig(
                            name: definition.name, value: plan.configuration.value(definition.name),
                            source: plan.configuration.source(definition.name))
                    })
                if !request.validatesOnly { result.topicID = create(plan).topicID }
                response.topics.append(result)
            }
        }
        committer.whenDurable { context.respond(response, sizeHint: 1024) }
    }

    /// Validates a request to create a topic.
    func plan(_ topic: CreatableTopic) -> Result<TopicPlan, TopicError> {
        func rejected(_ error: KafkaErrorCode, _ message: String) -> Result<TopicPlan, TopicError> {
            .failure(TopicError(error: error, message: message))
        }
        guard TopicName.isValid(topic.name) else {
            return rejected(
                .invalidTopic,
                "Topic name '\(topic.name)' is invalid. Use 1 to 249 ASCII letters, digits, '.', '_' or '-'.")
        }
        guard catalog.byName[topic.name] == nil else {
            return rejected(.topicAlreadyExists, "Topic '\(topic.name)' already exists.")
        }
        var count = topic.partitionCount == -1 ? configuration.defaultPartitionCount : topic.partitionCount
        if !topic.assignments.isEmpty {
            guard topic.partitionCount == -1, topic.replicationFactor == -1 else {
                return rejected(
                    .invalidRequest,
                    "A replica assignment cannot be combined with a partition count or a replication factor.")
            }
            let numbers = topic.assignments.map(\.partition).sorted()
            guard numbers == Array(0..<Int32(numbers.count)),
                topic.assignments.allSatisfy({ $0.brokerIDs == [Self.nodeID] })
            else {
                return rejected(
                    .invalidReplicaAssignment,
                    "Partitions must be numbered consecutively from 0 and assigned to broker \(Self.nodeID).")
            }
            count = Int32(numbers.count)
        } else if topic.replicationFactor != 1, topic.replicationFactor != -1 {
            return rejected(
                .invalidReplicationFactor,
                "Replication factor \(topic.replicationFactor) is not supported, because there is only one broker.")
        }
        let limits = configuration.limits
        guard count >= 1, count <= limits.maximumPartitionsPerTopic else {
            return rejected(
                .invalidPartitions,
                "The partition count must be between 1 and \(limits.maximumPartitionsPerTopic), but is \(count).")
        }
        guard catalog.partitionCount + Int(count) <= limits.maximumPartitions else {
            return rejected(
                .policyViolation, "The topic would exceed the broker limit of \(limits.maximumPartitions) partitions.")
        }
        var values: [String: String] = [:]
        for config in topic.configs {
            guard let value = config.value else {
                return rejected(.invalidConfig, "Setting '\(config.name)' has no value.")
            }
            values[config.name] = value
        }
        do throws(TopicConfiguration.InvalidValue) {
            let configuration = try TopicConfiguration(values)
            return .success(TopicPlan(name: topic.name, partitionCount: count, configuration: configuration))
        } catch {
            return rejected(.invalidConfig, error.message)
        }
    }

    /// Creates a topic, which becomes durable with the next commit.
    func create(_ plan: TopicPlan) -> Topic {
        let topicID = TopicID(high: .random(in: 1 ... .max), low: .random(in: 0 ... .max))
        let stored = catalog.create(
            name: plan.name, partitionCount: plan.partitionCount, configuration: plan.configuration, topicID: topicID)
        committer.write(.createTopic(stored))
        logger.info(
            "Topic created", metadata: ["topic": "\(plan.name)", "partitions": "\(plan.partitionCount)"])
        guard let topic = catalog.byID[topicID] else {
            preconditionFailure("Topic '\(plan.name)' is missing from the catalog immediately after its creation.")
        }
        return topic
    }

    func deleteTopics(_ request: DeleteTopicsRequest, _ context: RequestContext) {
        var response = DeleteTopicsResponse()
        for name in request.names {
            guard let topic = catalog.byName[name] else {
                response.results.append(DeleteTopicsResult(name: name, error: .unknownTopicOrPartition))
                continue
            }
            delete(topic)
            response.results.append(DeleteTopicsResult(name: name))
        }
        committer.whenDurable { context.respond(response) }
    }

    private func delete(_ topic: Topic) {
        apply(transactions.removeTopic(topic.name))
        apply(groups.removeTopic(topic.name))
        catalog.remove(topic)
        committer.write(.deleteTopic(id: topic.id, partitionIDs: topic.partitions.map(\.id)))
        for log in topic.partitions {
            // Discard pending ledger changes. If the partition has batches in the same commit, their ledger rows would
            // otherwise be written after the deletion.
            _ = log.ledger.drainChanges()
            for waiter in Array(log.waiters.values) { waiter.onProgress() }
        }
        logger.info("Topic deleted", metadata: ["topic": "\(topic.name)"])
    }

    func createPartitions(_ request: CreatePartitionsRequest, _ context: RequestContext) {
        var response = CreatePartitionsResponse()
        for requested in request.topics {
            var result = CreatePartitionsResult(name: requested.name)
            if let rejection = grow(requested, validatesOnly: request.validatesOnly) {
                result.error = rejection.error
                result.errorMessage = rejection.message
            }
            response.results.append(result)
        }
        committer.whenDurable { context.respond(response) }
    }

    private func grow(_ requested: CreatePartitionsTopic, validatesOnly: Bool) -> TopicError? {
        guard let topic = catalog.byName[requested.name] else {
            return TopicError(
                error: .unknownTopicOrPartition, message: "Topic '\(requested.name)' does not exist.")
        }
        let count = Int32(topic.partitions.count)
        guard requested.count > count else {
            return TopicError(
                error: .invalidPartitions,
                message: "Topic '\(requested.name)' already has \(count) partitions. The requested count of "
                    + "\(requested.count) must be higher.")
        }
        let limits = configuration.limits
        guard requested.count <= limits.maximumPartitionsPerTopic,
            catalog.partitionCount + Int(requested.count - count) <= limits.maximumPartitions
        else {
            return TopicError(
                error: .invalidPartitions,
                message: "A count of \(requested.count) partitions would exceed the topic limit or the broker limit.")
        }
        if let assignments = requested.assignments {
            guard assignments.count == Int(requested.count - count),
                assignments.allSatisfy({ $0.brokerIDs == [Self.nodeID] })
            else {
                return TopicError(
                    error: .invalidReplicaAssignment,
                    message: "Each new partition must be assigned to broker \(Self.nodeID).")
            }
        }
        if !validatesOnly { committer.write(.createPartitions(catalog.grow(topic, to: requested.count))) }
        return nil
    }

    /// Handles DeleteRecords by advancing log start offsets. The next maintenance round deletes the rows.
    func deleteRecords(_ request: DeleteRecordsRequest, _ context: RequestContext) {
        let response = DeleteRecordsResponse(
            topics: request.topics.map { topic in
                DeleteRecordsTopicResult(
                    name: topic.name,
                    partitions: topic.partitions.map { partition in
                        switch deleteRecords(of: topic.name, partition) {
                        case .success(let start):
                            DeleteRecordsPartitionResult(index: partition.index, lowWatermark: start)
                        case .failure(let error):
                            DeleteRecordsPartitionResult(index: partition.index, error: error)
                        }
                    })
            })
        committer.whenDurable { context.respond(response) }
    }

    /// Advances the log start offset of one partition and returns the resulting offset.
    private func deleteRecords(
        of name: String, _ partition: DeleteRecordsPartition
    ) -> Result<Int64, KafkaErrorCode> {
        guard let topic = catalog.byName[name], let log = catalog.log(name, partition.index) else {
            return .failure(.unknownTopicOrPartition)
        }
        // A topic that is only compacted must keep the latest record for each key.
        guard topic.configuration.deletesOldBatches else { return .failure(.policyViolation) }
        let offset = partition.offset == -1 ? log.highWatermark : partition.offset
        guard offset >= 0, offset <= log.highWatermark else { return .failure(.offsetOutOfRange) }
        if offset > log.logStartOffset { advanceLogStart(of: log, to: offset) }
        return .success(log.logStartOffset)
    }
}
