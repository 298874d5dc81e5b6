/// The host and port of a request or its origin, such as `127.0.0.1:8080`.
///
/// Servers use this type to reject cross-origin requests and DNS rebinding attacks.
package struct WebAddress: Sendable, Hashable {
    private let authority: String

    /// Creates an address from the value of a `Host` header.
    package init(_ authority: String) { self.authority = authority.lowercased() }

    /// Creates an address from an `Origin` header, such as `https://a.example:8443`. Returns `nil` if the origin has no
    /// address.
    package init?(origin: String) {
        guard let scheme = origin.firstRange(of: "://") else { return nil }
        self.init(String(origin[scheme.upperBound...]))
    }

    /// The host, without the port and without the brackets of an IPv6 address.
    package var host: String {
        if authority.hasPrefix("[") { return String(authority.dropFirst().prefix { $0 != "]" }) }
        return String(authority.prefix { $0 != ":" })
    }

    /// Whether the host is an IP address or `localhost`, which an attacker cannot make resolve to another address.
    /// Short and private names do not count, because other machines of a local network can answer for them.
    private var isLiteral: Bool {
        if host.contains(":") || host == "localhost" || host.hasSuffix(".localhost") { return true }
        let parts = host.split(separator: ".", omittingEmptySubsequences: false)
        return parts.count == 4 && parts.allSatisfy { UInt8($0) != nil }
    }

    /// The reason to reject a request that may have come from a browser.
    package enum Objection: Sendable {
        /// The host name is not trusted. An attacker may own it and resolve it to the server's address.
        case name
        /// The request comes from a web page with a different origin.
        case page
    }

    /// Returns the reason to reject a request to this address, or `nil` if the request is allowed.
    ///
    /// - Parameters:
    ///   - names: The allowed host names in addition to IP addresses and `localhost`, or `nil` to allow all names.
    ///   - origin: The value of the `Origin` header, or `nil` if it is missing or explicitly allowed.
    package func objection(names: Set<String>?, origin: String?) -> Objection? {
        if let names, !names.contains(host), !isLiteral { return .name }
        return origin.map { WebAddress(origin: $0) != self } == true ? .page : nil
    }
}

extension String {
    /// The URL without trailing slashes, so that a path can be appended.
    package var withoutTrailingSlashes: String {
        var text = self
        while text.hasSuffix("/") { text.removeLast() }
        return text
    }

    /// Whether the string is a loopback host, which only this machine can reach.
    package var isLoopbackHost: Bool {
        self == "localhost" || self == "::1" || hasPrefix("127.") && allSatisfy { $0 == "." || $0.isNumber }
    }
}
