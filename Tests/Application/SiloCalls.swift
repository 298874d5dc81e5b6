import ArgumentParser
import Foundation
import Logging
import Orchestra
import OrchestraCore
import OrchestraTransport

/// The options for connecting to the silos of the cluster under test.
struct SiloOptions: ParsableArguments {
    @Option(help: "The addresses of all silos, including those that start later, separated by commas.")
    var silos: String

    @Option(help: "The timeout for each attempt of a call, in milliseconds.")
    var attemptTimeout = 5000

    var peers: [HostAndPort] {
        get throws {
            try silos.split(separator: ",").map { address in
                let parts = address.split(separator: ":")
                guard parts.count == 2, let port = Int(parts[1]) else {
                    throw ValidationError("Invalid --silos value \"\(silos)\". Use the format host:port,host:port.")
                }
                return HostAndPort(host: String(parts[0]), port: port)
            }
        }
    }

    /// Runs `body` with a client that sends each call to any connected silo.
    ///
    /// The silo may not own the grain, so the tests also exercise forwarding.
    func withCalls(_ body: @Sendable (SiloCalls) async throws -> Void) async throws {
        let peers = try peers
        let secret = ProcessInfo.processInfo.environment["ORCHESTRA_CLUSTER_SECRET"].flatMap { ClusterSecret($0) }
        var logger = Logger(label: "load")
        logger.logLevel = .critical
        let network = try PeerNetwork(
            PeerNetworkConfiguration(identity: CallClient.anonymous, secret: secret), acceptsGossip: false,
            logger: logger)
        let client = CallClient(network: network, peers: peers, ownsNetwork: true)
        let calls = SiloCalls(client: client, attemptTimeout: .milliseconds(attemptTimeout))
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await client.run() }
            defer { group.cancelAll() }
            while !peers.contains(where: client.isConnected(to:)) { try await Task.sleep(for: .milliseconds(10)) }
            try await body(calls)
        }
    }
}

/// Encodes and sends grain calls without retrying them.
struct SiloCalls: Sendable {
    let client: CallClient
    let attemptTimeout: Duration

    func send<C: GrainCommand>(
        _ command: C, to type: GrainType, key: String, requestID: String
    ) async throws(OrchestraError) -> C.Reply {
        let payload = try encode(command)
        return try await call(type, key: key, kind: .command, method: C.name, payload: payload, requestID: requestID)
    }

    func ask<Q: GrainQuery>(_ query: Q, of type: GrainType, key: String) async throws(OrchestraError) -> Q.Reply {
        let payload = try encode(query)
        return try await call(
            type, key: key, kind: .query, method: Q.name, payload: payload, requestID: UUID().uuidString)
    }

    private func call<Reply: Decodable>(
        _ type: GrainType, key: String, kind: GrainCallRequest.Kind, method: String, payload: Bytes,
        requestID: String
    ) async throws(OrchestraError) -> Reply {
        let reply = try await client.handle(
            GrainCallRequest(
                requestID: requestID, grain: try GrainID(type: type, key: key), kind: kind, method: method,
                payload: payload, timeLeft: attemptTimeout))
        do {
            return try JSONDecoder().decode(Reply.self, from: Data(reply.payload))
        } catch {
            throw OrchestraError(
                .internalError, "Cannot decode the reply \(String(decoding: reply.payload, as: UTF8.self)): \(error)")
        }
    }

    private func encode(_ message: some Encodable) throws(OrchestraError) -> Bytes {
        do {
            return Bytes(try JSONEncoder().encode(message))
        } catch {
            throw OrchestraError(.internalError, "\(error)")
        }
    }
}
