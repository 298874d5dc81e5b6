import Logging
import OrchestraCore
import OrchestraMembership
import OrchestraTransport

/// Resolves the configured seeds and detects which of them refer to this node.
struct SeedList: Sendable {
    let configuration: MembershipConfiguration
    /// This node's advertised address and every address that it resolves to.
    let own: Set<HostAndPort>
    let advertised: HostAndPort

    init(_ configuration: MembershipConfiguration, advertised: HostAndPort) async {
        self.configuration = configuration
        self.advertised = advertised
        // A node's own name may not resolve yet when it starts. It is then recognised only by that name.
        let resolved = (try? await SeedResolver.resolve(advertised)) ?? []
        own = Set(resolved + [advertised])
    }

    /// Returns the seed addresses for the protocol, including this node's advertised address if it is a seed.
    ///
    /// This method waits until every name in ``MembershipConfiguration/names`` resolves. Until then, the node cannot
    /// determine whether it is the only member.
    ///
    /// - Throws: `CancellationError` if the task is cancelled while it waits.
    func seeds(logger: Logger) async throws -> [NodeAddress] {
        var seeds = (configuration.seeds + configuration.names).compactMap { NodeAddress($0) }
        var isSeed = false
        for seed in configuration.seeds {
            if own.contains(seed) { isSeed = true }
            // Ignore a static seed that does not resolve yet. It is resolved again when it is dialled.
            if let found = try? await SeedResolver.resolve(seed), !own.isDisjoint(with: found) { isSeed = true }
        }
        for name in configuration.names {
            if try await !own.isDisjoint(with: addresses(of: name, logger: logger)) { isSeed = true }
        }
        if isSeed, let address = NodeAddress(advertised), !seeds.contains(address) { seeds.append(address) }
        return seeds
    }

    private func addresses(of name: HostAndPort, logger: Logger) async throws -> [HostAndPort] {
        try await retry { () async throws -> [HostAndPort] in
            try await SeedResolver.resolve(name)
        } delay: { error, backoff in
            logger.notice(
                "Waiting for a seed's DNS name to resolve", metadata: ["name": "\(name)", "reason": "\(error)"])
            return backoff.next()
        }
    }

    /// Returns a seed's addresses in random order, excluding this node's own, or `nil` if the seed does not resolve.
    func candidates(for seed: NodeAddress) async -> [HostAndPort]? {
        guard let found = try? await SeedResolver.resolve(HostAndPort(seed)) else { return nil }
        return found.filter { !own.contains($0) }.shuffled()
    }
}
