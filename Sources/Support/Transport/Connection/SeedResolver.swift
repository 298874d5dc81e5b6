import Foundation
import NIOPosix
package import OrchestraCore

/// Resolves the host name of a seed to node addresses.
///
/// A name with several addresses, such as a Kubernetes headless service, represents several nodes.
package enum SeedResolver {
    /// Returns the distinct addresses of a seed, in the resolver's order.
    ///
    /// - Parameter seed: A host name or IP address, and the port that all of its nodes listen on.
    /// - Throws: ``OrchestraError`` with `unavailable` if the name does not currently resolve.
    package static func resolve(_ seed: HostAndPort) async throws(OrchestraError) -> [HostAndPort] {
        // getaddrinfo blocks, and can take many seconds when the DNS server is unavailable.
        let result = try? await NIOThreadPool.singleton.runIfActive { lookUp(seed) }
        switch result {
        case .success(let addresses) where !addresses.isEmpty:
            return addresses
        case .failure(let error):
            throw error
        default:
            throw OrchestraError(.unavailable, "The host \(seed.host) has no address.")
        }
    }

    private static func lookUp(_ seed: HostAndPort) -> Result<[HostAndPort], OrchestraError> {
        var hints = addrinfo()
        #if os(Linux)
            hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
        #else
            hints.ai_socktype = SOCK_STREAM
        #endif
        var found: UnsafeMutablePointer<addrinfo>?
        let status = getaddrinfo(seed.host, nil, &hints, &found)
        guard status == 0 else {
            return .failure(
                OrchestraError(
                    .unavailable, "Cannot resolve the host \(seed.host): \(String(cString: gai_strerror(status))).",
                    nextStep: "Check the seed's host name and the DNS server."))
        }
        defer { freeaddrinfo(found) }
        var addresses: [HostAndPort] = []
        var entry = found
        while let info = entry?.pointee {
            var name = [CChar](repeating: 0, count: Int(NI_MAXHOST))
            if getnameinfo(
                info.ai_addr, info.ai_addrlen, &name, socklen_t(name.count), nil, 0, NI_NUMERICHOST) == 0
            {
                let host = String(decoding: name.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
                let address = HostAndPort(host: host, port: seed.port)
                if !addresses.contains(address) { addresses.append(address) }
            }
            entry = info.ai_next
        }
        return .success(addresses)
    }
}
