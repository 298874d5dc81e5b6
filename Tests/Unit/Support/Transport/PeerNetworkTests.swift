import NIOCore
import NIOPosix
import OrchestraCore
import OrchestraTestSupport
import OrchestraTransport
import Synchronization
import Testing

/// Tests gossip, probes and duplicate connections over real sockets.
@Suite struct PeerNetworkTests {
    @Test func messagesGoBothWaysOverOneConnection() async throws {
        let a = try TestNode("a")
        let b = try TestNode("b")
        try await withNodes([a, b]) {
            a.send("hello", to: b)
            try await eventually("b receives the message") { b.messages == ["a: hello"] }
            b.send("hello yourself", to: a)
            try await eventually("a receives the message") { a.messages == ["b: hello yourself"] }
            #expect(a.connected == ["b"] && b.connected == ["a"])
            #expect(a.network.dialedCounters.connections == 1 && b.network.dialedCounters.connections == 0)
        }
    }

    /// When both nodes dial simultaneously, one connection remains and no message is lost.
    @Test func simultaneousDialsEndInOneConnection() async throws {
        // In about 1 run in 100, one dial's proof is in transit when the other connection opens.
        for _ in 0..<60 {
            let a = try TestNode("a")
            let b = try TestNode("b")
            try await withNodes([a, b]) {
                a.send("from a", to: b)
                b.send("from b", to: a)
                try await eventually("both messages arrive: \(a.inputs) \(b.inputs)") {
                    a.messages == ["b: from b"] && b.messages == ["a: from a"]
                }
                let dials = a.network.dialedCounters.connections + b.network.dialedCounters.connections
                #expect(dials == 1)
                #expect(a.failures.isEmpty && b.failures.isEmpty)
                #expect(a.disconnected.isEmpty && b.disconnected.isEmpty)
            }
        }
    }

    @Test func reachesNonListeningNodeOverItsOwnConnection() async throws {
        let client = try TestNode("client", listens: false)
        let silo = try TestNode("silo")
        try await withNodes([client, silo]) {
            let toClient = Gossip.Target(nodeID: "client", address: nil)
            silo.network.gossip.send(ByteBuffer(string: "too early"), to: toClient)
            client.send("hello", to: silo)
            try await eventually("the silo receives the message") { silo.messages == ["client: hello"] }
            silo.network.gossip.send(ByteBuffer(string: "welcome"), to: toClient)
            try await eventually("the client receives the message") { client.messages == ["silo: welcome"] }
            #expect(silo.network.gossip.dropped == 1)
        }
    }

    /// This happens when `orchestra cluster drain` runs in the container of a silo whose `cluster.advertise` has port
    /// 0.
    @Test func nonListeningNodeAdvertisesNoAddress() async throws {
        let advertise = HostAndPort(host: "127.0.0.1", port: 0)
        let client = try TestNode("client", listens: false, advertise: advertise)
        let silo = try TestNode("silo")
        try await withNodes([client, silo]) {
            let reachable = try await client.network.advertisedAddress()
            #expect(reachable == nil)
            client.send("hello", to: silo)
            try await eventually("the silo receives the message") { silo.messages == ["client: hello"] }
        }
    }

    @Test func restartedPeerReplacesItsPredecessor() async throws {
        let silo = try TestNode("silo")
        try await withNodes([silo]) {
            let old = try TestNode("x", generation: 1)
            let new = try TestNode("x", generation: 2)
            try await withNodes([old, new]) {
                old.send("one", to: silo)
                // Also wait for the message, because messages in flight are lost when the connection is replaced.
                try await eventually("the old node connects") { silo.connected == ["x"] && silo.messages == ["x: one"] }
                new.send("two", to: silo)
                try await eventually("the new node connects") { silo.messages == ["x: one", "x: two"] }
                try await eventually("the old node is disconnected") { old.disconnected == ["silo"] }
                old.send("three", to: silo)
                try await eventually("the old node is rejected") {
                    old.failures.contains { "\($0)".contains("has been restarted") }
                }
                #expect(silo.messages.count == 2)
            }
        }
    }

    @Test func probeDistinguishesRefusedSilentAndAlive() async throws {
        let a = try TestNode("a")
        let b = try TestNode("b")
        let silent = try await SilentListener()
        try await withNodes([a, b]) {
            a.send("first", to: b)
            try await eventually("the nodes are connected") { b.connected == ["a"] }
            let answered = await a.network.probe(b.address, expecting: "b", timeout: .seconds(5))
            #expect(try answered.get().identity.nodeID == "b")
            #expect(a.disconnected.isEmpty, "a probe does not affect the existing connection")
            let other = await a.network.probe(b.address, expecting: "x", timeout: .seconds(5))
            guard case .failure(.failed(let error)) = other else { throw TestFailure("\(other)") }
            #expect(error.kind == .wrongNode)
            let address = HostAndPort(host: "127.0.0.1", port: silent.port)
            let timedOut = await a.network.probe(address, timeout: .milliseconds(300))
            #expect(timedOut == .failure(.timedOut))
            await b.network.closeListener()
            a.send("second", to: b)
            try await eventually("existing connections stay open") { b.messages.last == "a: second" }
            let refused = await a.network.probe(b.address, timeout: .seconds(5))
            #expect(refused == .failure(.refused))
        }
        try await silent.close()
    }

    @Test func reportsAndRetriesFailedDials() async throws {
        let a = try TestNode("a")
        let b = try TestNode("b")
        try await b.start()
        let target = b.target
        await b.stop()
        try await withNodes([a]) {
            a.network.gossip.send(ByteBuffer(string: "anybody?"), to: target)
            try await eventually("the dial is refused") { a.failures == [.refused] }
            a.network.gossip.send(ByteBuffer(string: "anybody?"), to: target)
            try await eventually("the dial is refused again after a backoff") { a.failures == [.refused, .refused] }
            #expect(a.network.gossip.dropped == 2)
        }
    }

    /// A new node reuses the address of a node whose failure has not been detected yet.
    @Test func redialsAddressThatTwoNodesShared() async throws {
        let a = try TestNode("a")
        let b = try TestNode("b")
        try await withNodes([a, b]) {
            a.send("to b", to: b)
            // Send to the dead node while the dial to b is in progress.
            let dead = Gossip.Target(nodeID: "dead", address: b.address)
            a.network.gossip.send(ByteBuffer(string: "to the dead"), to: dead)
            try await eventually("the dial to the dead node fails: \(a.inputs)") {
                a.failures.contains { if case .failed(let error) = $0 { error.kind == .wrongNode } else { false } }
            }
            a.network.gossip.disconnect("b")
            try await eventually("the connection is closed") { a.disconnected == ["b"] }
            a.send("again", to: b)
            try await eventually("b is dialed again") { b.messages.last == "a: again" }
            #expect(!b.messages.contains("a: to the dead"))
        }
    }

    /// A stalled consumer applies backpressure to the sender instead of exhausting memory.
    @Test func unreadGossipIsBounded() async throws {
        var limits = TransportLimits()
        limits.maximumGossipInputBytes = 1 << 20
        limits.maximumGossipBytes = 1 << 20
        limits.compressionThreshold = .max
        let a = try TestNode("a", limits: limits)
        let b = try TestNode("b", limits: limits)
        try await a.start()
        try await b.start(reads: false)
        let message = ByteBuffer(repeating: 7, count: 100_000)
        try await eventually("the sender drops messages") {
            for _ in 0..<10 { a.network.gossip.send(message, to: b.target, priority: .bulk) }
            return a.network.gossip.dropped > 500
        }
        #expect(b.network.gossip.inputs.dropped == 0, "backpressure prevents drops at the receiver")
        b.startReading()
        a.send("end", to: b)
        try await eventually("the accepted messages arrive") { b.messages.contains("a: end") || b.messages.count > 20 }
        await a.stop()
        await b.stop()
    }

    @Test func largeMessagesAreCompressedAndArriveIntact() async throws {
        let a = try TestNode("a")
        let b = try TestNode("b")
        try await withNodes([a, b]) {
            let text = String(repeating: "membership ", count: 100_000)
            a.send(text, to: b, .bulk)
            a.send("small", to: b)
            try await eventually("both arrive") { b.messages.count == 2 }
            #expect(Set(b.messages) == ["a: \(text)", "a: small"])
        }
    }

    /// Calls share the port with gossip, and one connection carries calls in both directions.
    @Test func callsGoBothWays() async throws {
        let a = try TestNode("a")
        let b = try TestNode("b")
        let servers = [a, b].map { CallServer(network: $0.network, handler: ScriptedHandler.echo) }
        try await withNodes([a, b]) {
            let toB = b.address
            let toA = a.address
            let clients = [
                CallClient(network: a.network, peers: [toB]), CallClient(network: b.network, peers: [toA]),
            ]
            try await whileRunning(servers[0]) {
                try await whileRunning(clients[0]) {
                    try await whileRunning(clients[1]) {
                        for client in clients {
                            let payload = try await client.handle(request([4, 2])).payload
                            #expect(payload == [4, 2])
                        }
                        try await eventually("both are connected") { clients.allSatisfy { $0.isConnected } }
                        #expect(a.network.acceptedCounters.connections + b.network.acceptedCounters.connections == 1)
                        #expect(a.network.acceptedCounters.calls == 1 && b.network.acceptedCounters.calls == 1)
                    }
                }
            }
        }
    }

    /// Each side writes more than the socket buffers hold. The nodes would deadlock if they finished writing before
    /// reading.
    @Test func concurrentLargeCallsInBothDirectionsDoNotDeadlock() async throws {
        var limits = TransportLimits()
        limits.compressionThreshold = .max
        let a = try TestNode("a", limits: limits)
        let b = try TestNode("b", limits: limits)
        let servers = [a, b].map { CallServer(network: $0.network, handler: ScriptedHandler.echo) }
        try await withNodes([a, b]) {
            let clients = [
                CallClient(network: a.network, peers: [b.address]), CallClient(network: b.network, peers: [a.address]),
            ]
            try await whileRunning(servers[0]) {
                try await whileRunning(servers[1]) {
                    try await whileRunning(clients[0]) {
                        try await whileRunning(clients[1]) {
                            try await eventually("both are connected") { clients.allSatisfy { $0.isConnected } }
                            let connections = [a, b].map { $0.network.acceptedCounters.connections }
                            let payload = Bytes(repeating: 7, count: 4 << 20)
                            try await withThrowingTaskGroup(of: Bool.self) { group in
                                for client in clients + clients {
                                    group.addTask { try await client.handle(request(payload)).payload == payload }
                                }
                                for try await isCorrect in group { #expect(isCorrect) }
                            }
                            #expect([a, b].map { $0.network.acceptedCounters.connections } == connections)
                        }
                    }
                }
            }
        }
    }

    /// The response to a draining node's last call also closes the connection. The caller must still receive that
    /// response.
    @Test func drainingNodeReceivesResponsesToItsOwnCalls() async throws {
        let gate = Gate()
        let a = try TestNode("a")
        let b = try TestNode("b")
        try await withNodes([a, b]) {
            let servers = [
                CallServer(network: a.network, handler: ScriptedHandler.echo),
                CallServer(network: b.network, handler: gate.handler),
            ]
            let client = CallClient(network: a.network, peers: [b.address])
            try await whileRunning(client) {
                try await whileRunning(servers[1]) {
                    let call = Task { try await client.handle(request(timeLeft: .seconds(60))) }
                    try await eventually("the call is waiting") { gate.waiting.load(ordering: .relaxed) == 1 }
                    try await whileRunning(servers[0]) {}
                    let begin = ContinuousClock.now
                    gate.open()
                    #expect(try await call.value.version == 1)
                    #expect(ContinuousClock.now - begin < .seconds(10))
                }
            }
        }
    }

    @Test func seedsAreResolvedToAllAddresses() async throws {
        let addresses = try await SeedResolver.resolve(HostAndPort(host: "localhost", port: 7600))
        #expect(addresses.contains { $0 == HostAndPort(host: "127.0.0.1", port: 7600) || $0.host == "::1" })
        #expect(Set(addresses).count == addresses.count)
        await #expect(throws: OrchestraError.self) {
            try await SeedResolver.resolve(HostAndPort(host: "no-such-host.invalid", port: 1))
        }
    }
}
