import OrchestraCore
import OrchestraGrains
import OrchestraKafka
import OrchestraSilo
import OrchestraTestSupport
import Testing

@testable import OrchestraBackup

/// Tests the check of a backup that precedes every restore.
@Suite struct RestoreTests {
    /// Writes a backup with one entry, and runs the check that precedes every restore.
    private func verifyBackup(with entry: BackupEntry) throws {
        let temporary = try TemporaryDirectory()
        defer { withExtendedLifetime(temporary) {} }
        let folder = temporary.path
        let writer = try BackupWriter(path: "\(folder)/backup")
        try writer.add(entry)
        try writer.finish(with: BackupSummary(takenAt: Timestamp(millisecondsSinceEpoch: 0), partitionCount: 1))
        _ = try Restore.verify("\(folder)/backup")
    }

    @Test(arguments: ["../outside", "acme/../../outside", "/etc/outside", "acme/a\u{0}b", "store-id", ""])
    func backupWithAnInvalidBlobKeyIsRejected(_ key: String) throws {
        try verifyBackup(with: .blob(key: "_/0123abcd-xyz", contents: [1]))
        let error = #expect(throws: OrchestraError.self) { try verifyBackup(with: .blob(key: key, contents: [1])) }
        #expect(error?.code == .invalidArgument)
    }

    @Test func backupWithARecordForAnUnlistedTopicIsRejected() throws {
        try verifyBackup(with: .record(ProducerRecord(topic: Topics.state, partition: 0, key: [1], value: [1])))
        let record = ProducerRecord(topic: "payments", partition: 0, key: [1], value: [1])
        let error = #expect(throws: OrchestraError.self) { try verifyBackup(with: .record(record)) }
        #expect(error?.code == .invalidArgument)
    }
}
