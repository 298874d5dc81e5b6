import OrchestraCore

/// Tracks the producer that owns each transactional ID, and the partitions and groups in its open transaction.
///
/// The coordinator is a value type that performs no I/O. It follows `TransactionCoordinator` and `TransactionMetadata`
/// in Apache Kafka 3.x, with these differences:
/// - The broker writes markers and state changes in one SQLite transaction. Kafka's intermediate states (PrepareCommit,
///   PrepareAbort and PrepareEpochFence) and the CONCURRENT_TRANSACTIONS error therefore do not exist. InitProducerId
///   aborts an open transaction and responds immediately, with the epoch that Kafka would return on the retry.
/// - If InitProducerId supplies an identity, the coordinator checks the epoch before it aborts anything. Kafka checks
///   it afterwards, so a zombie's automatic epoch bump can abort the transaction of the new owner.
/// - A transactional batch is rejected unless its partition was added to the transaction. Kafka does this since
///   KIP-890.
/// - The broker responds to AddPartitionsToTxn and AddOffsetsToTxn before it stores the addition, so a crash can lose
///   the addition. During a producer's first transaction after a restart, a write that needs a lost addition restores
///   it. See ``readmit(transactionalID:producer:partition:now:)``.
struct TransactionCoordinator: Sendable {
    struct Configuration: Sendable {
        /// The longest transaction timeout that a producer may request (`transaction.max.timeout.ms`).
        var maximumTimeout: Duration = .seconds(15 * 60)
        /// The idle time after which an ID without an open transaction is removed (`transactional.id.expiration.ms`).
        var idExpiration: Duration = .seconds(7 * 24 * 3600)
        /// The maximum number of transactional IDs. Additional IDs are rejected with POLICY_VIOLATION.
        var maximumTransactionalIDs = 100_000
        /// The maximum length of a transactional ID, or of a group ID in a transaction, in bytes.
        var maximumNameBytes = 1024
        /// The maximum number of groups in one transaction. Additional groups are rejected with POLICY_VIOLATION.
        var maximumGroups = 1000
    }

    struct InitProducerIDRequest: Sendable {
        /// The transactional ID, or `nil` for an idempotent producer that does not use transactions.
        var transactionalID: String?
        var transactionTimeout: Duration
        /// The identity that the producer claims to have (v3 and later), or ``ProducerIdentity/none``.
        var current: ProducerIdentity = .none
        var apiVersion: Int16

        var timeoutMilliseconds: Int32 { Int32(clamping: transactionTimeout.wholeMilliseconds) }
    }

    let configuration: Configuration
    private(set) var transactions: [String: TransactionRow] = [:]
    private(set) var nextProducerID: Int64
    /// The next time at which ``expire(now:)`` must be called.
    ///
    /// The value can be earlier than necessary, for example after a transaction ends. It is never too late.
    private(set) var nextDeadline: Timestamp?
    /// The time at which the stored rows were loaded, or `nil` if the coordinator was not restored from storage.
    private let restoredAt: Timestamp?
    /// The transactional IDs that may have lost acknowledged additions in the restart.
    ///
    /// An ID is removed when its producer ends a transaction or its epoch changes. After that, a write either has an
    /// addition that this process recorded, or is stale.
    private var recoveringIDs: Set<String> = []

    /// Creates a coordinator, optionally from stored state.
    ///
    /// - Parameters:
    ///   - transactions: Every stored row.
    ///   - nextProducerID: The last value that ``TransactionDirective/saveNextProducerID(_:)`` stored, or 0.
    ///   - now: The time at which the rows were loaded. Later timestamps are clamped to it, so that a transaction still
    ///     times out if the clock was set back. Pass `nil` if there was no restart, so that no additions can have been
    ///     lost.
    init(
        configuration: Configuration = Configuration(), transactions: [TransactionRow] = [], nextProducerID: Int64 = 0,
        now: Timestamp? = nil
    ) {
        self.configuration = configuration
        self.nextProducerID = nextProducerID
        restoredAt = now
        if now != nil { recoveringIDs = Set(transactions.map(\.transactionalID)) }
        for var row in transactions {
            if let now {
                row.startedAt = row.startedAt.map { min($0, now) }
                row.lastUpdate = min(row.lastUpdate, now)
            }
            self.transactions[row.transactionalID] = row
            self.nextProducerID = max(self.nextProducerID, row.producerID + 1)
            trackDeadline(of: row)
        }
    }

    /// Handles InitProducerId by issuing a new identity and fencing all earlier identities of the transactional ID.
    ///
    /// An open transaction is aborted first, so ``TransactionDirective/finish(_:)`` precedes the directive that stores
    /// the row.
    mutating func initProducerID(
        _ request: InitProducerIDRequest, now: Timestamp
    ) -> Decision<Result<ProducerIdentity, KafkaErrorCode>, TransactionDirective> {
        guard let transactionalID = request.transactionalID else {
            let producer = ProducerIdentity(producerID: allocateProducerID(), epoch: 0)
            return Decision(.success(producer), [.saveNextProducerID(nextProducerID)])
        }
        let hasCurrent = request.current.producerID >= 0
        guard isValidID(transactionalID), hasCurrent == (request.current.epoch >= 0) else {
            return Decision(.failure(.invalidRequest))
        }
        guard request.transactionTimeout > .zero, request.transactionTimeout <= configuration.maximumTimeout else {
            return Decision(.failure(.invalidTransactionTimeout))
        }
        guard var row = transactions[transactionalID] else {
            guard transactions.count < configuration.maximumTransactionalIDs else {
                return Decision(.failure(.policyViolation))
            }
            return register(transactionalID, request: request, now: now)
        }

        let claimed = hasCurrent ? request.current : nil
        guard let kind = Self.classify(claimed, against: row) else {
            let error: KafkaErrorCode = request.apiVersion >= 4 ? .producerFenced : .invalidProducerEpoch
            return Decision(.failure(error))
        }
        var directives: [TransactionDirective] = []
        if row.state == .ongoing {
            directives.append(.finish(abortAndFence(&row)))
        }
        switch kind {
        case .retry:
            break
        case .takeover, .epochBump:
            let previous = kind == .epochBump ? request.current : .none
            if row.epoch >= Self.lastUsableEpoch {
                row.producerID = allocateProducerID()
                row.epoch = 0
                directives.append(.saveNextProducerID(nextProducerID))
            } else {
                row.epoch += 1
            }
            row.previous = previous
        }
        row.state = .empty
        row.timeoutMilliseconds = request.timeoutMilliseconds
        recoveringIDs.remove(transactionalID)
        store(&row, now: now, in: &directives)
        return Decision(.success(row.identity), directives)
    }

    /// Handles AddPartitionsToTxn (v0 to v3) and returns one error code for all partitions.
    ///
    /// The caller must check that the partitions exist. If one does not, the caller skips this method and responds with
    /// OPERATION_NOT_ATTEMPTED for the others.
    mutating func addPartitions(
        transactionalID: String, producer: ProducerIdentity, partitions: [TopicPartition], apiVersion: Int16,
        now: Timestamp
    ) -> Decision<KafkaErrorCode, TransactionDirective> {
        extend(transactionalID, producer: producer, apiVersion: apiVersion, now: now) { row in
            Self.add(partitions, to: &row)
        }
    }

    /// Handles AddOffsetsToTxn.
    mutating func addOffsets(
        transactionalID: String, producer: ProducerIdentity, groupID: String, apiVersion: Int16, now: Timestamp
    ) -> Decision<KafkaErrorCode, TransactionDirective> {
        guard isValidID(groupID) else { return Decision(.invalidGroupID) }
        let limit = configuration.maximumGroups
        return extend(transactionalID, producer: producer, apiVersion: apiVersion, now: now) { row in
            Self.add(groupID, to: &row, limit: limit)
        }
    }

    /// Checks whether the producer may write a transactional batch to the partition. An error from this check takes
    /// precedence over the result of the partition's ledger.
    func verifyProduce(
        transactionalID: String?, producer: ProducerIdentity, partition: TopicPartition
    ) -> KafkaErrorCode {
        guard let transactionalID else { return .invalidTransactionState }
        return verify(transactionalID, producer: producer) { $0.partitions.contains(partition) }
    }

    /// Checks whether the producer may commit this group's offsets in its transaction (TxnOffsetCommit).
    func verifyOffsetCommit(
        transactionalID: String, producer: ProducerIdentity, groupID: String
    ) -> KafkaErrorCode {
        verify(transactionalID, producer: producer) { $0.groups.contains(groupID) }
    }

    /// Handles EndTxn. Repeating the outcome of the last transaction succeeds, so clients can retry the request.
    ///
    /// A restart can lose a transaction that consisted only of additions. If it was the first transaction of its epoch,
    /// the producer may commit or abort it. Otherwise the requested outcome must match that of the previous
    /// transaction. This prevents a producer that lost the response to its commit, and then aborts, from receiving a
    /// successful abort for a committed transaction.
    mutating func end(
        transactionalID: String, producer: ProducerIdentity, outcome: TransactionOutcome, apiVersion: Int16,
        now: Timestamp
    ) -> Decision<KafkaErrorCode, TransactionDirective> {
        guard !transactionalID.isEmpty else { return Decision(.invalidRequest) }
        guard var row = transactions[transactionalID], row.producerID == producer.producerID else {
            return Decision(.invalidProducerIDMapping)
        }
        guard row.epoch == producer.epoch else { return Decision(Self.fenced(apiVersion)) }
        switch row.state {
        case .empty where !mayHaveLostAdditions(row, now: now): return Decision(.invalidTransactionState)
        case .completeCommit where outcome == .abort: return Decision(.invalidTransactionState)
        case .completeAbort where outcome == .commit: return Decision(.invalidTransactionState)
        case .completeCommit, .completeAbort:
            recoveringIDs.remove(transactionalID)
            return Decision(.none)
        case .empty, .ongoing: break
        }
        recoveringIDs.remove(transactionalID)
        var directives: [TransactionDirective] = [.finish(Self.close(&row, outcome: outcome))]
        store(&row, now: now, in: &directives)
        return Decision(.none, directives)
    }

    /// Aborts transactions that have timed out and removes transactional IDs that have expired.
    ///
    /// Aborting increments the epoch, which fences the producer. The broker calls this method immediately after a
    /// restart.
    mutating func expire(now: Timestamp) -> [TransactionDirective] {
        guard let nextDeadline, now >= nextDeadline else { return [] }
        self.nextDeadline = nil
        var directives: [TransactionDirective] = []
        for transactionalID in transactions.keys.sorted() {
            guard var row = transactions[transactionalID] else { continue }
            if let deadline = row.deadline, deadline <= now {
                directives.append(.finish(abortAndFence(&row)))
                recoveringIDs.remove(transactionalID)
                store(&row, now: now, in: &directives)
            } else if row.state != .ongoing, row.lastUpdate.advanced(by: configuration.idExpiration) <= now {
                transactions[transactionalID] = nil
                recoveringIDs.remove(transactionalID)
                directives.append(.remove(transactionalID: transactionalID))
            } else {
                trackDeadline(of: row)
            }
        }
        return directives
    }

    /// Removes a deleted topic's partitions from open transactions.
    mutating func removeTopic(_ topic: String) -> [TransactionDirective] {
        var directives: [TransactionDirective] = []
        for transactionalID in transactions.keys.sorted() {
            guard var row = transactions[transactionalID], row.partitions.contains(where: { $0.topic == topic })
            else { continue }
            row.partitions.removeAll { $0.topic == topic }
            transactions[transactionalID] = row
            directives.append(.persist(row))
        }
        return directives
    }
}

// MARK: - After a restart

// An acknowledged addition can be lost only if no write has used it, because a write is stored together with the
// addition that it needs. It is therefore safe to let the producer with the current epoch write without the addition.
// Apache Kafka similarly lets newer producers add a partition by writing to it (KIP-890).
//
// A delayed write from an earlier transaction cannot use this exception. The write would have to arrive on a connection
// to the restarted broker after its transaction ended, and the end of that transaction also ends the exception.

extension TransactionCoordinator {
    /// Adds a partition to the open transaction if the restart may have lost its addition.
    ///
    /// Call this when ``verifyProduce(transactionalID:producer:partition:)`` reports that the partition was not added
    /// and the batch is otherwise valid.
    mutating func readmit(
        transactionalID: String?, producer: ProducerIdentity, partition: TopicPartition, now: Timestamp
    ) -> Decision<KafkaErrorCode, TransactionDirective> {
        readmit(transactionalID, producer, now: now) { row in Self.add([partition], to: &row) }
    }

    /// Adds a group to the open transaction if the restart may have lost its addition.
    ///
    /// Call this when ``verifyOffsetCommit(transactionalID:producer:groupID:)`` reports that the group was not added.
    mutating func readmit(
        transactionalID: String, producer: ProducerIdentity, groupID: String, now: Timestamp
    ) -> Decision<KafkaErrorCode, TransactionDirective> {
        guard isValidID(groupID) else { return Decision(.invalidGroupID) }
        let limit = configuration.maximumGroups
        return readmit(transactionalID, producer, now: now) { row in Self.add(groupID, to: &row, limit: limit) }
    }

    private mutating func readmit(
        _ transactionalID: String?, _ producer: ProducerIdentity, now: Timestamp,
        add: (inout TransactionRow) -> KafkaErrorCode
    ) -> Decision<KafkaErrorCode, TransactionDirective> {
        guard let restoredAt, let row = transactionalID.flatMap({ transactions[$0] }), row.identity == producer,
            mayHaveLostAdditions(row, now: now)
        else { return Decision(.invalidTransactionState) }
        // The transaction began before the restart, so its timeout starts at the restart.
        return extend(row, startedAt: restoredAt, now: now, add: add)
    }

    /// Returns whether the restart may have lost additions to this transaction.
    ///
    /// The result is `false` once the transaction timeout has elapsed since the restart, because the transaction would
    /// have been aborted by then.
    private func mayHaveLostAdditions(_ row: TransactionRow, now: Timestamp) -> Bool {
        guard let restoredAt, recoveringIDs.contains(row.transactionalID) else { return false }
        return now < restoredAt.advanced(by: .milliseconds(Int64(row.timeoutMilliseconds)))
    }
}

// MARK: - Rules

extension TransactionCoordinator {
    /// The highest epoch that a producer can receive. `Int16.max` is reserved for the abort that fences this epoch.
    static let lastUsableEpoch = Int16.max - 1

    /// The kind of an InitProducerId request, derived from the identity that the producer supplies.
    private enum InitKind {
        /// A new instance without an identity takes over and fences all earlier instances.
        case takeover
        /// The current owner requests a higher epoch.
        case epochBump
        /// The current owner retries because the response was lost. It receives the same identity again.
        case retry
    }

    /// Classifies an InitProducerId request, or returns `nil` if the supplied identity has been fenced.
    private static func classify(_ claimed: ProducerIdentity?, against row: TransactionRow) -> InitKind? {
        guard let claimed else { return .takeover }
        if claimed == row.identity { return .epochBump }
        if claimed == row.previous, row.state == .empty { return .retry }
        return nil
    }

    private static func fenced(_ apiVersion: Int16) -> KafkaErrorCode {
        apiVersion >= 2 ? .producerFenced : .invalidProducerEpoch
    }

    private func verify(
        _ transactionalID: String, producer: ProducerIdentity, isPart: (TransactionRow) -> Bool
    ) -> KafkaErrorCode {
        guard let row = transactions[transactionalID], row.producerID == producer.producerID else {
            return .invalidProducerIDMapping
        }
        guard row.epoch == producer.epoch else { return .invalidProducerEpoch }
        return row.state == .ongoing && isPart(row) ? .none : .invalidTransactionState
    }

    private func isValidID(_ text: String) -> Bool {
        !text.isEmpty && text.utf8.count <= configuration.maximumNameBytes
    }

    /// Adds partitions or a group to the producer's transaction, and starts a transaction if none is open.
    ///
    /// Repeating an addition has no effect.
    private mutating func extend(
        _ transactionalID: String, producer: ProducerIdentity, apiVersion: Int16, now: Timestamp,
        add: (inout TransactionRow) -> KafkaErrorCode
    ) -> Decision<KafkaErrorCode, TransactionDirective> {
        guard !transactionalID.isEmpty else { return Decision(.invalidRequest) }
        guard let row = transactions[transactionalID], row.producerID == producer.producerID else {
            return Decision(.invalidProducerIDMapping)
        }
        guard row.epoch == producer.epoch else { return Decision(Self.fenced(apiVersion)) }
        return extend(row, startedAt: now, now: now, add: add)
    }

    /// Applies an addition and stores the row. If this is the first addition, the transaction starts at `startedAt`.
    private mutating func extend(
        _ row: TransactionRow, startedAt: Timestamp, now: Timestamp, add: (inout TransactionRow) -> KafkaErrorCode
    ) -> Decision<KafkaErrorCode, TransactionDirective> {
        var row = row
        let before = (row.partitions.count, row.groups.count)
        let error = add(&row)
        guard error == .none, before != (row.partitions.count, row.groups.count) else { return Decision(error) }
        if row.state != .ongoing {
            row.state = .ongoing
            row.startedAt = startedAt
        }
        var directives: [TransactionDirective] = []
        store(&row, now: now, in: &directives)
        return Decision(.none, directives)
    }

    private static func add(_ partitions: [TopicPartition], to row: inout TransactionRow) -> KafkaErrorCode {
        row.partitions = Set(row.partitions).union(partitions).sorted()
        return .none
    }

    private static func add(_ groupID: String, to row: inout TransactionRow, limit: Int) -> KafkaErrorCode {
        guard !row.groups.contains(groupID) else { return .none }
        guard row.groups.count < limit else { return .policyViolation }
        row.groups.append(groupID)
        row.groups.sort()
        return .none
    }

    private mutating func register(
        _ transactionalID: String, request: InitProducerIDRequest, now: Timestamp
    ) -> Decision<Result<ProducerIdentity, KafkaErrorCode>, TransactionDirective> {
        var row = TransactionRow(
            transactionalID: transactionalID, producerID: allocateProducerID(), epoch: 0, previous: .none,
            timeoutMilliseconds: request.timeoutMilliseconds, state: .empty, partitions: [],
            groups: [], startedAt: nil, lastUpdate: now)
        var directives: [TransactionDirective] = [.saveNextProducerID(nextProducerID)]
        store(&row, now: now, in: &directives)
        return Decision(.success(row.identity), directives)
    }

    /// Aborts the transaction with a higher epoch that no producer holds, which fences the transaction's producer.
    private func abortAndFence(_ row: inout TransactionRow) -> TransactionCompletion {
        if row.epoch < .max { row.epoch += 1 }
        row.previous = .none
        return Self.close(&row, outcome: .abort)
    }

    private static func close(_ row: inout TransactionRow, outcome: TransactionOutcome) -> TransactionCompletion {
        let completion = TransactionCompletion(
            transactionalID: row.transactionalID, producer: row.identity, outcome: outcome,
            partitions: row.partitions, groups: row.groups)
        row.partitions = []
        row.groups = []
        row.startedAt = nil
        row.state = outcome == .commit ? .completeCommit : .completeAbort
        return completion
    }

    private mutating func store(
        _ row: inout TransactionRow, now: Timestamp, in directives: inout [TransactionDirective]
    ) {
        row.lastUpdate = now
        transactions[row.transactionalID] = row
        trackDeadline(of: row)
        directives.append(.persist(row))
    }

    private mutating func allocateProducerID() -> Int64 {
        defer { nextProducerID += 1 }
        return nextProducerID
    }

    private mutating func trackDeadline(of row: TransactionRow) {
        let deadline = row.deadline ?? row.lastUpdate.advanced(by: configuration.idExpiration)
        nextDeadline = min(nextDeadline ?? deadline, deadline)
    }
}
