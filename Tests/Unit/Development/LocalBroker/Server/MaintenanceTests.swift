import Foundation
import GRDB
import Logging
import NIOCore
import NIOPosix
import OrchestraTestSupport
import Testing

@testable import OrchestraLocalBroker

@Suite("Retention and compaction")
struct MaintenanceTests {
    private func withQuickBroker(
        _ body: (_ port: Int, _ client: TestClient) async throws -> Void
    ) async throws {
        let directory = try TemporaryDirectory()
        try await withBroker(in: directory.path) { configuration in
            configuration.maintenanceInterval = .milliseconds(20)
        } _: { port, client in
            try await body(port, client)
        }
    }

    private var now: Int64 { Int64(Date().timeIntervalSince1970 * 1000) }

    @Test("time-based retention deletes old batches and advances the log start offset")
    func retentionByTime() async throws {
        try await withQuickBroker { _, client in
            try await client.createTopic("t", ["retention.ms": "60000"])
            for age in [200_000, 100_000, 0, 150_000] {
                try await client.produce("t", .of([TestRecord("k", "\(age)")], timestamp: now - Int64(age)))
            }
            try await eventually("the log starts at 2") { try await client.listOffset("t", -2) == 2 }
            #expect(try await client.fetch("t", from: 1).error == .offsetOutOfRange)
            #expect(try await client.readAll("t", from: 2) == ["2 k=0", "3 k=150000"])
        }
    }

    @Test("size-based retention limits the size of a partition")
    func retentionBySize() async throws {
        try await withQuickBroker { _, client in
            try await client.createTopic("t", ["retention.bytes": "5000", "retention.ms": "-1"])
            for _ in 0..<10 { try await client.produce("t", .of(String(repeating: "x", count: 1_000))) }
            try await eventually("about 5000 bytes are left") { try await client.listOffset("t", -2) == 5 }
            #expect(try await client.readAll("t", from: 5).count == 5)
        }
    }

    @Test("a fully expired log continues at its previous end offset after a restart")
    func fullyExpiredLogKeepsEndOffset() async throws {
        let directory = try TemporaryDirectory()
        for round in 0..<2 {
            try await withBroker(in: directory.path) { configuration in
                configuration.maintenanceInterval = .milliseconds(20)
            } _: { _, client in
                if round == 0 {
                    try await client.createTopic("t", ["retention.ms": "1"])
                    for _ in 0..<3 { try await client.produce("t", .of([TestRecord(nil, "old")], timestamp: 1)) }
                    try await eventually("the log is empty") { try await client.listOffset("t", -2) == 3 }
                } else {
                    #expect(try await client.listOffset("t", -1) == 3)
                    #expect(try await client.produce("t", .of("new")).baseOffset == 3)
                }
            }
        }
    }

    @Test("markers after the last record are retained, so that a caught-up consumer stays in range")
    func trailingMarkers() async throws {
        let directory = try TemporaryDirectory()
        try await withBroker(in: directory.path, configure: { _ in }) { (broker: LocalBroker, _, client) in
            /// Returns the log start offset that retention would choose if every batch had expired.
            func start(after count: Int64) async throws -> Int64 {
                try await eventually("\(count) batches are stored") {
                    try await broker.database.read { try Int64.fetchOne($0, sql: "SELECT COUNT(*) FROM batch") }
                        == count
                }
                return try await broker.database.read { database in
                    let id = try Int64.fetchOne(database, sql: "SELECT MAX(partition_id) FROM batch") ?? 0
                    let retention = Retention(
                        partitionID: id, logStartOffset: 0, upperBound: count, oldestTimestamp: .max)
                    return try retention.find(in: database).logStartOffset
                }
            }
            try await client.createTopic("t")
            var producer = TransactionalProducer(client: client, transactionalID: "x")
            try await producer.initialize()
            #expect(try await producer.add("t") == KafkaErrorCode.none)
            #expect(try await producer.produce("t", "a") == .none)
            #expect(try await producer.end(commits: true) == .none)
            #expect(try await start(after: 2) == 1)
            try await client.produce("t", .of("b"))
            #expect(try await start(after: 3) == 3)
        }
    }

    @Test("a log that contains only markers is not rescanned in every round")
    func idleMarkers() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.path
        try await withBroker(in: path) { _, client in
            try await client.createTopic("t", ["retention.ms": "1"])
            var producer = TransactionalProducer(client: client, transactionalID: "x")
            try await producer.initialize()
            #expect(try await producer.add("t") == KafkaErrorCode.none)
            #expect(try await producer.produce("t", "a") == .none)
            #expect(try await producer.end(commits: true) == .none)
        }
        let storage = try BrokerDatabase.open(directory: path, syncsToDisk: false)
        let state = try storage.loadState()
        let pool = storage.pool
        let eventLoop = MultiThreadedEventLoopGroup.singleton.next()
        let core = try await eventLoop.submit {
            let core = try BrokerCore(
                configuration: LocalBrokerConfiguration(dataDirectory: path), state: state, pool: pool,
                eventLoop: eventLoop, logger: quiet, onFailure: { _ in })
            return NIOLoopBound(core, eventLoop: eventLoop)
        }.get()
        let maintenance = Maintenance(
            core: core, eventLoop: eventLoop, pool: pool, interval: .milliseconds(20), logger: quiet)
        let work = Task { await maintenance.run() }
        defer { work.cancel() }
        try await eventually("no retention check is planned") {
            try await eventLoop.submit { core.value.planMaintenance().retentions.isEmpty }.get()
        }
    }

    @Test("a deleted key does not reappear when its value and its tombstone were in the log's last batch")
    func deletedKeyDoesNotReappear() async throws {
        let directory = try TemporaryDirectory()
        try await withBroker(in: directory.path) { configuration in
            configuration.maintenanceInterval = .milliseconds(20)
        } _: { (broker: LocalBroker, _, client) in
            try await client.createTopic(
                "t", ["cleanup.policy": "compact", "delete.retention.ms": "100", "min.cleanable.dirty.ratio": "0"])
            try await client.produce("t", .of([TestRecord("a", "1"), TestRecord("a", nil)]))
            try await eventually("a compaction round has covered the batch") {
                try await broker.database.read { database in
                    try Int64.fetchOne(database, sql: "SELECT MAX(compacted_offset) FROM log_partition") == 2
                }
            }
            try await client.produce("t", .of([TestRecord("end", "1")]))
            try await eventually("only the last record remains") { try await client.readAll("t") == ["2 end=1"] }
        }
    }

    @Test("a fetch fails with offsetOutOfRange if its records are deleted while it reads them")
    func deletedWhileRead() async throws {
        let directory = try TemporaryDirectory()
        try await withBroker(in: directory.path) { _, client in
            try await client.createTopic("t")
            for _ in 0..<3 { try await client.produce("t", .of("a")) }
        }
        // After a restart, none of the log is cached in memory.
        try await withBroker(in: directory.path, configure: { _ in }) { (broker: LocalBroker, port, client) in
            let other = try await TestClient(port: port)
            let readers = BlockedReaders(broker.database)
            let fetched = client.start(
                FetchRequest(
                    maximumWaitMilliseconds: 0, minimumBytes: 1, maximumBytes: 1 << 20, isolationLevel: 0,
                    topics: [
                        FetchTopic(
                            name: "t", partitions: [FetchPartition(index: 0, fetchOffset: 0, maximumBytes: 1 << 20)])
                    ]))
            #expect(await !fetched.succeeds(within: .milliseconds(300)), "The fetch must wait for the database.")
            let deleted = try await other.call(
                DeleteRecordsRequest(topics: [
                    DeleteRecordsTopic(name: "t", partitions: [DeleteRecordsPartition(index: 0, offset: 2)])
                ]))
            #expect(deleted.topics.first?.partitions.first?.lowWatermark == 2)
            readers.release()
            #expect(try await fetched.get().topics.first?.partitions.first?.error == .offsetOutOfRange)
            await other.close()
        }
    }

    @Test("compaction keeps the newest record of each key and eventually removes tombstones")
    func compaction() async throws {
        try await withQuickBroker { port, client in
            try await client.createTopic(
                "t", ["cleanup.policy": "compact", "delete.retention.ms": "100", "min.cleanable.dirty.ratio": "0"])
            for round in 0..<5 {
                for key in ["a", "b", "c"] { try await client.produce("t", .of([TestRecord(key, "\(round)")])) }
            }
            try await client.produce("t", .of([TestRecord("a", nil)]))
            try await client.produce("t", .of([TestRecord("end", "1")]))
            try await eventually("only b, c and the last record remain") {
                try await client.readAll("t") == ["13 b=4", "14 c=4", "16 end=1"]
            }
            #expect(try await client.listOffset("t", -1) == 17)
        }
    }

    @Test("a record stays uncompacted for min.compaction.lag.ms")
    func compactionLag() async throws {
        try await withQuickBroker { _, client in
            try await client.createTopic(
                "t",
                ["cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "min.compaction.lag.ms": "60000"])
            for age: Int64 in [200_000, 150_000, 100_000, 1_000, 0] {
                try await client.produce("t", .of([TestRecord("k", "\(age)")], timestamp: now - age))
            }
            try await eventually("only the newest of the old records remains") {
                try await client.readAll("t") == ["2 k=100000", "3 k=1000", "4 k=0"]
            }
        }
    }

    @Test("abort markers and their aborted-list entries expire after delete.retention.ms, but committed records remain")
    func abortMarkers() async throws {
        let directory = try TemporaryDirectory()
        try await withBroker(in: directory.path) { configuration in
            configuration.maintenanceInterval = .milliseconds(20)
        } _: { _, client in
            try await client.createTopic(
                "t", ["cleanup.policy": "compact", "delete.retention.ms": "50", "min.cleanable.dirty.ratio": "0"])
            var producer = TransactionalProducer(client: client, transactionalID: "x")
            try await producer.initialize()
            for (value, commits) in [("a", false), ("b", true), ("c", false), ("d", true)] {
                #expect(try await producer.add("t") == KafkaErrorCode.none)
                #expect(try await producer.produce("t", value) == .none)
                #expect(try await producer.end(commits: commits) == .none)
            }
            try await client.produce("t", .of([TestRecord("end", "1")]))
            try await eventually("only the committed record and the last record remain") {
                guard case .slice(let slice) = try await client.fetch("t", from: 0).records else { return false }
                return TestRecord.batches(Array(slice.readableBytesView)).map(\.header.baseOffset) == [6, 8]
            }
            let fetched = try await client.fetch("t", from: 0)
            #expect(fetched.abortedTransactions?.isEmpty == true)
            #expect(try await client.readAll("t") == ["6 k=d", "8 end=1"])
        }
        let report = try BrokerCheck.run(directory: directory.path)
        #expect(report.problems == [])
    }

    @Test("the batches of deleted topics are garbage collected")
    func garbage() async throws {
        let directory = try TemporaryDirectory()
        try await withBroker(in: directory.path) { configuration in
            configuration.maintenanceInterval = .milliseconds(20)
        } _: { _, client in
            try await client.createTopic("t")
            for _ in 0..<10 { try await client.produce("t", .of("x")) }
            _ = try await client.call(DeleteTopicsRequest(names: ["t"]))
        }
        let broker = try BrokerDatabase.open(directory: directory.path, syncsToDisk: false)
        let (batches, garbage) = try await broker.pool.read { database in
            let batches = try Int.fetchOne(database, sql: "SELECT COUNT(*) FROM batch")
            let garbage = try Int.fetchOne(database, sql: "SELECT COUNT(*) FROM garbage")
            return (batches, garbage)
        }
        #expect(batches == 0 || garbage == 1)
    }
}
