import OrchestraCRdKafka
import OrchestraCore
import OrchestraTestSupport
import Testing

@testable import OrchestraKafka

/// A producer whose transactional id has expired counts as fenced.
@Suite(.timeLimit(.minutes(5))) struct ExpiredIDTests {
    private func machine(failingIn phase: TransactionMachine.Phase) -> TransactionMachine {
        var machine = TransactionMachine(transactionalID: "id")
        for step in [.initializing, .ready, TransactionMachine.Phase.inTransaction] { machine.enter(step) }
        if phase != .inTransaction { machine.enter(phase) }
        return machine
    }

    @Test(arguments: [false, true]) func anUnknownTransactionalIDIsNeverAborted(allDelivered: Bool) {
        var machine = machine(failingIn: .committing)
        let failure = CallFailure(code: RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING, message: "", requiresAbort: true)
        // A delivery report may give a different cause.
        let cause = KafkaError(code: RD_KAFKA_RESP_ERR__MSG_TIMED_OUT, context: "test")
        guard case .stop(let error) = machine.failed(failure, error: cause, canRetry: true, allDelivered: allDelivered)
        else {
            Issue.record("The producer must stop.")
            return
        }
        #expect(error.kind == (allDelivered ? .outcomeUnknown : .fenced))
        #expect(machine.phase == .fenced)
    }

    @Test func anAbortSucceedsOnlyIfTheProducerIDStaysTheSame() {
        let cause = KafkaError(kind: .abortable, name: "_TIMED_OUT", message: "test")
        let cases: [(before: Int64?, after: Int64?, kind: KafkaError.Kind)] = [
            (7, 7, .abortable), (7, 8, .fenced), (7, nil, .fenced), (nil, nil, .fenced),
        ]
        for (before, after, kind) in cases {
            var machine = machine(failingIn: .aborting)
            #expect(machine.aborted(cause, from: before, to: after).kind == kind)
            #expect(machine.phase == (kind == .fenced ? .fenced : .ready))
        }
    }

    @Test func aFencedProducerStaysFencedAfterItsIDExpires() async throws {
        try await TestBroker.with(idExpiration: .milliseconds(500)) { broker in
            try await broker.create(TopicSpecification(name: "t", partitions: 1))
            let zombie = try TransactionalProducer(await broker.configuration(), transactionalID: "a", logger: quiet)
            try await zombie.initialize(timeout: .seconds(10))
            let successor = try TransactionalProducer(await broker.configuration(), transactionalID: "a", logger: quiet)
            try await successor.initialize(timeout: .seconds(10))
            await successor.close()
            // The client has no way to observe the expiry without triggering the case under test.
            try await Task.sleep(for: .seconds(2))
            var names: [String?] = []
            for _ in 0..<2 {
                let error = await #expect(throws: KafkaError.self) { try await zombie.commit([.text("x", to: "t")]) }
                #expect(error?.kind == .fenced)
                names.append(error?.name)
            }
            #expect(names == ["INVALID_PRODUCER_ID_MAPPING", "_FENCED"])
            await zombie.close()
        }
    }

    /// The commit fails for an unrelated reason. Only the abort encounters the expired id, and librdkafka reports no
    /// error for it.
    @Test func anIDThatExpiresBeforeAnAbortFencesTheProducer() async throws {
        try await TestBroker.with(idExpiration: .milliseconds(500)) { broker in
            try await broker.create(TopicSpecification(name: "t", partitions: 1))
            let configuration = await broker.configuration(properties: ["queue.buffering.max.kbytes": "1"])
            let producer = try TransactionalProducer(
                configuration, transactionalID: "a", transactionTimeout: .seconds(2), logger: quiet)
            try await producer.initialize(timeout: .seconds(10))
            // Any request would renew the id, so the test can only wait for it to expire.
            try await Task.sleep(for: .seconds(2))
            // The second record never fits into the queue, which hides the broker's response to the first.
            let batch: [ProducerRecord] = [.text("x", to: "t"), .text(String(repeating: "x", count: 4_000), to: "t")]
            let error = await #expect(throws: KafkaError.self) { try await producer.commit(batch) }
            #expect(error?.kind == .fenced, "\(String(describing: error))")
            #expect(!producer.isUsable)
            await producer.close()
        }
    }

    @Test func aRecordThatTheBrokerRejectsDoesNotFenceTheProducer() async throws {
        try await TestBroker.with { broker in
            try await broker.create(
                TopicSpecification(name: "t", partitions: 1, configuration: ["max.message.bytes": "1000"]))
            let producer = try TransactionalProducer(await broker.configuration(), transactionalID: "a", logger: quiet)
            try await producer.initialize(timeout: .seconds(10))
            let large = ProducerRecord.text(String(repeating: "x", count: 4_000), to: "t")
            let error = await #expect(throws: KafkaError.self) { try await producer.commit([large]) }
            #expect(error?.kind == .tooLarge)
            // The rejected record leaves a gap in the sequence numbers. This abort bumps the epoch and keeps the
            // producer id.
            let gap = await #expect(throws: KafkaError.self) { try await producer.commit([.text("x", to: "t")]) }
            #expect(gap?.kind == .abortable)
            try await producer.commit([.text("x", to: "t")])
            await producer.close()
        }
    }
}
