import Foundation

/// Detects loopback, private, link-local, multicast and reserved IP addresses.
package enum InternalAddress {
    /// Returns whether an address is internal. An address that cannot be parsed counts as internal.
    ///
    /// - Parameter text: An IP address, not a host name.
    package static func contains(_ text: String) -> Bool {
        var v4 = in_addr()
        var v6 = in6_addr()
        // Remove the zone suffix, such as `%eth0`.
        let address = String(text.prefix { $0 != "%" })
        if inet_pton(AF_INET, address, &v4) == 1 { return isInternal(withUnsafeBytes(of: v4) { Array($0) }) }
        guard inet_pton(AF_INET6, address, &v6) == 1 else { return true }
        let bytes = withUnsafeBytes(of: v6) { Array($0) }
        // This covers ::1, :: and IPv4 addresses that are embedded in IPv6 addresses.
        if bytes[..<10].allSatisfy({ $0 == 0 }) { return bytes[10] == 0 || isInternal(Array(bytes[12...])) }
        // NAT64 (RFC 6052) and 6to4 (RFC 3056) addresses also lead to an IPv4 address.
        if bytes.starts(with: [0, 0x64, 0xff, 0x9b]) { return bytes[5] != 0 || isInternal(Array(bytes[12...])) }
        if bytes.starts(with: [0x20, 0x02]) { return isInternal(Array(bytes[2..<6])) }
        // All global unicast addresses are in 2000::/3.
        return bytes[0] & 0xe0 != 0x20
    }

    private static func isInternal(_ bytes: [UInt8]) -> Bool {
        switch (bytes[0], bytes[1]) {
        case (0, _), (10, _), (127, _), (169, 254), (192, 168): true
        case (100, 64...127), (172, 16...31), (198, 18...19), (224..., _): true
        case (192, 0): bytes[2] == 0
        default: false
        }
    }
}
