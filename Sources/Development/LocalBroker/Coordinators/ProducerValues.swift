import OrchestraCore

/// A producer ID and its epoch.
struct ProducerIdentity: Hashable, Sendable, CustomStringConvertible {
    /// The non-negative producer ID, or -1 if there is none.
    var producerID: Int64
    /// The non-negative epoch, or -1 if there is none.
    var epoch: Int16

    /// The value that a client sends before it has an identity.
    static let none = ProducerIdentity(producerID: -1, epoch: -1)

    var description: String { "producer \(producerID) epoch \(epoch)" }
}

/// The outcome of a transaction. The raw value is the type field in the key of a control record.
enum TransactionOutcome: Int16, Sendable, Hashable {
    case abort = 0
    case commit = 1
}

/// The header fields of a record batch that matter for idempotence and transactions.
struct ProducedBatch: Sendable, Hashable {
    var producer: ProducerIdentity
    /// The sequence number of the first record.
    var baseSequence: Int32
    /// The number of records, computed as `lastOffsetDelta + 1`. It is at least 1.
    var recordCount: Int32
    var isTransactional: Bool

    /// The sequence number of the last record. Sequence numbers wrap from `Int32.max` to 0.
    var lastSequence: Int32 {
        Int32((Int64(baseSequence) + Int64(recordCount) - 1) % (Int64(Int32.max) + 1))
    }

    /// Returns the sequence number that follows `sequence`.
    static func sequence(after sequence: Int32) -> Int32 { sequence == .max ? 0 : sequence + 1 }
}

/// The metadata of a written batch, which the ledger retains to detect duplicates.
struct SequencedBatch: Sendable, Hashable {
    /// The number of batches retained per producer. It equals Kafka's limit on in-flight requests for idempotent
    /// producers.
    static let retainedCount = 5

    var baseSequence: Int32
    var lastSequence: Int32
    var baseOffset: Int64
    var lastOffset: Int64
    var appendTime: Timestamp
}

/// The state of one producer in one partition, stored as one row.
struct ProducerEntry: Sendable, Hashable {
    var producerID: Int64
    var epoch: Int16
    /// The most recent batches of this epoch, oldest first. There are at most ``SequencedBatch/retainedCount``.
    var batches: [SequencedBatch]
    /// The first offset of the producer's open transaction in this partition.
    var transactionFirstOffset: Int64?
    var lastTimestamp: Timestamp

    var identity: ProducerIdentity { ProducerIdentity(producerID: producerID, epoch: epoch) }
}

/// A transaction that was aborted in a partition, stored as one row.
///
/// Consumers that use `read_committed` skip the producer's records from `firstOffset` up to the abort marker.
struct AbortedTransaction: Sendable, Hashable {
    var producerID: Int64
    var firstOffset: Int64
    /// The offset of the abort marker.
    var lastOffset: Int64
    /// The partition's last stable offset immediately after the marker was written.
    var lastStableOffset: Int64
}
