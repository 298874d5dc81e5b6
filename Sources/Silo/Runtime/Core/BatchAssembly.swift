package import OrchestraAvro
package import OrchestraCore
package import OrchestraGrains
package import OrchestraKafka
package import OrchestraPlacement
package import OrchestraRecords

/// The partition and silo that commit a batch, with the settings needed to encode its records.
package struct BatchOrigin: Sendable {
    package var partition: Int32
    package var partitioner: Partitioner
    package var nodeID: String
    package var limits: GrainLimits
    package var codec: any RecordCoding
    /// The identity of turns that handle an event from a stream.
    package var serviceIdentity = Caller.anonymous
    /// The grain types that are part of Orchestra.
    package var builtInTypes: Set<GrainType> = []

    package init(
        partition: Int32, partitioner: Partitioner, nodeID: String, limits: GrainLimits, codec: any RecordCoding
    ) {
        self.partition = partition
        self.partitioner = partitioner
        self.nodeID = nodeID
        self.limits = limits
        self.codec = codec
    }
}

extension BatchOrigin {
    /// Creates the origin that a silo's partitions start from. Each of them then sets its own number.
    init(_ configuration: SiloConfiguration, catalog: GrainCatalog, partitioner: Partitioner, codec: any RecordCoding) {
        self.init(
            partition: 0, partitioner: partitioner, nodeID: configuration.nodeID, limits: configuration.limits,
            codec: codec)
        serviceIdentity = configuration.serviceIdentity
        // Only built-in grains have an access policy.
        builtInTypes = Set(catalog.kinds.filter { $0.value.environment.options.access != nil }.keys)
    }
}

/// The result of a batch's turns: the transaction, and the changes to apply after it commits.
package struct BatchOutput: Sendable {
    /// The transaction, or `nil` if no record was consumed and no grain changed.
    package var transaction: TransactionBatch?
    package var commits: [GrainCommit] = []
    /// The grains in ``commits``.
    package var changed: Set<GrainID> = []
    /// The grains that ran turns but did not change.
    package var unchanged: [GrainID] = []
    /// The pages to add to the reply log.
    package var pages: [ReplyPage] = []
    /// The changelog records to delete, other than grain records.
    package var deleted: [ChangelogKey] = []
    /// The transaction's changelog records, for the local store.
    package var changes: [ChangelogChange] = []
    package var progress: PartitionProgress
    /// The replies to commands, which are sent after the commit.
    package var replies: [(call: PendingCall, reply: Bytes)] = []
    /// The commands that failed. They commit nothing, and their errors are based on the state before the batch.
    package var rejections: [(call: PendingCall, error: OrchestraError)] = []
    package var deadLetters: [(code: String, reason: String)] = []
    /// The number of one-way commands that failed and whose senders are notified.
    package var reportedFailures = 0
    package var turnCount = 0
    /// The keys for pages of replies. They share storage with the reply log, so they are released before the log
    /// changes.
    private var vacancies: ReplyLog.Vacancies

    /// Creates an empty output. `progress` is the partition's progress after the batch.
    package init(progress: PartitionProgress, replies vacancies: ReplyLog.Vacancies) {
        self.progress = progress
        self.vacancies = vacancies
    }

    /// Builds the transaction from the finished turns.
    ///
    /// - Parameters:
    ///   - jobs: The finished jobs.
    ///   - prepared: The prepared batch, which contains the work that needs no turn.
    ///   - consumed: The number of records that the batch consumes.
    ///   - origin: The partition and silo that commit the batch.
    /// - Throws: An encoding error, which indicates a bug in Orchestra.
    package mutating func assemble(_ jobs: [GrainJob], _ prepared: PreparedBatch, consumed: Int, origin: BatchOrigin)
        throws
    {
        let now = progress.lastTime
        var records: [ProducerRecord] = []
        records.reserveCapacity(3 * jobs.count)
        changes.reserveCapacity(2 * jobs.count + 2)
        commits.reserveCapacity(jobs.count)
        changed.reserveCapacity(jobs.count)
        var letters = DeadLetters(origin: origin, now: now)
        var given: [(GrainID, [CompletedReply])] = []
        // Access the jobs by index, because copying a job costs about a dozen reference count updates.
        for index in jobs.indices {
            if let commit = jobs[index].commit() {
                let value = try commit.record.map { try origin.codec.encode($0) }
                records.append(origin.stateRecord(.grain(commit.grain), value))
                changes.append(ChangelogChange(.grain(commit.grain, commit.record.map { .readable($0) }), value: value))
                for (list, first, elements) in commit.appended {
                    let value = try origin.codec.encode(ListElements(elements: elements))
                    records.append(origin.stateRecord(.elements(list, first: first), value))
                    changes.append(ChangelogChange(.elements(list, first: first, elements), value: value))
                }
                changed.insert(commit.grain)
                commits.append(commit)
            } else {
                unchanged.append(jobs[index].grain)
            }
            for (input, verdict) in zip(jobs[index].inputs, jobs[index].verdicts) {
                turnCount += 1
                try add(verdict, of: input, outgoing: &records, letters: &letters, origin: origin)
            }
            if !jobs[index].replies.isEmpty { given.append((jobs[index].grain, jobs[index].replies)) }
        }
        for (ids, index, replies) in RecordedReplies.pages(given, at: now, limits: origin.limits) {
            let key = vacancies.key(index, ids)
            let value = try origin.codec.encode(replies)
            pages.append(ReplyPage(key, replies))
            records.append(origin.stateRecord(key, value))
            changes.append(ChangelogChange(.replies(key, pages.last), value: value))
        }
        vacancies = ReplyLog().vacancies
        // A new page may have taken the slot of an expired one.
        deleted = prepared.deleted.filter { key in !pages.contains { $0.key == key } }
        for key in deleted {
            if case .replies = key { changes.append(ChangelogChange(.replies(key, nil), value: nil)) }
        }
        records += deleted.map { origin.stateRecord($0, nil) }
        for case .elements(let list, let first) in deleted {
            changes.append(ChangelogChange(.elements(list, first: first, nil), value: nil))
        }
        for (record, disposition) in prepared.others {
            switch disposition {
            case .turns: break
            case .republish(let partition): records.append(DeadLetters.republished(record, to: partition))
            case .deadLetter(let code, let reason):
                try letters.add(record, grain: nil, code: code, reason: reason, attempts: 0)
            case .failure(let failure): try addFailureReply(failure, to: &records, origin: origin)
            }
        }
        deadLetters = letters.reasons
        records += letters.records
        guard !records.isEmpty || consumed > 0 else { return }
        let value = try origin.codec.encode(progress)
        records.append(origin.stateRecord(.progress, value))
        changes.append(ChangelogChange(.progress(progress), value: value))
        var offsets: [TopicPartition: Int64] = [:]
        for (topic, offset) in progress.earliestOffsets {
            offsets[TopicPartition(topic: topic, partition: origin.partition)] = offset
        }
        transaction = TransactionBatch(records: records, offsets: offsets)
    }

    private mutating func add(
        _ verdict: TurnVerdict, of input: TurnInput, outgoing: inout [ProducerRecord], letters: inout DeadLetters,
        origin: BatchOrigin
    ) throws {
        switch (verdict, input.source) {
        case (.done(let sent, let reply), let source):
            for record in sent {
                outgoing.append(
                    ProducerRecord(
                        topic: record.topic, partition: origin.partitioner.partition(forKey: record.key),
                        key: Bytes(record.key.utf8), value: record.value, headers: record.headers))
            }
            if case .call(let call) = source { replies.append((call, reply ?? [])) }
        case (.repeated(let reply), .call(let call)): replies.append((call, reply))
        case (.rejected(let error), .call(let call)): rejections.append((call, error))
        case (.failed(let error, let attempts), .record(let record)):
            if let address = input.replyAddress {
                let failure = try address.failure(
                    error, from: input.grain, at: progress.lastTime, traceParent: input.traceParent)
                return try addFailureReply(failure, to: &outgoing, origin: origin)
            }
            try letters.add(
                record, grain: input.grain, code: error.code.rawValue, reason: error.description, attempts: attempts)
        case (.failed(let error, let attempts), .timer(let timer)):
            try letters.add(timer, of: input.grain, error, attempts: attempts)
        default: break
        }
    }

    /// Reports a failed one-way command to the sender that requested a reply. The command does not become a dead
    /// letter.
    private mutating func addFailureReply(
        _ failure: GrainCommandRecord, to outgoing: inout [ProducerRecord], origin: BatchOrigin
    ) throws {
        reportedFailures += 1
        outgoing.append(
            ProducerRecord(
                topic: Topics.commands, partition: origin.partitioner.partition(forKey: failure.grainKey),
                key: Bytes(failure.grainKey.utf8), value: try origin.codec.encode(failure)))
    }
}

extension BatchOrigin {
    /// Returns a record for this partition's changelog.
    package func stateRecord(_ key: ChangelogKey, _ value: Bytes?) -> ProducerRecord {
        ProducerRecord(topic: Topics.state, partition: partition, key: key.bytes, value: value)
    }
}

extension OutgoingRecord {
    fileprivate var headers: [RecordHeader] {
        guard !requesters.isEmpty else { return [] }
        let names = requesters.sorted().joined(separator: ",")
        return [RecordHeader(name: OutgoingRecord.requestersHeader, value: Bytes(names.utf8))]
    }
}
