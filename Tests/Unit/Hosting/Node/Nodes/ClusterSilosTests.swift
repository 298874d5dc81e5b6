import Logging
import Orchestra
import OrchestraCore
import OrchestraTestSupport
import OrchestraTransport
import Synchronization
import Testing

@testable import OrchestraCLI
@testable import OrchestraNode

/// Tests how a node retries its calls to silos.
@Suite struct ClusterSilosTests {
    /// A silo that replies to each call with the next scripted result.
    private final class Owner: GrainCallHandler {
        private let answers: Mutex<[OrchestraError.Code?]>
        private let seen = Mutex<[GrainCallRequest]>([])

        init(_ answers: [OrchestraError.Code?]) { self.answers = Mutex(answers) }

        var requests: [GrainCallRequest] { seen.withLock(\.self) }

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            seen.withLock { $0.append(request) }
            if let code = answers.withLock({ $0.removeFirst() }) { throw OrchestraError(code, "not now") }
            return GrainCallReply(version: 1, payload: [])
        }
    }

    /// Makes one call, and returns its error code and the requests that the owner received.
    private func call(
        _ kind: GrainCallRequest.Kind, _ answers: OrchestraError.Code?...
    ) async throws -> (code: OrchestraError.Code?, requests: [GrainCallRequest]) {
        let owner = Owner(answers)
        let server = CallServer(host: "127.0.0.1", port: 0, handler: owner, logger: quiet)
        let context = NodeContext(
            role: "gateway", configuration: try ResolvedConfiguration(layers: [], filePath: nil), logger: quiet)
        let membership = try context.makeMembership(
            role: .gateway, generation: 1, listen: HostAndPort(host: "127.0.0.1", port: 0))
        let serving = Task { try await server.run() }
        let silos = try ClusterSilos(
            nodeID: "gateway-1", membership: membership.service,
            configured: [HostAndPort(host: "127.0.0.1", port: try await server.boundPort())], partitionCount: 2)
        let calls = CallClient(network: membership.network, peers: silos.addresses, ownsNetwork: true)
        silos.use(calls)
        let calling = Task { try await calls.run() }
        var code: OrchestraError.Code?
        do throws(OrchestraError) {
            _ = try await silos.handle(
                GrainCallRequest(
                    requestID: "r", grain: try GrainID(type: "test", key: "k"), kind: kind, method: "m", payload: [],
                    timeLeft: .seconds(20)))
        } catch {
            code = error.code
        }
        for task in [calling, serving] {
            task.cancel()
            _ = await task.result
        }
        return (code, owner.requests)
    }

    @Test func retriesCallOnlyAtEntryNode() async throws {
        let (code, requests) = try await call(.command, .notOwner, .unavailable, .outcomeUnknown, nil)
        #expect(code == nil)
        #expect(requests.map(\.requestID) == ["r", "r", "r", "r"])
        #expect(requests.allSatisfy { $0.hops == 1 }, "The receiving silo must not retry the call.")
    }

    @Test func retriesQueryButNotCommandAfterTimeout() async throws {
        let (code, requests) = try await call(.query, .deadlineExceeded, nil)
        #expect(code == nil && requests.count == 2)
        #expect(requests.allSatisfy { $0.timeLeft <= .seconds(5) })
        let command = try await call(.command, .deadlineExceeded)
        #expect(command.code == .deadlineExceeded && command.requests.count == 1)
    }

    @Test func retriesCallsFromSiloProcess() async throws {
        let owner = Owner([.unavailable, .outcomeUnknown, nil])
        _ = try await RetryingCallHandler(silo: owner).handle(
            GrainCallRequest(
                requestID: "r", grain: try GrainID(type: "test", key: "k"), kind: .command, method: "m", payload: [],
                timeLeft: .seconds(20)))
        #expect(owner.requests.map(\.requestID) == ["r", "r", "r"])
    }

    @Test func doesNotRetryGrainErrors() async throws {
        let (code, requests) = try await call(.query, .notFound)
        #expect(code == .notFound && requests.count == 1)
    }
}
