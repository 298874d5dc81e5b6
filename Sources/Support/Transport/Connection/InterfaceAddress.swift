import NIOCore
import NIOPosix

/// Chooses the address to advertise when a node listens on all interfaces and has no configured advertised address.
enum InterfaceAddress {
    /// Returns the first non-loopback interface address.
    ///
    /// If `isIPv6` is `true`, IPv6 addresses are preferred and IPv4 is the fallback. Otherwise only IPv4 addresses are
    /// considered. The result is a loopback address on a machine without a network, and `nil` if no interface is
    /// usable.
    static func first(isIPv6: Bool) -> String? {
        let addresses = ((try? System.enumerateDevices()) ?? []).compactMap(\.address)
        let usable = addresses.filter { !isLinkLocal($0) }
        let preferred: NIOBSDSocket.ProtocolFamily = isIPv6 ? .inet6 : .inet
        let ranked = usable.filter { $0.protocol == preferred } + usable.filter { $0.protocol == .inet }
        let hosts = ranked.compactMap(\.ipAddress)
        return hosts.first { !$0.hasPrefix("127.") && $0 != "::1" } ?? hosts.first
    }

    private static func isLinkLocal(_ address: SocketAddress) -> Bool {
        guard let host = address.ipAddress else { return true }
        return host.hasPrefix("169.254.") || host.lowercased().hasPrefix("fe80:")
    }
}
