import Foundation
import Logging
import NIOCore
import NIOPosix
import OrchestraCore
import OrchestraTestSupport
import OrchestraTransport
import Testing

/// Tests which peers are rejected, and that both sides log the reason.
@Suite struct AdmissionTests {
    private func expectRejection(
        _ a: TestNode, _ b: TestNode, kind: WireError.Kind, logging message: String
    ) async throws {
        try await withNodes([a, b]) {
            a.send("let me in", to: b)
            try await eventually("a's dial fails: \(a.inputs)") {
                a.failures.contains { if case .failed(let error) = $0 { error.kind == kind } else { false } }
            }
            // The listener may send the refusal before it logs the reason.
            try await eventually("b logs the rejection: \(b.log.all)") { b.log.count("reason=") > 0 }
            #expect(b.inputs.isEmpty)
            #expect(b.network.acceptedCounters.violations[kind, default: 0] >= 1)
            for node in [a, b] {
                let lines = node.log.all.filter { $0.contains("reason=\(kind.rawValue)") && $0.contains(message) }
                #expect(lines.count == 1, "\(node.network.identity): \(node.log.all)")
            }
        }
    }

    @Test func rejectsDifferentSecret() async throws {
        try await expectRejection(
            TestNode("a", secret: "one secret of a cluster"), TestNode("b", secret: "another secret of it"),
            kind: .wrongSecret, logging: "do not have the same cluster secret")
    }

    @Test func rejectsMissingSecret() async throws {
        try await expectRejection(
            TestNode("a"), TestNode("b", secret: "another secret of it"), kind: .wrongSecret,
            logging: "and silo a has none")
    }

    @Test func rejectsDifferentCluster() async throws {
        try await expectRejection(
            TestNode("a", cluster: "staging"), TestNode("b"), kind: .wrongCluster, logging: "\"staging\"")
    }

    @Test func admitsMatchingSecret() async throws {
        let secret = "the secret of both nodes"
        let a = try TestNode("a", secret: secret)
        let b = try TestNode("b", secret: secret)
        try await withNodes([a, b]) {
            a.send("hello", to: b)
            try await eventually("the message arrives") { b.messages == ["a: hello"] }
            #expect(!(a.log.all + b.log.all).contains { $0.contains(secret) })
        }
    }

    @Test(arguments: ["0.0.0.0", "::"]) func nonLoopbackListenerRequiresSecret(_ host: String) async throws {
        let network = try PeerNetwork(
            PeerNetworkConfiguration(
                identity: NodeIdentity(nodeID: "a", role: .silo), listen: HostAndPort(host: host, port: 0)),
            logger: quiet)
        await #expect { try await network.start() } throws: { error in
            (error as? OrchestraError)?.code == .badConfiguration && "\(error)".contains("ORCHESTRA_CLUSTER_SECRET")
        }
        // Callers that wait for the port also get the error.
        await #expect(throws: OrchestraError.self) { try await network.boundPort() }
        await network.shutDown()
    }

    // MARK: TLS

    @Test func nodesConnectOverTLS() async throws {
        try await withTemporaryDirectory { folder in
            let tls = try TLSFiles(Certificates.cluster(in: folder))
            let secret = "and a secret on top of it"
            let a = try TestNode("a", secret: secret, tls: tls)
            let b = try TestNode("b", secret: secret, tls: tls)
            try await withNodes([a, b]) {
                let text = String(repeating: "large ", count: 200_000)
                a.send(text, to: b, .bulk)
                b.send("hello", to: a)
                try await eventually("both messages arrive") {
                    a.messages == ["b: hello"] && b.messages == ["a: \(text)"]
                }
                let probe = await a.network.probe(b.address, expecting: "b", timeout: .seconds(5))
                #expect(try probe.get().identity.nodeID == "b")
            }
        }
    }

    @Test func rejectsPlaintextPeerWithReason() async throws {
        try await withTemporaryDirectory { folder in
            let tls = try TLSFiles(Certificates.cluster(in: folder))
            try await expectRejection(TestNode("a"), TestNode("b", tls: tls), kind: .badTLS, logging: "TLS")
        }
    }

    @Test func plaintextNodeRejectsTLSPeer() async throws {
        try await withTemporaryDirectory { folder in
            let tls = try TLSFiles(Certificates.cluster(in: folder))
            let a = try TestNode("a", tls: tls)
            let b = try TestNode("b")
            try await withNodes([a, b]) {
                a.send("hello", to: b)
                try await eventually("a's dial fails") { !a.failures.isEmpty }
                try await eventually("b logs the reason: \(b.log.all)") { b.log.count("the peer uses TLS") == 1 }
            }
        }
    }

    @Test func rejectsUntrustedCertificateOnEitherSide() async throws {
        try await withTemporaryDirectory { folder in
            let good = try TLSFiles(Certificates.cluster(in: folder))
            for files in [Certificates.stranger, Certificates.distrustful] {
                let bad = try TLSFiles(files(folder))
                for (first, second) in [(good, bad), (bad, good)] {
                    let a = try TestNode("a", tls: first)
                    let b = try TestNode("b", tls: second)
                    try await withNodes([a, b]) {
                        a.send("hello", to: b)
                        try await eventually("a fails") { !a.failures.isEmpty }
                        try await eventually("the reason is logged: \(a.log.all) \(b.log.all)") {
                            a.log.count("reason=badTLS") + b.log.count("reason=badTLS") >= 1
                        }
                        #expect(b.connected.isEmpty && b.messages.isEmpty)
                    }
                }
            }
        }
    }

    /// The peer has a certificate that the cluster's CA signed, but the certificate names other nodes.
    @Test func rejectsCertificateIssuedForAnotherNode() async throws {
        try await withTemporaryDirectory { folder in
            let files = try TLSFiles(Certificates.cluster(in: folder))
            let narrow = try TLSFiles(Certificates.narrow(in: folder))
            // Test both the dialer's and the listener's certificate.
            for (first, second) in [(narrow, files), (files, narrow)] {
                try await expectRejection(
                    TestNode("b-1", tls: first), TestNode("b-2", tls: second), kind: .wrongCertificate,
                    logging: "URI:orchestra://silo/b-")
            }
            let a = try TestNode("a-1", tls: narrow)
            let b = try TestNode("b", tls: files)
            try await withNodes([a, b]) {
                a.send("hello", to: b)
                try await eventually("the node that the certificate names is admitted") { b.messages == ["a-1: hello"] }
            }
        }
    }

    @Test func rejectsExpiredCertificate() async throws {
        try await withTemporaryDirectory { folder in
            let files = try TLSFiles(Certificates.cluster(in: folder))
            let a = try TestNode("a", tls: TLSFiles(Certificates.expired(in: folder)))
            let b = try TestNode("b", tls: files)
            try await withNodes([a, b]) {
                a.send("hello", to: b)
                try await eventually("a fails") { !a.failures.isEmpty }
                try await eventually("b logs the reason: \(b.log.all)") { b.log.count("certificate has expired") >= 1 }
                #expect(b.connected.isEmpty)
            }
        }
    }

    /// Each probe opens a new connection, so the test can check both directions.
    @Test func reloadsRenewedCertificateWithoutRestart() async throws {
        try await withTemporaryDirectory { folder in
            let old = try Certificates.expired(in: folder)
            let renewed = try Certificates.cluster(in: folder)
            var limits = TransportLimits()
            limits.certificateInterval = .milliseconds(5)
            let a = try TestNode("a", tls: TLSFiles(old), limits: limits)
            let b = try TestNode("b", tls: TLSFiles(renewed), limits: limits)
            try await withNodes([a, b]) {
                for (dialer, listener) in [(a, b), (b, a)] {
                    let answer = await dialer.network.probe(listener.address, timeout: .seconds(5))
                    #expect(throws: ConnectionEnd.self) { try answer.get() }
                }
                // Both certificates use the same key.
                try Data(contentsOf: URL(filePath: renewed.certificate)).write(to: URL(filePath: old.certificate))
                for (dialer, listener) in [(a, b), (b, a)] {
                    try await eventually("the renewed certificate is used") {
                        let answer = await dialer.network.probe(listener.address, timeout: .seconds(5))
                        return (try? answer.get())?.identity == listener.network.identity
                    }
                }
            }
        }
    }

    @Test func errorNamesUnusableTLSFile() async throws {
        try withTemporaryDirectory { folder in
            var files = try TLSFiles(Certificates.cluster(in: folder))
            files.key = "/no/such/file.pem"
            #expect { try TestNode("a", tls: files) } throws: { "\($0)".contains("/no/such/file.pem") }
        }
    }

    // MARK: Connection floods

    /// Opens 10,000 idle connections, a few hundred at a time. Existing members must stay connected, and a new member
    /// must be able to join during the flood.
    @Test func idleConnectionFloodDoesNotAffectMembers() async throws {
        var limits = TransportLimits()
        limits.maximumPendingHandshakes = 64
        let secret = "the secret of the members"
        let a = try TestNode("a", secret: secret, limits: limits)
        let b = try TestNode("b", secret: secret)
        let late = try TestNode("late", secret: secret)
        let floodSize = 10_000
        let start = ContinuousClock.now
        try await withNodes([a, b, late]) {
            b.send("before", to: a)
            try await eventually("b is connected") { a.connected == ["b"] }
            try await withThrowingTaskGroup(of: Void.self) { group in
                let port = a.address.port
                for _ in 0..<20 {
                    group.addTask {
                        for _ in 0..<floodSize / 20 {
                            // Leave the connection open, so that the node has to close it.
                            _ = try? await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
                                .connect(host: "127.0.0.1", port: port).get()
                        }
                    }
                }
                late.send("let me in", to: a)
                try await eventually("a new member connects") {
                    a.messages.contains("late: let me in")
                }
                try await group.waitForAll()
            }
            b.send("after", to: a)
            try await eventually("b can still send") { a.messages.contains("b: after") }
            #expect(a.disconnected.isEmpty)
            try await eventually("the idle connections are evicted") {
                a.network.acceptedCounters.evicted >= floodSize - limits.maximumPendingHandshakes - 100
            }
            let lines = a.log.count("Rejected or closed a connection")
            let minutes = Int(start.duration(to: .now) / .seconds(60))
            #expect((1...minutes + 1).contains(lines), "expected one line per minute: \(a.log.all)")
        }
    }
}
