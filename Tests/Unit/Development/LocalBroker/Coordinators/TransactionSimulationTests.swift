import OrchestraCore
import Testing

@testable import OrchestraLocalBroker

/// Simulates random producers, zombies, timeouts and broker restarts against the real coordinator and ledgers.
///
/// Each log is a plain array. As in the broker, an addition to a transaction is acknowledged before it is stored, and
/// is lost if the broker crashes before the next write. A `read_committed` consumer that uses the ledger's results must
/// see exactly the committed transactions.
@Suite("Transaction simulation")
struct TransactionSimulationTests {
    enum LogEntry: Hashable {
        case record(producerID: Int64, transaction: Int)
        case marker(producerID: Int64, TransactionOutcome)
    }

    struct Instance {
        var transactionalID: String
        var producer: ProducerIdentity
        var sequences: [Int: Int32] = [:]
        var transaction: Int?
        var partitions: Set<Int> = []
        /// Whether the broker has restarted since this producer last ended a transaction.
        var mayHaveLostAdditions = false
        /// Whether the open transaction has records.
        var hasWritten = false
    }

    struct World {
        var generator: SeededGenerator
        var now = Timestamp(millisecondsSinceEpoch: 1_000_000)
        var coordinator = TransactionCoordinator()
        var rows: [String: TransactionRow] = [:]
        /// The acknowledged additions that will be stored with the next row or batch.
        var deferredRows: [String: TransactionRow] = [:]
        var restartedAt: Timestamp?
        var readmissions = 0
        var nextProducerID: Int64 = 0
        var ledgers: [ProducerLedger]
        var stored: [(producers: [Int64: ProducerEntry], aborted: [AbortedTransaction])]
        var logs: [[LogEntry]]
        var stable: [Int64]
        var instances: [Instance] = []
        var transactions = 0
        var committed: Set<Int> = []
        var expectedRecords: [Int: [Int]] = [:]
        var trace: [String] = []

        init(seed: UInt64, partitions: Int) {
            generator = SeededGenerator(seed: seed)
            ledgers = Array(repeating: ProducerLedger(), count: partitions)
            stored = Array(repeating: ([:], []), count: partitions)
            logs = Array(repeating: [], count: partitions)
            stable = Array(repeating: 0, count: partitions)
        }
    }

    @Test("consumers see exactly the committed transactions", arguments: 1...UInt64(40))
    func consumersSeeOnlyCommittedTransactions(seed: UInt64) {
        let world = run(seed: seed, steps: 1_500)
        #expect(world.committed.count > 10, "Seed \(seed): too few transactions committed.")
        #expect(world.readmissions > 0, "Seed \(seed): the run did not exercise readmission.")
        for partition in world.logs.indices {
            let seen = read(world, partition: partition, from: 0)
            let expected = (world.expectedRecords[partition] ?? []).filter(world.committed.contains)
            #expect(seen == expected, "Seed \(seed), partition \(partition)")
            // A consumer that starts at a later offset sees the corresponding suffix.
            for start in stride(from: 0, to: world.logs[partition].count, by: 37) {
                let skipped = world.logs[partition][..<start].count { entry in
                    guard case .record(_, let transaction) = entry else { return false }
                    return world.committed.contains(transaction)
                }
                let tail = read(world, partition: partition, from: start)
                let expectedTail = Array(expected.dropFirst(skipped))
                #expect(tail == expectedTail, "Seed \(seed), partition \(partition) from \(start)")
            }
        }
    }

    @Test("the same seed produces the same run")
    func isDeterministic() {
        #expect(run(seed: 5, steps: 500).trace == run(seed: 5, steps: 500).trace)
        #expect(run(seed: 5, steps: 500).trace != run(seed: 6, steps: 500).trace)
    }

    /// Reads a partition like a `read_committed` client, which skips a producer's records from the start of an aborted
    /// transaction to its abort marker.
    func read(_ world: World, partition: Int, from start: Int) -> [Int] {
        let log = world.logs[partition]
        let bound = world.ledgers[partition].lastStableOffset(logEndOffset: Int64(log.count))
        var aborted = world.ledgers[partition].abortedTransactions(fetchOffset: Int64(start), upperBound: bound)
            .sorted { $0.firstOffset < $1.firstOffset }[...]
        var skipping: Set<Int64> = []
        var seen: [Int] = []
        for offset in start..<max(start, Int(bound)) {
            while let next = aborted.first, next.firstOffset <= offset {
                skipping.insert(next.producerID)
                aborted.removeFirst()
            }
            switch log[offset] {
            case .marker(let producerID, .abort): skipping.remove(producerID)
            case .marker: break
            case .record(let producerID, let transaction):
                if !skipping.contains(producerID) { seen.append(transaction) }
            }
        }
        return seen
    }

    func run(seed: UInt64, steps: Int) -> World {
        var world = World(seed: seed, partitions: 3)
        for _ in 0..<steps {
            world.now = world.now.advanced(by: .milliseconds(Int64.random(in: 0...20, using: &world.generator)))
            switch Int.random(in: 0..<100, using: &world.generator) {
            case 0..<6: initialize(&world)
            case 6..<60: produce(&world)
            case 60..<85: end(&world)
            case 85..<90: apply(world.coordinator.expire(now: world.now), in: &world)
            case 90..<97: bump(&world)
            default: restart(&world)
            }
            for partition in world.logs.indices {
                let stable = world.ledgers[partition].lastStableOffset(
                    logEndOffset: Int64(world.logs[partition].count))
                #expect(stable >= world.stable[partition], "Seed \(seed): the last stable offset decreased.")
                world.stable[partition] = stable
            }
        }
        // Let every open transaction time out, so that all transactions have an outcome.
        world.now = world.now.advanced(by: .seconds(100))
        apply(world.coordinator.expire(now: world.now), in: &world)
        return world
    }

    func initialize(_ world: inout World) {
        let transactionalID = "tx-\(Int.random(in: 0..<3, using: &world.generator))"
        let decision = world.coordinator.initProducerID(
            TransactionCoordinator.InitProducerIDRequest(
                transactionalID: transactionalID, transactionTimeout: .milliseconds(400), apiVersion: 4),
            now: world.now)
        apply(decision.directives, in: &world)
        guard case .success(let producer) = decision.result else {
            Issue.record("A new instance must never be rejected: \(decision.result)")
            return
        }
        let clash = world.instances.contains { $0.producer == producer }
        #expect(!clash, "\(producer) was issued twice.")
        world.instances.append(Instance(transactionalID: transactionalID, producer: producer))
        if world.instances.count > 8 { world.instances.removeFirst() }
    }

    func produce(_ world: inout World) {
        guard let index = world.instances.indices.randomElement(using: &world.generator) else { return }
        let partition = Int.random(in: 0..<world.logs.count, using: &world.generator)
        let instance = world.instances[index]
        let key = TopicPartition(topic: "t", partition: Int32(partition))
        // Occasionally skip adding the partition. The broker must then reject the batch.
        if !world.generator.chance(5) {
            let decision = world.coordinator.addPartitions(
                transactionalID: instance.transactionalID, producer: instance.producer, partitions: [key],
                apiVersion: 3, now: world.now)
            for case .persist(let row) in decision.directives { world.deferredRows[row.transactionalID] = row }
            guard decision.result == .none else { return recordRejection(decision.result, index, in: &world) }
            trackPartition(partition, index, in: &world)
            if world.generator.chance(10) { restart(&world) }
        }
        let admission = admit(partition, index, in: &world)
        guard admission == .none, let transaction = world.instances[index].transaction else {
            return recordRejection(admission, index, in: &world)
        }
        let batch = ProducedBatch(
            producer: instance.producer, baseSequence: instance.sequences[partition, default: 0], recordCount: 1,
            isTransactional: true)
        let verdict = world.ledgers[partition].check(batch)
        #expect(verdict == .append, "The ledger must accept the current owner's next batch.")
        world.ledgers[partition].append(batch, baseOffset: Int64(world.logs[partition].count), now: world.now)
        world.logs[partition].append(.record(producerID: instance.producer.producerID, transaction: transaction))
        world.expectedRecords[partition, default: []].append(transaction)
        world.instances[index].sequences[partition] = batch.baseSequence + 1
        world.instances[index].hasWritten = true
        // Occasionally simulate a lost response, which makes the client retry the batch.
        if world.generator.chance(20) {
            guard case .duplicate(let baseOffset, _) = world.ledgers[partition].check(batch) else {
                Issue.record("The retried batch was not detected as a duplicate.")
                return
            }
            #expect(baseOffset == Int64(world.logs[partition].count) - 1)
        }
        store(partition, in: &world)
        world.trace.append("produce \(index) \(partition)")
    }

    func trackPartition(_ partition: Int, _ index: Int, in world: inout World) {
        world.instances[index].partitions.insert(partition)
        guard world.instances[index].transaction == nil else { return }
        world.transactions += 1
        world.instances[index].transaction = world.transactions
    }

    /// Returns the broker's error code for a transactional batch that has a valid sequence number.
    func admit(_ partition: Int, _ index: Int, in world: inout World) -> KafkaErrorCode {
        let instance = world.instances[index]
        let key = TopicPartition(topic: "t", partition: Int32(partition))
        let isAdded = instance.partitions.contains(partition)
        let verified = world.coordinator.verifyProduce(
            transactionalID: instance.transactionalID, producer: instance.producer, partition: key)
        #expect(isAdded || verified != .none, "A batch was accepted for a partition that was not added.")
        guard verified == .invalidTransactionState else { return verified }
        let decision = world.coordinator.readmit(
            transactionalID: instance.transactionalID, producer: instance.producer, partition: key, now: world.now)
        if decision.result == .none {
            #expect(instance.mayHaveLostAdditions, "A partition was readmitted although no addition was lost.")
            world.readmissions += 1
            apply(decision.directives, in: &world)
            trackPartition(partition, index, in: &world)
            world.trace.append("readmit \(index) \(partition)")
        } else if isAdded, let restartedAt = world.restartedAt {
            let isWithinTimeout = world.now < restartedAt.advanced(by: .milliseconds(400))
            #expect(!isWithinTimeout, "The owner's batch was rejected although its partition was added.")
        }
        return decision.result
    }

    func end(_ world: inout World) {
        guard let index = world.instances.indices.randomElement(using: &world.generator),
            let transaction = world.instances[index].transaction
        else { return }
        let outcome: TransactionOutcome = world.generator.chance(60) ? .commit : .abort
        let instance = world.instances[index]
        let decision = world.coordinator.end(
            transactionalID: instance.transactionalID, producer: instance.producer, outcome: outcome, apiVersion: 3,
            now: world.now)
        apply(decision.directives, in: &world)
        #expect(
            decision.result != .invalidTransactionState || !instance.hasWritten,
            "EndTxn was rejected although the owner's transaction has records.")
        guard decision.result == .none else { return recordRejection(decision.result, index, in: &world) }
        if outcome == .commit { world.committed.insert(transaction) }
        world.instances[index].transaction = nil
        world.instances[index].partitions = []
        world.instances[index].mayHaveLostAdditions = false
        world.instances[index].hasWritten = false
        world.trace.append("\(outcome) \(transaction)")
    }

    /// Makes a random instance request an epoch bump. The coordinator must reject the request if it is from a zombie.
    func bump(_ world: inout World) {
        guard let index = world.instances.indices.randomElement(using: &world.generator) else { return }
        let instance = world.instances[index]
        let isOwner = world.rows[instance.transactionalID]?.identity == instance.producer
        let decision = world.coordinator.initProducerID(
            TransactionCoordinator.InitProducerIDRequest(
                transactionalID: instance.transactionalID, transactionTimeout: .milliseconds(400),
                current: instance.producer, apiVersion: 4),
            now: world.now)
        apply(decision.directives, in: &world)
        switch decision.result {
        case .failure(let error):
            #expect(!isOwner && error == .producerFenced)
            #expect(decision.directives.isEmpty, "A rejected epoch bump must have no effect.")
            recordRejection(error, index, in: &world)
        case .success(let producer):
            #expect(isOwner, "A zombie received \(producer).")
            world.instances[index] = Instance(transactionalID: instance.transactionalID, producer: producer)
        }
    }

    /// Simulates a crash and restart. Only the stored state survives.
    func restart(_ world: inout World) {
        world.deferredRows = [:]
        world.restartedAt = world.now
        for index in world.instances.indices { world.instances[index].mayHaveLostAdditions = true }
        world.coordinator = TransactionCoordinator(
            transactions: Array(world.rows.values), nextProducerID: world.nextProducerID, now: world.now)
        for partition in world.ledgers.indices {
            world.ledgers[partition] = ProducerLedger(
                producers: Array(world.stored[partition].producers.values),
                aborted: world.stored[partition].aborted)
        }
        world.trace.append("restart")
    }

    func recordRejection(_ error: KafkaErrorCode, _ index: Int, in world: inout World) {
        world.trace.append("\(index) rejected: \(error)")
    }

    func apply(_ directives: [TransactionDirective], in world: inout World) {
        if !directives.isEmpty { storeDeferredRows(&world) }
        for directive in directives {
            switch directive {
            case .persist(let row): world.rows[row.transactionalID] = row
            case .remove(let transactionalID): world.rows[transactionalID] = nil
            case .saveNextProducerID(let next): world.nextProducerID = next
            case .finish(let completion):
                for key in completion.partitions {
                    let partition = Int(key.partition)
                    world.ledgers[partition].complete(
                        completion.producer, outcome: completion.outcome,
                        markerOffset: Int64(world.logs[partition].count), now: world.now)
                    world.logs[partition].append(
                        .marker(producerID: completion.producer.producerID, completion.outcome))
                    store(partition, in: &world)
                }
            }
        }
    }

    func storeDeferredRows(_ world: inout World) {
        world.rows.merge(world.deferredRows) { _, new in new }
        world.deferredRows = [:]
    }

    func store(_ partition: Int, in world: inout World) {
        storeDeferredRows(&world)
        let changes = world.ledgers[partition].drainChanges()
        for entry in changes.producers { world.stored[partition].producers[entry.producerID] = entry }
        for producerID in changes.removedProducers { world.stored[partition].producers[producerID] = nil }
        world.stored[partition].aborted += changes.aborted
    }
}
