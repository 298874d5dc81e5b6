import Testing

@testable import OrchestraMembership

@Suite struct RefutationHistoryTests {
    private let settings = MembershipSettings()

    @Test func refutationsExpireAndApplyToOneGeneration() {
        var refutationHistory = RefutationHistory()
        let id = NodeID("node-1")
        func extraProbes(_ generation: UInt64 = 1, at second: Int) -> Int {
            refutationHistory.extraProbes(
                of: id, generation: generation, at: .zero + .seconds(second), settings: settings)
        }
        #expect(extraProbes(at: 0) == 0)
        for count in 1...5 {
            refutationHistory.recordRefutation(of: id, generation: 1, at: .zero + .seconds(count), settings: settings)
            #expect(extraProbes(at: count) == min(count, settings.maximumExtraProbes))
        }
        #expect(extraProbes(2, at: 6) == 0)
        #expect(extraProbes(at: 64) == settings.maximumExtraProbes)
        #expect(extraProbes(at: 65) == 0)
        refutationHistory.recordRefutation(of: id, generation: 1, at: .zero + .seconds(70), settings: settings)
        #expect(extraProbes(at: 70) == 1)
    }

    /// Counts the failed probes before a member is accused when it refutes some suspicions and then stops responding.
    @Test(arguments: [(0, 1), (1, 2), (2, 3), (3, 4), (9, 4)])
    func recentRefutationsRequireMoreFailedProbes(refutations: Int, failures: Int) {
        var node = TestNode()
        for incarnation in 0..<UInt32(refutations) {
            let accusations = [Accusation(accuser: NodeID("node-2"), isRefusal: false)]
            let suspicion = record("node-1", incarnation: incarnation, status: .suspect)
            _ = node.receive(rumors: [Rumor(record: suspicion, accusations: accusations)], from: "node-2")
            _ = node.receive(rumors: [Rumor(record: record("node-1", incarnation: incarnation + 1))], from: "node-2")
        }
        #expect(failuresUntilAccused("node-1", by: &node) == failures)
    }

    /// Returns the number of failed probes before the member is accused. All other members respond to pings.
    private func failuresUntilAccused(_ name: String, by node: inout TestNode) -> Int? {
        var failures = 0
        var directives: [MembershipDirective] = []
        for _ in 0..<4000 {
            let pings = directives.compactMap { directive -> (NodeID, UInt32)? in
                guard case .send(let message, let peer, _) = directive, case .ping(let sequence) = message.body,
                    peer.name != name
                else { return nil }
                return (peer, sequence)
            }
            directives = pings.flatMap { node.receive(.ack(sequence: $0.1), from: $0.0.name) }
            directives += node.step(.wake, after: .milliseconds(5))
            for case .observed(let observation) in directives {
                if case .probeFailed = observation { failures += 1 }
                if case .accused = observation { return failures }
            }
        }
        return nil
    }
}
