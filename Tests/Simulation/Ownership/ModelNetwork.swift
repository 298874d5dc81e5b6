import OrchestraCore
import OrchestraGrains
import OrchestraMembership
import OrchestraSilo

/// A simulated network for calls between processes.
///
/// Calls have latency, are lost with their process or connection, and arrive late at a paused process.
///
/// `@unchecked Sendable` is safe because the object is confined to the thread of its ``VirtualWorld``.
final class ModelNetwork: @unchecked Sendable {
    let world: VirtualWorld
    /// The most recently started process with each name.
    var processes: [String: SiloProcess] = [:]
    /// The pairs of silos that cannot reach each other.
    var cuts: Set<[String]> = []

    init(in world: VirtualWorld) { self.world = world }

    func cut(_ first: String, _ second: String) { cuts.insert([first, second].sorted()) }

    func isCut(_ first: String, _ second: String) -> Bool { cuts.contains([first, second].sorted()) }

    /// Returns a host's connection to the network.
    func link(from host: VirtualHost) -> any SiloNetwork { Link(network: self, host: host) }

    private struct Link: SiloNetwork {
        let network: ModelNetwork
        let host: VirtualHost

        func send(_ request: GrainCallRequest, to silo: String) async throws(OrchestraError) -> GrainCallReply {
            try await network.send(request, from: host, to: silo)
        }
    }

    private var latency: Int64 { world.happens(0.02) ? world.between(5_000, 400_000) : world.between(100, 3_000) }

    private func send(
        _ request: GrainCallRequest, from host: VirtualHost, to name: String
    ) async throws(OrchestraError) -> GrainCallReply {
        let answer = SimulatedPromise<Result<GrainCallReply, OrchestraError>>()
        let unreached = OrchestraError(.unavailable, "\(name) is unreachable from \(host.name).")
        // A query has no effects, so a lost query does not have an unknown outcome.
        let lost = request.kind == .query ? unreached : OrchestraError(.outcomeUnknown, "\(name) did not respond.")
        guard !host.isDead, !isCut(host.name, name), let process = processes[name], process.isUp else {
            // The connection is known to be broken.
            world.after(latency) { answer.resolve(.failure(unreached)) }
            return try await answer.value(ifCancelled: .failure(unreached)).get()
        }
        world.after(request.timeLeft.microseconds) { answer.resolve(.failure(lost)) }
        world.after(latency) { [self] in
            guard process.isUp, !isCut(host.name, name) else { return }
            process.answer(request) {
                answer.resolve(.failure(lost))
            } _: { [self] result in
                guard !process.host.isDead else { return }
                world.after(latency) { [self] in
                    if !isCut(host.name, name) { answer.resolve(result) }
                }
            }
        }
        return try await answer.value(ifCancelled: .failure(lost)).get()
    }
}
