import GRDB
import Logging
import NIOPosix
import OrchestraCore
import OrchestraTestSupport
import Testing

@testable import OrchestraLocalBroker

@Suite("Storage failure")
struct StorageFailureTests {
    @Test("a broker that cannot write does not acknowledge the request and stops with the underlying error")
    func unwritable() async throws {
        let directory = try TemporaryDirectory()
        let broker = try LocalBroker(
            LocalBrokerConfiguration(dataDirectory: directory.path),
            logger: quiet)
        let run = Task { try await broker.run() }
        let client = try await TestClient(port: try await broker.boundPort())
        try await client.createTopic("t")
        try await client.produce("t", .of("kept"))
        try await broker.database.write { database in
            try database.execute(
                sql: """
                    CREATE TRIGGER disk_full BEFORE INSERT ON batch
                    BEGIN SELECT RAISE(ABORT, 'no space left on device'); END
                    """)
        }
        await #expect(throws: TestClient.Failure.closed) { try await client.produce("t", .of("lost")) }
        let error = await #expect(throws: OrchestraError.self) { try await run.value }
        #expect(error?.code == .internalError)
        #expect("\(error.map { "\($0)" } ?? "")".contains("no space left on device"))
    }

    @Test("a write failure during shutdown is reported as an error")
    func reportsFailureDuringShutdown() throws {
        let stop = StopSignal(MultiThreadedEventLoopGroup.singleton.next())
        stop.request()
        try stop.outcome()
        stop.fail(OrchestraError(.internalError, "the disk is full"))
        #expect(throws: OrchestraError.self) { try stop.outcome() }
        stop.request()
        #expect(throws: OrchestraError.self) { try stop.outcome() }
    }

    @Test("a failure to write one commit marker rolls back the entire EndTxn")
    func endsTransactionAtomically() async throws {
        let directory = try TemporaryDirectory()
        var producer = try await openTransaction(in: directory.path)
        let broker = try LocalBroker(
            LocalBrokerConfiguration(dataDirectory: directory.path),
            logger: quiet)
        // Run the broker in a task, so that the test can inspect its error.
        let run = Task { try await broker.run() }
        producer.client = try await TestClient(port: try await broker.boundPort())
        try await broker.database.write { database in
            // The trigger allows the marker for the first topic and fails the marker for the second.
            try database.execute(
                sql: """
                    CREATE TRIGGER disk_full BEFORE INSERT ON batch
                    WHEN NEW.partition_id = (SELECT MAX(id) FROM log_partition)
                    BEGIN SELECT RAISE(ABORT, 'no space left on device'); END
                    """)
        }
        await #expect(throws: TestClient.Failure.closed) { try await producer.end(commits: true) }
        await #expect(throws: OrchestraError.self) { try await run.value }
        try await broker.database.write { try $0.execute(sql: "DROP TRIGGER disk_full") }

        let copy = try TemporaryDirectory()
        try await producer.client.snapshot(of: directory.path, to: copy.path)
        #expect(try BrokerCheck.run(directory: copy.path).problems == [])
        try await withBroker(in: copy.path) { _, client in
            producer.client = client
            let described = try await client.call(DescribeTransactionsRequest(transactionalIDs: ["x"]))
            #expect(described.transactions.map(\.state) == ["Ongoing"])
            for topic in ["t", "u"] { #expect(try await client.listOffset(topic, -1) == 1) }
            #expect(try await producer.end(commits: true) == .none)
            for topic in ["t", "u"] { #expect(try await client.readAll(topic) == ["0 k=a"]) }
        }
    }

    /// Opens a transaction that writes to two topics, and returns its producer.
    private func openTransaction(in directory: String) async throws -> TransactionalProducer {
        var open: TransactionalProducer?
        try await withBroker(in: directory) { _, client in
            var producer = TransactionalProducer(client: client, transactionalID: "x")
            try await producer.initialize()
            for topic in ["t", "u"] {
                try await client.createTopic(topic)
                #expect(try await producer.add(topic) == KafkaErrorCode.none)
                producer.sequence = 0
                #expect(try await producer.produce(topic, "a") == .none)
            }
            open = producer
        }
        return try #require(open)
    }
}
