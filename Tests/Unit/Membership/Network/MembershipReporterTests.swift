import OrchestraMembership
import Testing

@testable import OrchestraMembershipNetwork

/// Tests the log messages about membership changes.
@Suite struct MembershipReporterTests {
    private func record(
        _ id: String, port: UInt16, generation: UInt64 = 1, incarnation: UInt32 = 0, _ status: MemberStatus = .alive
    ) -> MemberRecord {
        MemberRecord(
            id: NodeID(id), generation: generation, incarnation: incarnation, status: status,
            description: MemberDescription(role: .silo, address: NodeAddress(host: "silos.example", port: port)))
    }

    @Test func warnsOnceAboutDuplicateAddress() {
        let log = LogLines()
        var reporter = MembershipReporter(own: NodeID("s1"), logger: log.logger)
        var warnings: [String] { log.all.filter { $0.contains("advertise the same address") } }
        for record in [record("s1", port: 1), record("s2", port: 2), record("s3", port: 1)] {
            reporter.changed(record.id, record)
        }
        #expect(warnings.count == 1)
        #expect(log.contains("warning", "address=silos.example:1", "members=s1 s3"))
        // Newer records with the same address do not repeat the warning.
        for record in [record("s3", port: 1, incarnation: 1), record("s3", port: 1, generation: 2)] {
            reporter.changed(record.id, record)
        }
        #expect(warnings.count == 1)
        // Member s2 restarts with a copied configuration.
        reporter.changed(NodeID("s2"), record("s2", port: 1, generation: 2))
        #expect(warnings.count == 3, "Expected one more warning for each of the two other members: \(warnings)")
    }

    @Test func allowsReuseOfDeadMembersAddress() {
        let log = LogLines()
        var reporter = MembershipReporter(own: NodeID("s1"), logger: log.logger)
        for record in [record("s2", port: 2), record("s2", port: 2, .dead), record("s3", port: 2)] {
            reporter.changed(record.id, record)
        }
        #expect(!log.contains("advertise the same address"))
    }
}
