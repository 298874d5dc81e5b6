import Foundation
package import OrchestraCore
package import OrchestraTransport

/// Reserves a TCP port for a child process for the supervisor's lifetime, including while the child restarts.
///
/// The reservation is a bound socket that does not listen. Servers that use `SO_REUSEADDR`, as all Orchestra servers
/// do, can still bind the port, but the kernel does not assign it to an outgoing connection. Without a reservation, a
/// loopback client that keeps reconnecting to a dead child's port could connect to itself and occupy the port.
package final class PortReservation: Sendable {
    package let address: HostAndPort
    private let file: Int32

    private init(address: HostAndPort, file: Int32) {
        self.address = address
        self.file = file
    }

    deinit {
        close(file)
    }

    /// Reserves a given port.
    ///
    /// - Returns: `nil` if another socket is listening on the port.
    package static func reserve(_ address: HostAndPort) throws(OrchestraError) -> PortReservation? {
        try bind(address, sharing: true)
    }

    /// Reserves a free port on this host.
    ///
    /// If possible, the port is below the kernel's ephemeral range, so that no outgoing connection can occupy it before
    /// the child listens.
    package static func reserveFree(host: String) throws(OrchestraError) -> PortReservation {
        let range = 20_000..<max(20_001, min(ephemeralStart, 32_768))
        for _ in 0..<200 {
            let address = HostAndPort(host: host, port: .random(in: range))
            // Bind without sharing, so that a port that another supervisor has reserved counts as in use.
            if let reservation = try bind(address, sharing: false) { return reservation }
        }
        throw OrchestraError(
            .unavailable, "No port from \(range.lowerBound) to \(range.upperBound - 1) is free on \(host).",
            nextStep: "Specify the ports explicitly, for example with --set gateway.listen=HOST:PORT.")
    }

    private static var ephemeralStart: Int {
        let text = try? String(contentsOfFile: "/proc/sys/net/ipv4/ip_local_port_range", encoding: .utf8)
        return text.flatMap { $0.split(whereSeparator: \.isWhitespace).first }.flatMap { Int($0) } ?? 32_768
    }

    private static func bind(_ address: HostAndPort, sharing: Bool) throws(OrchestraError) -> PortReservation? {
        var hints = addrinfo()
        hints.ai_flags = AI_PASSIVE | AI_NUMERICSERV
        hints.ai_socktype = Platform.streamSocket
        var found: UnsafeMutablePointer<addrinfo>?
        let status = getaddrinfo(address.host, "\(address.port)", &hints, &found)
        guard status == 0, let entry = found?.pointee else {
            throw OrchestraError(
                .badConfiguration,
                "Cannot resolve the listening address \(address.host): \(String(cString: gai_strerror(status))).",
                nextStep: "Use 127.0.0.1, 0.0.0.0 or a name of this host.")
        }
        defer { freeaddrinfo(found) }
        let file = socket(entry.ai_family, entry.ai_socktype | Platform.closeOnExec, 0)
        guard file >= 0 else { throw failure(address) }
        if sharing { allowReuse(file) }
        guard Foundation.bind(file, entry.ai_addr, entry.ai_addrlen) == 0 else {
            let isTaken = errno == EADDRINUSE
            defer { close(file) }
            guard isTaken else { throw failure(address) }
            return nil
        }
        allowReuse(file)
        return PortReservation(address: address, file: file)
    }

    private static func allowReuse(_ file: Int32) {
        var yes: Int32 = 1
        setsockopt(file, SOL_SOCKET, SO_REUSEADDR, &yes, socklen_t(MemoryLayout<Int32>.size))
    }

    private static func failure(_ address: HostAndPort) -> OrchestraError {
        OrchestraError(
            .badConfiguration, "Cannot listen on \(address): \(String(cString: strerror(errno))).",
            nextStep: "Use an address of this host and a port above 1023.")
    }
}
