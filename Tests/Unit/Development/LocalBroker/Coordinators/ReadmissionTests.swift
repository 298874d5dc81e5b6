import OrchestraCore
import Testing

@testable import OrchestraLocalBroker

/// Tests the recovery of partitions and groups that AddPartitionsToTxn and AddOffsetsToTxn added to a transaction, but
/// that were lost in a crash. See `TransactionCoordinator.readmit`.
@Suite("Recovery of lost transaction additions")
struct ReadmissionTests {
    static let now = Timestamp(millisecondsSinceEpoch: 50_000)
    static let timeout = Duration.seconds(10)
    let now = Self.now
    let partition = TopicPartition(topic: "t", partition: 0)

    /// A coordinator that was restored from stored rows, and the producer of its only transactional ID.
    struct Restarted {
        var coordinator: TransactionCoordinator
        var producer: ProducerIdentity

        /// Creates the state after a restart.
        ///
        /// - Parameters:
        ///   - ended: The outcome of the producer's last transaction before the restart, if there was one.
        ///   - open: The stored partitions of the transaction that was open at the restart.
        init(after ended: TransactionOutcome? = nil, open: [TopicPartition] = []) throws {
            var before = TransactionCoordinator()
            producer = try Self.initialize(&before)
            let partition = TopicPartition(topic: "t", partition: 7)
            if let ended {
                _ = before.addPartitions(
                    transactionalID: "tx", producer: producer, partitions: [partition], apiVersion: 3, now: now)
                _ = before.end(
                    transactionalID: "tx", producer: producer, outcome: ended, apiVersion: 3, now: now)
            }
            if !open.isEmpty {
                _ = before.addPartitions(
                    transactionalID: "tx", producer: producer, partitions: open, apiVersion: 3, now: now)
            }
            coordinator = TransactionCoordinator(
                transactions: Array(before.transactions.values), nextProducerID: before.nextProducerID, now: now)
        }

        @discardableResult
        static func initialize(
            _ coordinator: inout TransactionCoordinator, current: ProducerIdentity = .none
        ) throws -> ProducerIdentity {
            try coordinator.initProducerID(
                .init(transactionalID: "tx", transactionTimeout: timeout, current: current, apiVersion: 4), now: now
            ).result.get()
        }

        mutating func readmit(
            _ partition: TopicPartition, by producer: ProducerIdentity? = nil, id: String? = "tx",
            at time: Timestamp = now
        ) -> KafkaErrorCode {
            coordinator.readmit(
                transactionalID: id, producer: producer ?? self.producer, partition: partition, now: time
            ).result
        }

        mutating func end(_ outcome: TransactionOutcome, at time: Timestamp = now) -> KafkaErrorCode {
            coordinator.end(transactionalID: "tx", producer: producer, outcome: outcome, apiVersion: 3, now: time)
                .result
        }
    }

    @Test("a batch restores its partition to a new or an open transaction", arguments: [true, false])
    func readmitsPartition(isOpen: Bool) throws {
        let other = TopicPartition(topic: "t", partition: 1)
        var restarted = try Restarted(after: .commit, open: isOpen ? [other] : [])
        #expect(
            restarted.coordinator.verifyProduce(
                transactionalID: "tx", producer: restarted.producer, partition: partition) == .invalidTransactionState)
        let decision = restarted.coordinator.readmit(
            transactionalID: "tx", producer: restarted.producer, partition: partition, now: now)
        #expect(decision.result == .none)
        guard case .persist(let row) = decision.directives.last else {
            Issue.record("Expected a row to store with the batch, but got \(decision.directives).")
            return
        }
        #expect(row.partitions == (isOpen ? [partition, other] : [partition]))
        #expect(
            restarted.coordinator.verifyProduce(
                transactionalID: "tx", producer: restarted.producer, partition: partition) == .none)
        #expect(restarted.end(.commit) == .none)
    }

    @Test("an offset commit restores its group if the group ID is valid")
    func readmitsGroup() throws {
        var restarted = try Restarted(after: .abort)
        func readmit(_ groupID: String) -> KafkaErrorCode {
            restarted.coordinator.readmit(
                transactionalID: "tx", producer: restarted.producer, groupID: groupID, now: now
            ).result
        }
        #expect(readmit("g") == .none)
        #expect(readmit("") == .invalidGroupID)
        #expect(
            restarted.coordinator.verifyOffsetCommit(
                transactionalID: "tx", producer: restarted.producer, groupID: "g") == .none)
        #expect(restarted.coordinator.transactions["tx"]?.groups == ["g"])
    }

    @Test("only the current owner of the transactional ID is readmitted, and only after a restart")
    func readmitsOnlyOwnerAfterRestart() throws {
        var restarted = try Restarted()
        let owner = restarted.producer
        for other in [
            ProducerIdentity(producerID: owner.producerID, epoch: owner.epoch + 1),
            ProducerIdentity(producerID: owner.producerID, epoch: owner.epoch - 1),
            ProducerIdentity(producerID: owner.producerID + 1, epoch: owner.epoch),
        ] {
            #expect(restarted.readmit(partition, by: other) == .invalidTransactionState)
        }
        #expect(restarted.readmit(partition, id: nil) == .invalidTransactionState)
        #expect(restarted.readmit(partition, id: "other") == .invalidTransactionState)

        var fresh = TransactionCoordinator()
        let producer = try Restarted.initialize(&fresh)
        #expect(
            fresh.readmit(transactionalID: "tx", producer: producer, partition: partition, now: now).result
                == .invalidTransactionState)
        #expect(
            fresh.end(transactionalID: "tx", producer: producer, outcome: .abort, apiVersion: 3, now: now).result
                == .invalidTransactionState)
    }

    @Test("readmission stops once a transaction has ended", arguments: [TransactionOutcome.commit, .abort])
    func rejectsAfterTransactionEnds(outcome: TransactionOutcome) throws {
        var open = try Restarted(open: [TopicPartition(topic: "t", partition: 1)])
        #expect(open.end(outcome) == .none)
        #expect(open.readmit(partition) == .invalidTransactionState)
        // This EndTxn either ends a transaction that was never stored or retries the previous one. The coordinator
        // cannot distinguish the two.
        var unknown = try Restarted(after: outcome)
        #expect(unknown.end(outcome) == .none)
        #expect(unknown.readmit(partition) == .invalidTransactionState)
    }

    @Test("readmission stops after a takeover, an epoch bump or a timeout changes the epoch")
    func rejectsAfterEpochChange() throws {
        var takenOver = try Restarted()
        takenOver.producer = try Restarted.initialize(&takenOver.coordinator)
        #expect(takenOver.readmit(partition) == .invalidTransactionState)
        var bumped = try Restarted()
        bumped.producer = try Restarted.initialize(&bumped.coordinator, current: bumped.producer)
        #expect(bumped.readmit(partition) == .invalidTransactionState)
        var late = try Restarted(open: [TopicPartition(topic: "t", partition: 1)])
        #expect(!late.coordinator.expire(now: now.advanced(by: Self.timeout)).isEmpty)
        late.producer = try #require(late.coordinator.transactions["tx"]).identity
        #expect(late.readmit(partition) == .invalidTransactionState)
    }

    @Test("the timeout of a lost transaction starts at the restart")
    func startsTimeoutAtRestart() throws {
        let deadline = now.advanced(by: Self.timeout)
        let before = deadline.advanced(by: .milliseconds(-1))
        var restarted = try Restarted()
        #expect(restarted.readmit(partition, at: before) == .none)
        #expect(restarted.coordinator.transactions["tx"]?.deadline == deadline)
        var late = try Restarted()
        #expect(late.readmit(partition, at: deadline) == .invalidTransactionState)
        #expect(late.end(.abort, at: deadline) == .invalidTransactionState)
    }

    @Test(
        "the first transaction of an epoch accepts either outcome", arguments: [TransactionOutcome.commit, .abort])
    func firstTransactionAcceptsEitherOutcome(outcome: TransactionOutcome) throws {
        let other: TransactionOutcome = outcome == .commit ? .abort : .commit
        var restarted = try Restarted()
        #expect(restarted.end(outcome) == .none)
        #expect(restarted.end(outcome) == .none)
        #expect(restarted.end(other) == .invalidTransactionState)
        let state = restarted.coordinator.transactions["tx"]?.state
        #expect(state == (outcome == .commit ? .completeCommit : .completeAbort))
    }

    @Test("rejects an EndTxn that contradicts the stored outcome", arguments: [TransactionOutcome.commit, .abort])
    func rejectsConflictingOutcome(outcome: TransactionOutcome) throws {
        let other: TransactionOutcome = outcome == .commit ? .abort : .commit
        var restarted = try Restarted(after: outcome)
        #expect(restarted.end(other) == .invalidTransactionState)
        #expect(restarted.end(outcome) == .none)
    }
}
