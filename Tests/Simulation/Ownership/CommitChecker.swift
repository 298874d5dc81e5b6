import OrchestraGrains
import OrchestraKafka
import OrchestraRecords
import OrchestraSilo

/// Reads the committed records of every changelog and checks these invariants:
///
/// - Commit sequence numbers have no gaps and no forks.
/// - Input offsets never decrease.
/// - Every writer has a claim that it made in the epoch in which it commits.
/// - A writer never commits under a claim after another writer has taken over.
///
/// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
final class CommitChecker: @unchecked Sendable {
    private struct Writer: Equatable, CustomStringConvertible {
        var producer: String
        var epoch: Int
        var description: String { "\(producer)/\(epoch)" }
    }

    private struct Owner: Equatable {
        var writer: Writer
        var claim: Int64
    }

    private struct Partition {
        var position: Int64 = 0
        var sequence: Int64 = 0
        var offsets: [String: Int64] = [:]
        /// The last writer and the offset of its claim.
        var owner: Owner?
        /// The offsets of claims that another writer's commit has superseded.
        var ended: Set<Int64> = []
        /// The writer and offset of each current claim, by silo.
        var claims: [String: (writer: Writer, offset: Int64)] = [:]
    }

    private let codec: PlainCodec
    private let history: History
    private var partitions: [Int32: Partition] = [:]
    private(set) var commits = 0
    private(set) var changesOfOwner = 0

    init(_ codec: PlainCodec, _ history: History) {
        self.codec = codec
        self.history = history
    }

    /// Returns the sequence number of a partition's last commit.
    func sequence(of partition: Int32) -> Int64 { partitions[partition]?.sequence ?? 0 }

    /// Checks the records of a partition that have become stable since the last call.
    func check(_ log: ModelKafka.Partition) {
        guard log.place.topic == Topics.state else { return }
        let number = log.place.partition
        var partition = partitions.removeValue(forKey: number) ?? Partition()
        let end = log.lastStable
        while partition.position < end {
            let offset = partition.position
            partition.position += 1
            guard case .record(let record, let transaction?) = log.entries[Int(offset)],
                transaction.verdict == .committed
            else { continue }
            let writer = Writer(producer: transaction.producer, epoch: transaction.epoch)
            check(record, of: writer, at: offset, number: number, partition: &partition)
        }
        partitions[number] = partition
    }

    private func check(
        _ record: ProducerRecord, of writer: Writer, at offset: Int64, number: Int32, partition: inout Partition
    ) {
        switch ChangelogKey(record.key ?? []) {
        case .claim(let silo): partition.claims[silo] = record.value == nil ? nil : (writer, offset)
        case .progress:
            guard let value = record.value,
                let progress = try? codec.decodeIfKnown(PartitionProgress.self, from: value)
            else { return history.violation("Partition \(number): a progress record cannot be decoded") }
            check(progress, of: writer, at: offset, number: number, partition: &partition)
        default: break
        }
    }

    private func check(
        _ progress: PartitionProgress, of writer: Writer, at offset: Int64, number: Int32,
        partition: inout Partition
    ) {
        commits += 1
        if progress.sequence != partition.sequence + 1 {
            history.violation(
                "Partition \(number)@\(offset) forked: \(writer) committed \(progress.sequence) after "
                    + "\(partition.sequence) by \(partition.owner.map { "\($0.writer)" } ?? "no writer")")
        }
        for (topic, next) in progress.nextOffsets.sorted(by: { $0.key < $1.key }) {
            let before = partition.offsets[topic, default: 0]
            if next < before {
                history.violation("Partition \(number)@\(offset): \(topic) moved back from \(before) to \(next)")
            }
        }
        partition.sequence = progress.sequence
        partition.offsets = progress.nextOffsets
        guard let claim = partition.claims.values.first(where: { $0.writer == writer }) else {
            return history.violation("Partition \(number)@\(offset): \(writer) committed without a claim")
        }
        let owner = Owner(writer: writer, claim: claim.offset)
        guard partition.owner != owner else { return }
        changesOfOwner += 1
        if let last = partition.owner { partition.ended.insert(last.claim) }
        partition.owner = owner
        if partition.ended.contains(owner.claim) {
            history.violation("Partition \(number)@\(offset): \(writer) committed under a superseded claim")
        }
    }
}
