import OrchestraCore
import Testing

@testable import OrchestraLocalBroker

@Suite("TransactionCoordinator")
struct TransactionCoordinatorTests {
    let now = Timestamp(millisecondsSinceEpoch: 50_000)
    let partition = TopicPartition(topic: "t", partition: 0)

    /// Creates a coordinator with one initialized producer.
    func started() throws -> (TransactionCoordinator, ProducerIdentity) {
        var coordinator = TransactionCoordinator()
        let producer = try initialize(&coordinator).result.get()
        return (coordinator, producer)
    }

    func initialize(
        _ coordinator: inout TransactionCoordinator, id: String? = "tx", current: ProducerIdentity = .none,
        timeout: Duration = .seconds(10), apiVersion: Int16 = 4, at time: Timestamp? = nil
    ) -> Decision<Result<ProducerIdentity, KafkaErrorCode>, TransactionDirective> {
        coordinator.initProducerID(
            TransactionCoordinator.InitProducerIDRequest(
                transactionalID: id, transactionTimeout: timeout, current: current, apiVersion: apiVersion),
            now: time ?? now)
    }

    func begin(_ coordinator: inout TransactionCoordinator, _ producer: ProducerIdentity) {
        let decision = coordinator.addPartitions(
            transactionalID: "tx", producer: producer, partitions: [partition], apiVersion: 3, now: now)
        #expect(decision.result == .none)
    }

    func completions(_ directives: [TransactionDirective]) -> [TransactionCompletion] {
        directives.compactMap { if case .finish(let completion) = $0 { completion } else { nil } }
    }

    @Test("a new instance gets the next epoch of the same producer ID, and the old epoch is fenced in every API")
    func takeoverFencesOldEpoch() throws {
        var (coordinator, old) = try started()
        let new = try initialize(&coordinator).result.get()
        #expect(new == ProducerIdentity(producerID: old.producerID, epoch: old.epoch + 1))
        let add = coordinator.addPartitions(
            transactionalID: "tx", producer: old, partitions: [partition], apiVersion: 2, now: now)
        #expect(add.result == .producerFenced)
        let addOld = coordinator.addPartitions(
            transactionalID: "tx", producer: old, partitions: [partition], apiVersion: 1, now: now)
        #expect(addOld.result == .invalidProducerEpoch)
        let offsets = coordinator.addOffsets(
            transactionalID: "tx", producer: old, groupID: "g", apiVersion: 2, now: now)
        #expect(offsets.result == .producerFenced)
        let end = coordinator.end(transactionalID: "tx", producer: old, outcome: .commit, apiVersion: 3, now: now)
        #expect(end.result == .producerFenced)
        begin(&coordinator, new)
        #expect(
            coordinator.verifyProduce(transactionalID: "tx", producer: old, partition: partition)
                == .invalidProducerEpoch)
        #expect(
            coordinator.verifyOffsetCommit(transactionalID: "tx", producer: old, groupID: "g")
                == .invalidProducerEpoch)
    }

    @Test("a takeover first aborts the open transaction, with an epoch that fences its producer")
    func takeoverAbortsOpenTransaction() throws {
        var (coordinator, old) = try started()
        begin(&coordinator, old)
        let decision = initialize(&coordinator)
        let new = try decision.result.get()
        let completion = try #require(completions(decision.directives).first)
        #expect(completion.outcome == .abort)
        #expect(completion.partitions == [partition])
        #expect(completion.producer.epoch > old.epoch)
        #expect(new.epoch >= completion.producer.epoch)
        guard case .finish = decision.directives.first else {
            Issue.record("Expected the markers before the row, but got \(decision.directives).")
            return
        }
    }

    @Test("a zombie's automatic epoch bump is rejected and does not affect the owner's open transaction")
    func rejectsZombieEpochBump() throws {
        var (coordinator, zombie) = try started()
        let owner = try initialize(&coordinator).result.get()
        begin(&coordinator, owner)
        let bump = initialize(&coordinator, current: zombie)
        #expect(bump.result == .failure(.producerFenced))
        #expect(bump.directives.isEmpty)
        #expect(initialize(&coordinator, current: zombie, apiVersion: 3).result == .failure(.invalidProducerEpoch))
        #expect(
            coordinator.verifyProduce(transactionalID: "tx", producer: owner, partition: partition) == .none)
    }

    @Test("the owner's epoch bump succeeds, and a retry returns the same identity")
    func ownerEpochBumpIsIdempotent() throws {
        var (coordinator, producer) = try started()
        begin(&coordinator, producer)
        let bumped = try initialize(&coordinator, current: producer).result.get()
        #expect(bumped.epoch > producer.epoch)
        let repeated = try initialize(&coordinator, current: producer).result.get()
        #expect(repeated == bumped)
        // Once the new identity is in use, the old one is fenced.
        begin(&coordinator, bumped)
        #expect(initialize(&coordinator, current: producer).result == .failure(.producerFenced))
    }

    @Test("exhausting the epochs rotates the producer ID, and a retry returns the same new identity")
    func rotatesProducerIDAfterLastEpoch() throws {
        var coordinator = TransactionCoordinator()
        var producer = try initialize(&coordinator).result.get()
        while producer.epoch < TransactionCoordinator.lastUsableEpoch {
            producer = try initialize(&coordinator).result.get()
        }
        begin(&coordinator, producer)
        let decision = initialize(&coordinator, current: producer)
        let rotated = try decision.result.get()
        #expect(completions(decision.directives).first?.producer.epoch == .max)
        #expect(rotated.producerID != producer.producerID)
        #expect(rotated.epoch == 0)
        #expect(try initialize(&coordinator, current: producer).result.get() == rotated)
        let old = coordinator.end(
            transactionalID: "tx", producer: producer, outcome: .abort, apiVersion: 3, now: now)
        #expect(old.result == .invalidProducerIDMapping)
    }

    @Test("EndTxn is idempotent, and is rejected for a conflicting outcome or without a transaction")
    func endIsIdempotent() throws {
        var (coordinator, producer) = try started()
        func end(_ outcome: TransactionOutcome) -> Decision<KafkaErrorCode, TransactionDirective> {
            coordinator.end(transactionalID: "tx", producer: producer, outcome: outcome, apiVersion: 3, now: now)
        }
        #expect(end(.commit).result == .invalidTransactionState)
        begin(&coordinator, producer)
        let decision = end(.commit)
        #expect(decision.result == .none)
        #expect(completions(decision.directives).map(\.producer) == [producer])
        let repeated = end(.commit)
        #expect(repeated.result == .none)
        #expect(repeated.directives.isEmpty)
        #expect(end(.abort).result == .invalidTransactionState)
        #expect(
            coordinator.verifyProduce(transactionalID: "tx", producer: producer, partition: partition)
                == .invalidTransactionState)
    }

    @Test("a transactional batch requires an open transaction that includes its partition")
    func requiresPartitionInTransaction() throws {
        var (coordinator, producer) = try started()
        func verify(_ number: Int32, id: String? = "tx") -> KafkaErrorCode {
            coordinator.verifyProduce(
                transactionalID: id, producer: producer, partition: TopicPartition(topic: "t", partition: number))
        }
        #expect(verify(0) == .invalidTransactionState)
        begin(&coordinator, producer)
        #expect(verify(0) == .none)
        #expect(verify(1) == .invalidTransactionState)
        #expect(verify(0, id: nil) == .invalidTransactionState)
        #expect(verify(0, id: "other") == .invalidProducerIDMapping)
    }

    @Test("a transactional offset commit requires an open transaction that includes its group")
    func requiresGroupInTransaction() throws {
        var (coordinator, producer) = try started()
        _ = coordinator.addOffsets(transactionalID: "tx", producer: producer, groupID: "g", apiVersion: 3, now: now)
        #expect(coordinator.verifyOffsetCommit(transactionalID: "tx", producer: producer, groupID: "g") == .none)
        #expect(
            coordinator.verifyOffsetCommit(transactionalID: "tx", producer: producer, groupID: "h")
                == .invalidTransactionState)
        let decision = coordinator.end(
            transactionalID: "tx", producer: producer, outcome: .commit, apiVersion: 3, now: now)
        #expect(completions(decision.directives).map(\.groups) == [["g"]])
    }

    @Test("a transaction that times out is aborted, and its producer is fenced")
    func abortsTimedOutTransaction() throws {
        var (coordinator, producer) = try started()
        begin(&coordinator, producer)
        let deadline = try #require(coordinator.nextDeadline)
        #expect(deadline == now.advanced(by: .seconds(10)))
        #expect(coordinator.expire(now: now.advanced(by: .milliseconds(9_999))).isEmpty)
        let directives = coordinator.expire(now: deadline)
        let completion = try #require(completions(directives).first)
        #expect(completion.outcome == .abort)
        #expect(completion.producer == ProducerIdentity(producerID: producer.producerID, epoch: producer.epoch + 1))
        let end = coordinator.end(
            transactionalID: "tx", producer: producer, outcome: .commit, apiVersion: 3, now: deadline)
        #expect(end.result == .producerFenced)
        #expect(initialize(&coordinator, current: producer).result == .failure(.producerFenced))
        #expect(try initialize(&coordinator).result.get().epoch > completion.producer.epoch)
    }

    @Test("a transactional ID expires after a week without use, and its producer receives an error")
    func expiresUnusedTransactionalID() throws {
        var (coordinator, producer) = try started()
        let week = now.advanced(by: .seconds(7 * 24 * 3600))
        #expect(coordinator.expire(now: week) == [.remove(transactionalID: "tx")])
        let add = coordinator.addPartitions(
            transactionalID: "tx", producer: producer, partitions: [partition], apiVersion: 3, now: week)
        #expect(add.result == .invalidProducerIDMapping)
    }

    @Test(
        "rejects an invalid timeout, an empty transactional ID and an incomplete identity",
        arguments: [Duration.zero, .seconds(-1), .seconds(901)])
    func rejectsInvalidArguments(timeout: Duration) {
        var coordinator = TransactionCoordinator()
        #expect(initialize(&coordinator, timeout: timeout).result == .failure(.invalidTransactionTimeout))
        #expect(initialize(&coordinator, id: "").result == .failure(.invalidRequest))
        let incomplete = ProducerIdentity(producerID: 4, epoch: -1)
        #expect(initialize(&coordinator, current: incomplete).result == .failure(.invalidRequest))
    }

    @Test("idempotent producers receive unique producer IDs, even across a restart")
    func issuesUniqueProducerIDs() throws {
        var coordinator = TransactionCoordinator()
        let first = initialize(&coordinator, id: nil)
        let second = initialize(&coordinator, id: nil)
        #expect(try first.result.get() != second.result.get())
        guard case .saveNextProducerID(let saved) = second.directives.last else {
            Issue.record("The next producer ID was not saved: \(second.directives)")
            return
        }
        var restored = TransactionCoordinator(nextProducerID: saved)
        let third = try initialize(&restored, id: nil).result.get()
        #expect(try third.producerID > second.result.get().producerID)
    }
}
