import OrchestraGrains
import OrchestraKafka
import OrchestraMembership
import OrchestraRecords
import OrchestraSilo

/// A model of Kafka's brokers, with a focus on transactions.
///
/// Each transactional id has an epoch and at most one open transaction, and each partition has a last stable offset.
/// Clients use ``request(from:until:_:)``, which adds latency and can lose the request or the response.
///
/// As in Kafka, a commit is decided first, and its markers reach the partitions later, one at a time. Until then,
/// `read_committed` consumers stop before the transaction, and the transactional id cannot start another one.
///
/// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
final class ModelKafka: @unchecked Sendable {
    enum Verdict { case open, committed, aborted }

    final class Transaction {
        let producer: String
        let epoch: Int
        /// The client's sequence number for the transaction, which identifies retried requests.
        let number: Int
        fileprivate(set) var verdict = Verdict.open
        /// The parts that have been appended.
        fileprivate var parts: Set<Int> = []
        /// The partitions without a marker yet.
        fileprivate var unmarked: [Partition] = []

        fileprivate init(producer: String, epoch: Int, number: Int) {
            self.producer = producer
            self.epoch = epoch
            self.number = number
        }
    }

    enum Entry {
        case record(ProducerRecord, Transaction?)
        case marker
    }

    final class Partition {
        let place: TopicPartition
        fileprivate(set) var entries: [Entry] = []
        /// The transactions that have no marker here, with their first offsets.
        fileprivate var unstable: [(transaction: Transaction, offset: Int64)] = []
        /// The waiting `read_committed` consumers. `readers` are the waiting `read_uncommitted` consumers.
        fileprivate var committedReaders: [SimulatedPromise<Void>] = []
        fileprivate var readers: [SimulatedPromise<Void>] = []

        fileprivate init(_ place: TopicPartition) { self.place = place }

        var end: Int64 { Int64(entries.count) }
        /// The last stable offset. `unstable` is sorted by offset, so its first entry determines the result.
        var lastStable: Int64 { unstable.first?.offset ?? end }
    }

    struct Producer {
        var epoch = 0
        /// The transaction that is open or whose markers are being written.
        var transaction: Transaction?
        /// The sequence number and outcome of the last finished transaction.
        var last: (number: Int, isCommitted: Bool)?
        /// Whether the broker has forgotten the id. Epochs keep increasing, because each also represents a producer id.
        var isExpired = false
    }

    enum Answer: Equatable {
        case done, fenced
        /// INVALID_PRODUCER_ID_MAPPING: the transactional id has expired.
        case expired
        /// The client must retry, because the markers of the last transaction are still being written.
        case busy
    }

    let world: VirtualWorld
    private var partitions: [TopicPartition: Partition] = [:]
    private var producers: [String: Producer] = [:]
    private var decisions: UInt64 = 0
    /// The time after which the broker aborts an open transaction, in microseconds.
    var transactionTimeout: Int64 = 10_000_000
    /// Whether the brokers are unreachable for all clients.
    var isDown = false
    var extraLatency: Int64 = 0
    /// The probability of a spurious transaction abort. `lossRate` is the probability of a lost response.
    var abortRate = 0.0
    var lossRate = 0.0
    /// Whether producers register an expired id again and continue, as librdkafka does on its own. This is unsafe. A
    /// test turns it on to show that the simulation finds the resulting forks.
    var producersReviveExpiredIDs = false
    /// The number of times that any transactional id was initialized.
    private(set) var initializations = 0
    /// The times of the recent heartbeats of each transactional id.
    private(set) var heartbeats: [String: [Int64]] = [:]
    /// Called when a client initializes a transactional id.
    var onInitialize: ((String, VirtualHost) -> Void)?
    /// Called when a partition's last stable offset may have advanced.
    var onStable: ((Partition) -> Void)?

    init(in world: VirtualWorld) { self.world = world }

    func partition(_ place: TopicPartition) -> Partition {
        if let partition = partitions[place] { return partition }
        let partition = Partition(place)
        partitions[place] = partition
        return partition
    }

    // MARK: Requests

    func reaches(_ host: VirtualHost) -> Bool { !isDown && !host.isCutFromKafka }

    private var latency: Int64 {
        extraLatency + (world.happens(0.01) ? world.between(1_000, 300_000) : world.between(200, 3_000))
    }

    /// Runs an operation atomically on the brokers, and retries until a response arrives or the deadline passes.
    ///
    /// The deadline is in the world's time.
    ///
    /// - Returns: The result, or `nil` if no response arrived in time. The operation may still have run.
    func request<Result: Sendable>(
        from host: VirtualHost, until deadline: Int64, _ serve: @escaping (ModelKafka) -> Result
    ) async -> Result? {
        while !host.isDead {
            if let result = await attempt(from: host, serve) { return result }
            guard world.time < deadline else { return nil }
            try? await host.sleep(.milliseconds(100))
        }
        return nil
    }

    private func attempt<Result: Sendable>(
        from host: VirtualHost, _ serve: @escaping (ModelKafka) -> Result
    ) async -> Result? {
        await withCheckedContinuation { (continuation: CheckedContinuation<Result?, Never>) in
            let timeOut: () -> Void = { [world] in world.after(300_000) { continuation.resume(returning: nil) } }
            guard reaches(host) else { return timeOut() }
            world.after(latency) { [self] in
                guard reaches(host) else { return timeOut() }
                let result = serve(self)
                guard !world.happens(lossRate) else { return timeOut() }
                world.after(latency) { [self] in
                    if reaches(host) { continuation.resume(returning: result) } else { timeOut() }
                }
            }
        }
    }

    // MARK: Transactions

    /// Handles an InitProducerId request.
    ///
    /// - Returns: The new epoch, or `nil` if the client must retry.
    func initialize(_ id: String, by host: VirtualHost) -> Int? {
        onInitialize?(id, host)
        var producer = producers[id] ?? Producer()
        if let transaction = producer.transaction {
            guard transaction.verdict == .open else { return nil }
            // The previous producer is fenced immediately. The new epoch starts after the markers are written.
            producer.epoch += 1
            producers[id] = producer
            decide(transaction, commit: false)
            return nil
        }
        producer.epoch += 1
        producer.last = nil
        producer.isExpired = false
        producers[id] = producer
        initializations += 1
        world.log("\(id) has epoch \(producer.epoch)")
        world.mark(UInt64(producer.epoch) << 8 | 1)
        return producer.epoch
    }

    /// Forgets a transactional id, as Kafka does after `transactional.id.expiration.ms`. An id with a transaction in
    /// progress does not expire.
    func expireID(_ id: String) {
        guard let producer = producers[id], producer.transaction == nil else { return }
        world.log("\(id) expires")
        producers[id] = Producer(epoch: producer.epoch, isExpired: true)
    }

    /// Handles the AddPartitionsToTxn and Produce requests.
    func append(_ records: [ProducerRecord], of id: String, epoch: Int, number: Int, part: Int) -> Answer {
        if producers[id]?.isExpired == true { return .expired }
        guard let producer = producers[id], producer.epoch == epoch else { return .fenced }
        let transaction: Transaction
        if let present = producer.transaction {
            guard present.verdict == .open, present.number == number else { return .busy }
            transaction = present
        } else {
            transaction = Transaction(producer: id, epoch: epoch, number: number)
            producers[id]?.transaction = transaction
            world.after(transactionTimeout) { [weak self] in self?.expire(transaction) }
        }
        guard transaction.parts.insert(part).inserted else { return .done }
        for record in records { write(record, transaction) }
        if records.contains(where: { $0.topic == Topics.silos }) {
            heartbeats[id] = heartbeats[id, default: []].suffix(20) + [world.time]
        }
        return .done
    }

    private func write(_ record: ProducerRecord, _ transaction: Transaction) {
        let partition = partition(TopicPartition(topic: record.topic, partition: record.partition))
        if !transaction.unmarked.contains(where: { $0 === partition }) {
            transaction.unmarked.append(partition)
            partition.unstable.append((transaction, partition.end))
        }
        partition.entries.append(.record(record, transaction))
        wake(&partition.readers)
    }

    /// Handles an EndTxn request.
    func end(_ id: String, epoch: Int, number: Int, commit: Bool) -> Answer {
        if producers[id]?.isExpired == true { return .expired }
        guard let producer = producers[id], producer.epoch == epoch else { return .fenced }
        guard let transaction = producer.transaction, transaction.number == number else {
            // Either the transaction has already ended and the response was lost, or it wrote nothing.
            return producer.last?.number == number && producer.last?.isCommitted != commit ? .fenced : .done
        }
        if transaction.verdict == .open { decide(transaction, commit: commit) }
        return .done
    }

    private func expire(_ transaction: Transaction) {
        guard transaction.verdict == .open else { return }
        world.log("\(transaction.producer)'s transaction has timed out")
        producers[transaction.producer]?.epoch += 1
        decide(transaction, commit: false)
    }

    private func decide(_ transaction: Transaction, commit: Bool) {
        transaction.verdict = commit ? .committed : .aborted
        decisions += 1
        world.mark(decisions << 8 | (commit ? 2 : 3))
        world.log(
            "\(transaction.producer)/\(transaction.epoch) \(commit ? "commits" : "aborts") in "
                + "\(transaction.unmarked.count) partitions"
        )
        if transaction.unmarked.isEmpty { return finish(transaction) }
        for partition in transaction.unmarked {
            let delay = world.happens(0.02) ? world.between(0, 500_000) : world.between(0, 3_000)
            world.after(delay) { [weak self] in self?.mark(partition, transaction) }
        }
    }

    private func mark(_ partition: Partition, _ transaction: Transaction) {
        partition.entries.append(.marker)
        partition.unstable.removeAll { $0.transaction === transaction }
        transaction.unmarked.removeAll { $0 === partition }
        onStable?(partition)
        wakeReaders(of: partition)
        if transaction.unmarked.isEmpty { finish(transaction) }
    }

    private func finish(_ transaction: Transaction) {
        producers[transaction.producer]?.transaction = nil
        producers[transaction.producer]?.last = (transaction.number, transaction.verdict == .committed)
    }

    // MARK: Other clients

    /// Appends a record outside any transaction, and returns its offset.
    func append(_ record: ProducerRecord) -> Int64 {
        let partition = partition(TopicPartition(topic: record.topic, partition: record.partition))
        partition.entries.append(.record(record, nil))
        onStable?(partition)
        wakeReaders(of: partition)
        return partition.end - 1
    }

    func wait(_ promise: SimulatedPromise<Void>, for partition: Partition, isCommitted: Bool) {
        if isCommitted { partition.committedReaders.append(promise) } else { partition.readers.append(promise) }
    }

    /// Wakes all consumers, so that those that could not reach the brokers try again.
    func wakeAllReaders() { for place in partitions.keys.sorted() { wakeReaders(of: partition(place)) } }

    private func wakeReaders(of partition: Partition) {
        wake(&partition.committedReaders)
        wake(&partition.readers)
    }

    private func wake(_ readers: inout [SimulatedPromise<Void>]) {
        guard !readers.isEmpty else { return }
        let woken = readers
        readers = []
        world.after(world.between(200, 2_000)) { for reader in woken { reader.resolve(()) } }
    }
}
