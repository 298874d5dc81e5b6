import OrchestraCore

/// An action that the broker must perform for the transaction coordinator.
///
/// The broker applies directives in order, in one SQLite transaction.
enum TransactionDirective: Sendable, Hashable {
    /// Inserts or replaces the row of a transactional ID.
    case persist(TransactionRow)
    /// Deletes the row of a transactional ID.
    case remove(transactionalID: String)
    /// Stores the lowest producer ID that has never been issued.
    case saveNextProducerID(Int64)
    /// Ends a transaction.
    ///
    /// The broker appends a control batch to each partition and records it in the partition's ledger. It resolves the
    /// pending offsets with ``GroupCoordinator/completeTransaction(producerID:groups:outcome:now:)``.
    case finish(TransactionCompletion)
}

/// The information that the broker needs to end a transaction.
struct TransactionCompletion: Sendable, Hashable {
    var transactionalID: String
    /// The identity to write in the markers. A fencing abort uses a higher epoch than the transaction's batches.
    var producer: ProducerIdentity
    var outcome: TransactionOutcome
    /// The partitions in the transaction, sorted and without duplicates.
    var partitions: [TopicPartition]
    /// The sorted IDs of the groups whose offsets are part of the transaction.
    var groups: [String]
}

/// The stored row of a transactional ID.
struct TransactionRow: Sendable, Hashable {
    enum State: String, Sendable, Hashable {
        /// No transaction has started since the producer was initialized. Next state: `ongoing`.
        case empty
        /// A transaction is open. Next states: `completeCommit`, `completeAbort`, or `empty` if a new instance takes
        /// over.
        case ongoing
        /// The last transaction was committed. Next states: `ongoing`, `empty`.
        case completeCommit
        /// The last transaction was aborted. Next states: `ongoing`, `empty`.
        case completeAbort

        /// The names of all Apache Kafka transaction states, which the ListTransactions filter accepts.
        static let kafkaNames: Set<String> = [
            "Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Dead",
            "PrepareEpochFence",
        ]

        /// The name of the state in DescribeTransactions and ListTransactions responses.
        var kafkaName: String {
            switch self {
            case .empty: "Empty"
            case .ongoing: "Ongoing"
            case .completeCommit: "CompleteCommit"
            case .completeAbort: "CompleteAbort"
            }
        }
    }

    var transactionalID: String
    var producerID: Int64
    var epoch: Int16
    /// The identity before the last epoch bump or ID rotation that the producer requested. The coordinator uses it to
    /// recognize a retry of that request.
    var previous: ProducerIdentity
    var timeoutMilliseconds: Int32
    var state: State
    /// The partitions in the open transaction, sorted.
    var partitions: [TopicPartition]
    /// The groups in the open transaction, sorted.
    var groups: [String]
    /// The time at which the first partition or group was added to the open transaction.
    var startedAt: Timestamp?
    var lastUpdate: Timestamp

    var identity: ProducerIdentity { ProducerIdentity(producerID: producerID, epoch: epoch) }

    /// The time at which the coordinator aborts the open transaction.
    var deadline: Timestamp? { startedAt?.advanced(by: .milliseconds(Int64(timeoutMilliseconds))) }
}
