import OrchestraCore

// Handlers for OffsetCommit, OffsetFetch and OffsetDelete, and the code that OffsetCommit shares with TxnOffsetCommit.

extension BrokerCore {
    func offsetCommit(_ request: OffsetCommitRequest, _ context: RequestContext) {
        let now = now
        let results = commit(request.topics, now: now) { known in
            groups.commitOffsets(
                groupID: request.groupID,
                membership: GroupMembership(
                    generation: request.generation, memberID: request.memberID, instanceID: request.instanceID),
                offsets: known, now: now)
        }
        committer.whenDurable { context.respond(OffsetCommitResponse(topics: results)) }
    }

    /// Commits the offsets of existing partitions. Other partitions fail with UNKNOWN_TOPIC_OR_PARTITION.
    ///
    /// - Parameter decide: Passes the offsets of existing partitions to the coordinator, and returns one error code for
    ///   each.
    func commit<Layout>(
        _ topics: [OffsetCommitTopic<Layout>], now: Timestamp,
        _ decide: ([(TopicPartition, CommittedOffset)]) -> Decision<[KafkaErrorCode], GroupDirective>
    ) -> [OffsetCommitTopicResult] {
        let known = topics.flatMap { topic in
            topic.partitions.compactMap { partition -> (TopicPartition, CommittedOffset)? in
                guard catalog.log(topic.name, partition.index) != nil else { return nil }
                return (
                    TopicPartition(topic: topic.name, partition: partition.index),
                    CommittedOffset(
                        offset: partition.offset, leaderEpoch: partition.leaderEpoch,
                        metadata: partition.metadata ?? "", commitTime: now)
                )
            }
        }
        let decision = decide(known)
        apply(decision.directives)
        var errors = decision.result.makeIterator()
        return topics.map { topic in
            OffsetCommitTopicResult(
                name: topic.name,
                partitions: topic.partitions.map {
                    let isKnown = catalog.log(topic.name, $0.index) != nil
                    let error = isKnown ? errors.next() ?? .unknownServerError : .unknownTopicOrPartition
                    return OffsetCommitPartitionResult(index: $0.index, error: error)
                })
        }
    }

    func offsetDelete(_ request: OffsetDeleteRequest, _ context: RequestContext) {
        let partitions = request.topics.flatMap { topic in
            topic.partitions.map { TopicPartition(topic: topic.name, partition: $0.index) }
        }
        let decision = groups.deleteOffsets(groupID: request.groupID, partitions: partitions, now: now)
        apply(decision.directives)
        var response = OffsetDeleteResponse(error: decision.result.group)
        if response.error == .none {
            var errors = decision.result.partitions.makeIterator()
            response.topics = request.topics.map { topic in
                OffsetCommitTopicResult(
                    name: topic.name,
                    partitions: topic.partitions.map {
                        let error = errors.next() ?? .unknownServerError
                        let isKnown = catalog.log(topic.name, $0.index) != nil
                        return OffsetCommitPartitionResult(
                            index: $0.index, error: isKnown ? error : .unknownTopicOrPartition)
                    })
            }
        }
        committer.whenDurable { context.respond(response) }
    }

    func offsetFetch(_ request: OffsetFetchRequest, _ context: RequestContext) {
        var response = OffsetFetchResponse()
        if context.version < 8 {
            // Version 1 cannot encode null, so an empty list requests no topics.
            response.topics = fetchOffsets(
                groupID: request.groupID, topics: request.topics, requiresStable: request.requiresStable)
        } else {
            response.groups = request.groups.removingDuplicates(by: \.groupID).map {
                OffsetFetchGroupResult(
                    groupID: $0.groupID,
                    topics: fetchOffsets(groupID: $0.groupID, topics: $0.topics, requiresStable: request.requiresStable)
                )
            }
        }
        committer.whenDurable { context.respond(response, sizeHint: 512) }
    }

    private func fetchOffsets(
        groupID: String, topics: [OffsetFetchTopic]?, requiresStable: Bool
    ) -> [OffsetFetchTopicResult] {
        let requested = topics?.flatMap { topic in
            topic.partitions.map { TopicPartition(topic: topic.name, partition: $0) }
        }.removingDuplicates
        var results: [OffsetFetchTopicResult] = []
        var indices: [String: Int] = [:]
        for fetched in groups.fetchOffsets(groupID: groupID, partitions: requested, requireStable: requiresStable) {
            let index = indices[fetched.partition.topic] ?? results.count
            if index == results.count {
                indices[fetched.partition.topic] = index
                results.append(OffsetFetchTopicResult(name: fetched.partition.topic))
            }
            results[index].partitions.append(
                OffsetFetchPartitionResult(
                    index: fetched.partition.partition, offset: fetched.committed?.offset ?? -1,
                    leaderEpoch: fetched.committed?.leaderEpoch ?? -1, metadata: fetched.committed?.metadata ?? "",
                    error: fetched.error))
        }
        return results
    }
}
