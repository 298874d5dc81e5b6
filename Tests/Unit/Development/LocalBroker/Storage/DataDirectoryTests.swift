import Foundation
import GRDB
import Logging
import OrchestraCore
import OrchestraTestSupport
import Testing

@testable import OrchestraLocalBroker

@Suite("Data directory")
struct DataDirectoryTests {
    private func open(_ path: String) throws(OrchestraError) -> LocalBroker {
        try LocalBroker(
            LocalBrokerConfiguration(dataDirectory: path),
            logger: quiet)
    }

    @Test("two brokers cannot use the same directory")
    func lock() throws {
        let directory = try TemporaryDirectory()
        let first = try open(directory.path)
        let error = #expect(throws: OrchestraError.self) { try open(directory.path) }
        #expect(error?.code == .unavailable)
        _ = first.database
    }

    @Test("names and metadata keep their NUL characters")
    func storesNULCharacters() throws {
        let directory = try TemporaryDirectory()
        let database = try BrokerDatabase.open(directory: directory.path, syncsToDisk: false)
        let partition = TopicPartition(topic: "t", partition: 0)
        let texts = ["", "a", "a\0b"]
        try database.pool.write { connection in
            for text in texts {
                let committed = CommittedOffset(
                    offset: 1, metadata: text, commitTime: Timestamp(millisecondsSinceEpoch: 0))
                try WriteOperation.group(.storeOffset(groupID: text, partition, committed)).apply(to: connection)
            }
        }
        let offsets = try database.loadState().offsets
        #expect(offsets.map(\.groupID).sorted() == texts)
        #expect(offsets.map(\.committed.metadata).sorted() == texts)
    }

    @Test("a vacuum removes the fragments of deleted rows")
    func vacuumRemovesFragments() throws {
        let directory = try TemporaryDirectory()
        let database = try BrokerDatabase.open(directory: directory.path, syncsToDisk: false)
        var random = SeededGenerator(seed: 1)
        let start = Timestamp(millisecondsSinceEpoch: 0)
        try database.pool.writeWithoutTransaction { connection in
            try connection.vacuumIfDue(every: .seconds(60), at: start)
            for id in 0..<3_000 {
                let word = id % 8 == 0 ? "public " : "secret "
                try connection.execute(
                    sql: "INSERT INTO batch VALUES (?1, 1, ?1, ?1, 0, 0, 0, 0, 0, 0, NULL, ?2)",
                    arguments: [id, String(repeating: word, count: .random(in: 3...100, using: &random))])
            }
            for id in (0..<3_000).shuffled(using: &random) where id % 8 != 0 {
                try connection.execute(sql: "DELETE FROM batch WHERE id = ?", arguments: [id])
            }
            try connection.vacuumIfDue(every: .seconds(60), at: start + .seconds(60))
            try connection.checkpoint(.truncate)
        }
        let contents = try Data(contentsOf: URL(filePath: database.pool.path))
        #expect(contents.firstRange(of: Data("secret".utf8)) == nil)
        #expect(contents.firstRange(of: Data("public".utf8)) != nil)
    }

    @Test("a file that is not a database is rejected and left unchanged")
    func rejectsNonDatabaseFile() throws {
        let directory = try TemporaryDirectory()
        try FileManager.default.createDirectory(atPath: directory.path, withIntermediateDirectories: true)
        let file = directory.path + "/" + BrokerDatabase.fileName
        let contents = Data(
            "these are my holiday notes, not a database; please do not overwrite them at all, thanks!".utf8)
        try contents.write(to: URL(fileURLWithPath: file))
        let error = #expect(throws: OrchestraError.self) { try open(directory.path) }
        #expect(error?.code == .quarantined)
        #expect(try Data(contentsOf: URL(fileURLWithPath: file)) == contents)
    }

    @Test("another program's database is rejected", arguments: [0, 4711])
    func foreignDatabase(applicationID: Int) throws {
        let directory = try TemporaryDirectory()
        try FileManager.default.createDirectory(atPath: directory.path, withIntermediateDirectories: true)
        let queue = try DatabaseQueue(path: directory.path + "/" + BrokerDatabase.fileName)
        try queue.write { database in
            try database.execute(sql: "PRAGMA application_id = \(applicationID); CREATE TABLE note (text)")
        }
        try queue.close()
        let error = #expect(throws: OrchestraError.self) { try open(directory.path) }
        #expect(error?.code == .quarantined)
    }

    @Test("a newer schema is rejected")
    func newerSchema() throws {
        let directory = try TemporaryDirectory()
        do {
            let broker = try open(directory.path)
            try broker.database.write { database in
                try database.execute(sql: "INSERT INTO grdb_migrations (identifier) VALUES ('broker-99')")
                // The broker must ignore the Schema Registry's migrations.
                try database.execute(sql: "INSERT INTO grdb_migrations (identifier) VALUES ('registry-99')")
            }
        }
        let error = #expect(throws: OrchestraError.self) { try open(directory.path) }
        #expect(error?.code == .quarantined)
        #expect(error?.message.contains("broker-99") == true)
        #expect(error?.message.contains("registry-99") == false)
    }

    @Test("a damaged database is rejected")
    func damaged() throws {
        let directory = try TemporaryDirectory()
        do { _ = try open(directory.path) }
        let file = URL(fileURLWithPath: directory.path + "/" + BrokerDatabase.fileName)
        var contents = try Data(contentsOf: file)
        for index in 100..<contents.count { contents[index] = 0x5a }
        try contents.write(to: file)
        let error = #expect(throws: OrchestraError.self) { try open(directory.path) }
        #expect(error?.code == .quarantined)
    }

    @Test("the cluster ID survives a restart")
    func clusterID() async throws {
        let directory = try TemporaryDirectory()
        var clusterIDs: [String?] = []
        for _ in 0..<2 {
            try await withBroker(in: directory.path) { _, client in
                clusterIDs.append(try await client.call(MetadataRequest(topics: [])).clusterID)
            }
        }
        #expect(clusterIDs[0] != nil && clusterIDs[0] == clusterIDs[1])
    }
}
