import Foundation
import GRDB
import NIOCore
import OrchestraCore
import OrchestraTestSupport
import Testing

@testable import OrchestraLocalBroker

@Suite("broker check")
struct BrokerCheckTests {
    /// Fills a data directory with committed, aborted and open transactions, a group offset and a pending offset.
    private func fill(_ directory: String) async throws {
        try await withBroker(in: directory) { _, client in
            try await client.createTopic("plain", partitions: 2)
            try await client.createTopic("t")
            try await client.createTopic("u")
            for _ in 0..<5 { try await client.produce("plain", .of("a", "b", "c")) }
            var producer = TransactionalProducer(client: client, transactionalID: "x")
            try await producer.initialize()
            for (value, commits) in [("a", true), ("b", false), ("c", true)] {
                #expect(try await producer.add("t") == KafkaErrorCode.none)
                #expect(try await producer.produce("t", value) == .none)
                #expect(try await producer.addOffsets(of: "g", 3, in: "plain") == [.none, .none])
                #expect(try await producer.end(commits: commits) == .none)
            }
            var open = TransactionalProducer(client: client, transactionalID: "open")
            try await open.initialize()
            #expect(try await open.add("u") == KafkaErrorCode.none)
            #expect(try await open.produce("u", "open") == .none)
            #expect(try await open.addOffsets(of: "h", 2, in: "plain") == [.none, .none])
        }
    }

    /// Fills a data directory, runs `sql` on its database, and returns the result of the check.
    private func report(after sql: String) async throws -> BrokerCheckReport {
        let directory = try TemporaryDirectory()
        try await fill(directory.path)
        #expect(try BrokerCheck.run(directory: directory.path).problems == [], "The initial data must be valid.")
        let queue = try DatabaseQueue(path: directory.path + "/" + BrokerDatabase.fileName)
        try await queue.write { database in
            try database.execute(sql: sql)
            let changes = try Int.fetchOne(database, sql: "SELECT changes()") ?? 0
            #expect(changes > 0, "The statement changed no rows: \(sql)")
        }
        try queue.close()
        return try BrokerCheck.run(directory: directory.path)
    }

    @Test("deleting a topic while batches are being written to it leaves no orphaned rows")
    func deletingTopicDuringWritesLeavesNoOrphans() async throws {
        let directory = try TemporaryDirectory()
        try await withBroker(in: directory.path, configure: { _ in }) { (broker: LocalBroker, _, client) in
            try await client.createTopic("t")
            let initialized = try await client.call(InitProducerIDRequest(transactionTimeoutMilliseconds: 60_000))
            let producer = ProducerIdentity(producerID: initialized.producerID, epoch: initialized.producerEpoch)
            // Requests that arrive while the writer is blocked are committed together.
            let disk = BlockedWriter(broker.database)
            let produced = (Int32(0)..<3).map { sequence in
                let batch = RecordBatch.of([TestRecord("k", "v")], producer: producer, sequence: sequence)
                return client.start(ProduceRequest(topic: "t", batch))
            }
            let deleted = client.start(DeleteTopicsRequest(names: ["t"]))
            disk.release()
            for response in produced {
                #expect(try await response.get().topics.first?.partitions.first?.error == KafkaErrorCode.none)
            }
            #expect(try await deleted.get().results.map(\.error) == [.none])
        }
        #expect(try BrokerCheck.run(directory: directory.path).problems == [])
    }

    @Test("a consistent data directory passes the check, and its contents are counted")
    func acceptsConsistentData() async throws {
        let directory = try TemporaryDirectory()
        try await fill(directory.path)
        let report = try BrokerCheck.run(directory: directory.path)
        #expect(report.isConsistent)
        #expect(report.counts.topics == 3 && report.counts.partitions == 4)
        #expect(report.counts.records == 15 + 6 + 1)
        #expect(report.counts.transactionalIDs == 2 && report.counts.openTransactions == 1)
        #expect(report.counts.groups == 0 && report.counts.groupOffsets == 1)
    }

    private static func partition(of topic: String) -> String {
        "(SELECT p.id FROM log_partition p JOIN topic t ON t.id = p.topic_id WHERE t.name = '\(topic)' AND p.number = 0)"
    }

    @Test(
        "reports each kind of corruption",
        arguments: [
            ("UPDATE batch SET records = zeroblob(10) WHERE id = 1", "not a record batch"),
            (
                "UPDATE batch SET records = CAST(substr(records, 1, 70) || X'ff' || substr(records, 72) AS BLOB) WHERE id = 1",
                "checksum of the batch is wrong"
            ),
            ("UPDATE batch SET size = 1 WHERE id = 1", "claims"),
            ("UPDATE batch SET producer_epoch = 9 WHERE id = 1", "header and its row disagree"),
            ("DELETE FROM batch WHERE base_offset = 6 AND partition_id = \(partition(of: "plain"))", "are missing"),
            (
                "UPDATE batch SET base_offset = 5 WHERE base_offset = 6 AND partition_id = \(partition(of: "plain"))",
                "overlaps"
            ),
            (
                "UPDATE log_partition SET next_offset = 100 WHERE id = \(partition(of: "plain"))",
                "newest batches are missing"
            ),
            ("UPDATE log_partition SET log_start_offset = 100 WHERE id = \(partition(of: "plain"))", "after its end"),
            (
                "DELETE FROM batch WHERE last_offset >= 4 AND partition_id = \(partition(of: "t"))",
                "Acknowledged records are missing"
            ),
            ("DELETE FROM aborted", "missing from the aborted list"),
            (
                "INSERT INTO aborted (partition_id, last_offset, producer_id, first_offset, last_stable_offset) "
                    + "VALUES (\(partition(of: "t")), 4, 0, 4, 5)", "there is no marker"
            ),
            (
                "UPDATE producer SET transaction_first_offset = NULL WHERE partition_id = \(partition(of: "u"))",
                "stored as ended"
            ),
            ("DELETE FROM producer WHERE partition_id = \(partition(of: "u"))", "has no stored state"),
            (
                "UPDATE producer SET transaction_first_offset = 1 WHERE partition_id = \(partition(of: "t"))",
                "but the log has none"
            ),
            (
                "UPDATE producer SET epoch = -1 WHERE partition_id = \(partition(of: "t"))",
                "A fenced producer could write"
            ),
            ("DELETE FROM transaction_state WHERE transactional_id = 'open'", "not belong to any transactional ID"),
            ("DELETE FROM transaction_state WHERE transactional_id = 'open'", "stable offsets would wait forever"),
            ("UPDATE setting SET value = 0 WHERE name = 'next_producer_id'", "has not been issued"),
            ("UPDATE transaction_state SET state = 'odd'", "unknown state"),
            ("UPDATE group_offset SET partition = 7", "does not exist"),
            ("UPDATE topic_config SET value = 'soon'", "Invalid value"),
            ("DELETE FROM topic WHERE name = 'plain'", "do not belong to any topic"),
            (
                "DELETE FROM log_partition WHERE number = 0 AND topic_id = (SELECT id FROM topic WHERE name = 'plain')",
                "not 0, 1, 2"
            ),
        ])
    func reportsCorruption(sql: String, expected: String) async throws {
        let needsSetting = sql.contains("topic_config")
        let report = try await report(
            after: needsSetting
                ? "INSERT INTO topic_config (topic_id, name, value) SELECT id, 'retention.ms', 'soon' FROM topic" : sql)
        #expect(!report.isConsistent)
        #expect(
            report.problems.contains { $0.message.contains(expected) },
            "\(report.problems.map(\.description).joined(separator: "\n"))")
        #expect(report.problems.allSatisfy { !$0.nextStep.isEmpty })
    }

    @Test("a committed offset beyond the end of the log is reported as a note")
    func notesOffsetBeyondLogEnd() async throws {
        let report = try await report(after: "UPDATE group_offset SET next_offset = 999")
        #expect(report.isConsistent)
        #expect(report.notes.contains { $0.contains("999") })
    }

    @Test("reports a corrupt database page")
    func reportsCorruptPage() async throws {
        let directory = try TemporaryDirectory()
        try await fill(directory.path)
        let path = directory.path + "/" + BrokerDatabase.fileName
        // Checkpoint first, so that the page is read from the database file and not from the write-ahead log.
        let queue = try DatabaseQueue(path: path)
        try await queue.writeWithoutTransaction { _ = try $0.checkpoint(.truncate) }
        let pageSize = try await queue.read { try Int.fetchOne($0, sql: "PRAGMA page_size") ?? 4096 }
        let root = try await queue.read {
            try Int.fetchOne($0, sql: "SELECT rootpage FROM sqlite_master WHERE name = 'batch_place'") ?? 0
        }
        try queue.close()
        let file = try FileHandle(forUpdating: URL(fileURLWithPath: path))
        try file.seek(toOffset: UInt64((root - 1) * pageSize))
        try file.write(contentsOf: Data(repeating: 0x5a, count: pageSize))
        try file.close()
        let report = try BrokerCheck.run(directory: directory.path)
        #expect(report.problems.first?.place == "the database file")
    }

    @Test("rejects a directory that is in use, has no database or has a newer schema")
    func rejectsUnusableDirectory() async throws {
        let directory = try TemporaryDirectory()
        var error = #expect(throws: OrchestraError.self) { try BrokerCheck.run(directory: directory.path) }
        #expect(error?.code == .badConfiguration)
        try await withBroker(in: directory.path) { _, _ in
            error = #expect(throws: OrchestraError.self) { try BrokerCheck.run(directory: directory.path) }
            #expect(error?.code == .unavailable)
        }
        let queue = try DatabaseQueue(path: directory.path + "/" + BrokerDatabase.fileName)
        try await queue.write {
            try $0.execute(sql: "INSERT INTO grdb_migrations (identifier) VALUES ('broker-99')")
        }
        try queue.close()
        error = #expect(throws: OrchestraError.self) { try BrokerCheck.run(directory: directory.path) }
        #expect(error?.code == .quarantined)
    }

    /// Regression test. A failed lock closed its file descriptor twice, and the second call could close an unrelated
    /// socket that had reused the number.
    @Test("a failed lock attempt does not close unrelated file descriptors")
    func failedLockKeepsOtherDescriptorsOpen() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.path
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
        let lock = try DirectoryLock(directory: path)
        let lost = await withTaskGroup(of: Int.self) { group in
            group.addTask {
                for _ in 0..<20_000 { _ = try? DirectoryLock(directory: path) }
                return 0
            }
            group.addTask {
                (0..<50_000).count { _ in
                    let descriptor = open("/dev/null", O_RDONLY | O_CLOEXEC)
                    defer { close(descriptor) }
                    return fcntl(descriptor, F_GETFD) == -1
                }
            }
            return await group.reduce(0, +)
        }
        #expect(lost == 0)
        withExtendedLifetime(lock) {}
    }
}
