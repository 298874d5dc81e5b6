import NIOCore
import OrchestraCore
import OrchestraTestSupport
import OrchestraTransport
import ServiceLifecycle
import Synchronization
import Testing

/// Tests connections that open late, break, drain and reconnect.
@Suite struct ConnectionTests {
    private func call(
        _ client: CallClient, _ kind: GrainCallRequest.Kind = .query, newerThan: UInt64? = nil
    ) -> Task<GrainCallReply, any Error> {
        Task { () async throws(OrchestraError) in try await client.handle(request(kind: kind, newerThan: newerThan)) }
    }

    /// Returns a port that no process listens on.
    private func freePort() async throws -> Int {
        try await withServer(ScriptedHandler.echo) { _, port in port }
    }

    @Test func callWaitsForPeerToStart() async throws {
        let port = try await freePort()
        try await withClient(port) { client in
            let early = call(client)
            try await eventually("a dial is refused") {
                if case .disconnected(.some) = client.status.values.first { true } else { false }
            }
            try await withServer(ScriptedHandler.echo, port: port) { _, _ in
                let answer = try await early.value.payload
                #expect(answer == [1, 2, 3])
            }
        }
    }

    @Test func callToUnreachablePeerTimesOutWithReason() async throws {
        let port = try await freePort()
        try await withClient(port) { client in
            try await eventually("a dial is refused") {
                if case .disconnected(.some) = client.status.values.first { true } else { false }
            }
            let error = await failure { () async throws(OrchestraError) in
                try await client.handle(request(timeLeft: .milliseconds(300)))
            }
            #expect(error?.code == .unavailable)
            #expect(error?.message.contains("127.0.0.1:\(port)") == true)
            #expect(error?.message.contains("cannot connect") == true)
            #expect(!client.isConnected)
        }
    }

    @Test func cancellingUnsentCallFailsAsUnavailable() async throws {
        let port = try await freePort()
        try await withClient(port) { client in
            let waiting = call(client, .command)
            waiting.cancel()
            #expect(await error(of: waiting)?.code == .unavailable, "an unsent command has a known outcome")
        }
    }

    /// Sent queries fail with `unavailable`, and sent commands with `outcomeUnknown`. Later calls reach the next server
    /// on the same port.
    @Test func brokenConnectionFailsSentCalls() async throws {
        let port = try await freePort()
        let gate = Gate()
        try await withClient(port) { client in
            var sent: [Task<GrainCallReply, any Error>] = []
            try await withServer(gate.handler, port: port) { _, _ in
                sent = [call(client, .query), call(client, .command)]
                try await eventually("both calls are waiting") { gate.waiting.load(ordering: .relaxed) == 2 }
            }
            #expect(await error(of: sent[0])?.code == .unavailable)
            #expect(await error(of: sent[1])?.code == .outcomeUnknown)
            let next = call(client, .command)
            try await withServer(ScriptedHandler.echo, port: port) { _, _ in
                let answer = try await next.value.payload
                #expect(answer == [1, 2, 3])
            }
        }
        #expect(gate.cancelled.load(ordering: .relaxed) == 2, "handlers of a dead connection are cancelled")
    }

    /// A graceful shutdown finishes the calls in progress, asks long polls to retry, and rejects new calls.
    @Test func serverDrainsOnGracefulShutdown() async throws {
        let gate = Gate()
        let server = CallServer(host: "127.0.0.1", port: 0, handler: gate.handler, logger: quiet)
        let services = ServiceGroup(services: [server], logger: quiet)
        let running = Task { try await services.run() }
        try await withClient(try await server.boundPort()) { client in
            let command = call(client, .command)
            let longPoll = call(client, .query, newerThan: 4)
            try await eventually("both calls are waiting") { gate.waiting.load(ordering: .relaxed) == 2 }
            await services.triggerGracefulShutdown()
            #expect(await error(of: longPoll)?.code == .unavailable)
            let late = await failure { () async throws(OrchestraError) in
                try await client.handle(request(timeLeft: .milliseconds(300)))
            }
            #expect(late?.code == .unavailable)
            gate.open()
            let answer = try await command.value.version
            #expect(answer == 1)
            try await running.value
        }
    }

    /// One of two peers shuts down while the other stays available.
    @Test func reroutesCallsFromDisconnectedPeer() async throws {
        let leaving = CallServer(host: "127.0.0.1", port: 0, handler: ScriptedHandler.echo, logger: quiet)
        let services = ServiceGroup(services: [leaving], logger: quiet)
        let running = Task { try await services.run() }
        let ports = [try await leaving.boundPort()]
        try await withServer(ScriptedHandler.echo) { _, port in
            let peers = (ports + [port]).map { HostAndPort(host: "127.0.0.1", port: $0) }
            let client = CallClient(peers: peers, logger: quiet)
            try await whileRunning(client) {
                try await eventually("the client is connected to both peers") { client.isConnected }
                let callers = (0..<64).map { _ in
                    Task {
                        var errors: [String] = []
                        while !Task.isCancelled {
                            do { _ = try await client.handle(request(timeLeft: .seconds(2))) } catch {
                                errors.append("\(error)")
                            }
                        }
                        return errors
                    }
                }
                try await Task.sleep(for: .milliseconds(50))
                await services.triggerGracefulShutdown()
                try await running.value
                try await Task.sleep(for: .milliseconds(2_100))
                for caller in callers { caller.cancel() }
                // Calls that were in flight when the connection closed may fail, but no call may time out.
                for caller in callers { #expect(await !caller.value.contains { $0.contains("no response") }) }
            }
        }
    }

    @Test func clientFinishesCallsBeforeShutdown() async throws {
        let gate = Gate()
        try await withServer(gate.handler) { _, port in
            let client = CallClient(peers: [HostAndPort(host: "127.0.0.1", port: port)], logger: quiet)
            let services = ServiceGroup(services: [client], logger: quiet)
            let running = Task { try await services.run() }
            let first = call(client, .command)
            try await eventually("the call is waiting") { gate.waiting.load(ordering: .relaxed) == 1 }
            await services.triggerGracefulShutdown()
            try await eventually("new calls are rejected") {
                await failure { () async throws(OrchestraError) in
                    try await client.handle(request(timeLeft: .milliseconds(50)))
                }?.message.contains("shutting down") == true
            }
            gate.open()
            let answer = try await first.value.version
            #expect(answer == 1)
            try await running.value
        }
    }

    @Test func rejectsClientFromAnotherCluster() async throws {
        try await withServer(ScriptedHandler.echo) { server, port in
            let stranger = NodeIdentity(clusterName: "staging", nodeID: "g9", role: .gateway)
            try await withClient(port, identity: stranger) { client in
                try await eventually("the client reports the reason") {
                    guard case .disconnected(let reason?) = client.status.values.first else { return false }
                    return reason.contains("staging")
                }
                let error = await failure { () async throws(OrchestraError) in
                    try await client.handle(request(timeLeft: .milliseconds(400)))
                }
                #expect(error?.code == .unavailable)
                #expect(error?.message.contains("staging") == true, "\(String(describing: error))")
                #expect(server.counters.violations[.wrongCluster, default: 0] >= 1)
                #expect(server.counters.connections == 0 && server.counters.calls == 0)
            }
        }
    }

    @Test func routesCallToSpecificOrAnyConnectedPeer() async throws {
        func named(_ name: String) -> ScriptedHandler {
            ScriptedHandler { _ async throws(OrchestraError) in GrainCallReply(version: 0, payload: Bytes(name.utf8)) }
        }
        try await withServer(named("one")) { _, one in
            let second = NodeIdentity(nodeID: "s2", role: .silo)
            try await withServer(named("two"), identity: second) { _, two in
                let peers = [one, two, 1].map { HostAndPort(host: "127.0.0.1", port: $0) }
                let client = CallClient(peers: peers, logger: quiet)
                try await whileRunning(client) {
                    let fromOne = try await client.handle(request(), at: peers[0]).payload
                    #expect(fromOne == Bytes("one".utf8))
                    let fromTwo = try await client.handle(request(), at: peers[1]).payload
                    #expect(fromTwo == Bytes("two".utf8))
                    for _ in 0..<20 { _ = try await client.handle(request(timeLeft: .seconds(5))) }
                }
                let error = await failure { () async throws(OrchestraError) in
                    try await CallClient(peers: [], logger: quiet).handle(request())
                }
                #expect(error?.code == .unavailable)
            }
        }
    }

    /// Two silos can be configured with the same address, such as that of a load balancer.
    @Test func doesNotSendCallToUnexpectedNode() async throws {
        try await withServer(ScriptedHandler.echo) { server, port in
            try await withClient(port) { client in
                let peer = HostAndPort(host: "127.0.0.1", port: port)
                let error = await failure { () async throws(OrchestraError) in
                    try await client.handle(request(kind: .command), at: peer, expecting: "s2")
                }
                #expect(error?.code == .unavailable, "an unsent command has a known outcome")
                #expect(error?.message.contains("s2 was expected") == true, "\(String(describing: error))")
                let version = try await client.handle(request(), at: peer, expecting: "s1").version
                #expect(version == 3)
                #expect(server.counters.calls == 1)
            }
        }
    }

    /// The server accepts connections but never sends data.
    @Test func disconnectsFromSilentServer() async throws {
        var limits = TransportLimits()
        limits.handshakeTimeout = .milliseconds(100)
        let listener = try await SilentListener()
        try await withClient(listener.port, limits: limits) { client in
            try await eventually("the handshake times out twice") {
                client.counters.violations[.silent, default: 0] >= 2
            }
            #expect(!client.isConnected)
        }
        try await listener.close()
    }
}
