import OrchestraTestSupport
import Testing

@testable import OrchestraLocalBroker

/// Tests the recovery of AddPartitionsToTxn and AddOffsetsToTxn, which the broker acknowledges before their changes are
/// durable.
@Suite("Deferred writes")
struct DeferredWriteTests {
    @Test("an added partition becomes durable together with the first batch written to it")
    func persistsWithFirstBatch() async throws {
        let directory = try TemporaryDirectory()
        try await withBroker(in: directory.path) { _, client in
            var producer = try await producer(client)
            #expect(try await producer.add("t") == KafkaErrorCode.none)
            #expect(try await producer.produce("t", "a") == .none)
            // Copy the current files to simulate a broker crash.
            let copy = try TemporaryDirectory()
            try await client.snapshot(of: directory.path, to: copy.path)
            #expect(try BrokerCheck.run(directory: copy.path).problems == [])
            try await withBroker(in: copy.path) { _, client in
                let described = try await client.call(DescribeTransactionsRequest(transactionalIDs: ["x"]))
                #expect(described.transactions.map(\.state) == ["Ongoing"])
                #expect(described.transactions.first?.topics.map(\.name) == ["t"])
                #expect(try await client.listOffset("t", -1, isCommitted: true) == 0)
            }
        }
    }

    @Test("a broker that crashes before storing an added partition still accepts the batch and the offset")
    func recoversFromCrashBeforeWrite() async throws {
        let directory = try TemporaryDirectory()
        try await withBroker(in: directory.path) { _, client in
            let producer = try await producer(client)
            let copy = try TemporaryDirectory()
            // Copy the files now to simulate a crash before the added partition is stored.
            try await client.snapshot(of: directory.path, to: copy.path)
            #expect(try await producer.add("t") == KafkaErrorCode.none)
            let identity = producer.identity
            try await withBroker(in: copy.path) { _, client in
                var producer = TransactionalProducer(client: client, transactionalID: "x", identity: identity)
                let produced = try await producer.produce("t", "a")
                #expect(produced == .none)
                #expect(try await producer.commitOffset(of: "g", 7, in: "t") == [.none])
                #expect(try await client.listOffset("t", -1, isCommitted: true) == 0)
                #expect(try await producer.end(commits: true) == .none)
                #expect(try await client.readAll("t") == ["0 k=a"])
                #expect(try await producer.produce("t", "b") == .invalidTransactionState)
                #expect(try await producer.commitOffset(of: "g", 8, in: "t") == [.invalidTransactionState])
            }
        }
    }

    @Test("a batch that is retried after its transaction has ended does not open a new transaction")
    func repeatedBatch() async throws {
        let directory = try TemporaryDirectory()
        var identity = ProducerIdentity.none
        try await withBroker(in: directory.path) { _, client in
            var producer = try await producer(client)
            identity = producer.identity
            #expect(try await producer.add("t") == KafkaErrorCode.none)
            #expect(try await producer.produce("t", "a") == .none)
            #expect(try await producer.end(commits: true) == .none)
        }
        try await withBroker(in: directory.path) { _, client in
            var producer = TransactionalProducer(client: client, transactionalID: "x", identity: identity)
            #expect(try await producer.produce("t", "a") == .invalidTransactionState)
            let described = try await client.call(DescribeTransactionsRequest(transactionalIDs: ["x"]))
            #expect(described.transactions.map(\.state) == ["CompleteCommit"])
            #expect(try await client.listOffset("t", -1, isCommitted: true) == 2)
        }
    }

    @Test("an added partition is stored shortly afterwards even if no other write follows")
    func persistsWithoutLaterWrite() async throws {
        let directory = try TemporaryDirectory()
        try await withBroker(in: directory.path) { _, client in
            let producer = try await producer(client)
            #expect(try await producer.add("t") == KafkaErrorCode.none)
            try await eventually("the open transaction is on disk") {
                let copy = try TemporaryDirectory()
                try await client.snapshot(of: directory.path, to: copy.path)
                var state = ""
                try await withBroker(in: copy.path) { _, client in
                    let described = try await client.call(DescribeTransactionsRequest(transactionalIDs: ["x"]))
                    state = described.transactions.first?.state ?? ""
                }
                return state == "Ongoing"
            }
        }
    }

    /// Creates the topic "t" and returns an initialized producer that has no open transaction.
    private func producer(_ client: TestClient) async throws -> TransactionalProducer {
        try await client.createTopic("t")
        var producer = TransactionalProducer(client: client, transactionalID: "x")
        try await producer.initialize()
        return producer
    }
}
