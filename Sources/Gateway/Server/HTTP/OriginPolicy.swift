import HTTPTypes
import Hummingbird
import OrchestraCore

/// Protects a port from third-party web pages that run in a browser on the same machine.
///
/// A web page can send requests to any address, and an attacker can make a host name resolve to 127.0.0.1 (DNS
/// rebinding). A port that accepts requests without credentials therefore serves only host names that an attacker
/// cannot own. Every port rejects cross-origin requests, unless their origin is allowed.
package struct OriginPolicy: Sendable {
    /// The allowed host names in addition to IP addresses and `localhost`, or `nil` to allow all names.
    package var names: Set<String>?
    /// The origins that may send cross-origin requests, such as `https://desk.example.com`.
    package var origins: Set<String>

    /// Creates a policy.
    ///
    /// - Parameters:
    ///   - names: The allowed host names. By default, only IP addresses and `localhost` are allowed.
    ///   - origins: The allowed origins. By default, only the port's own origin is allowed.
    package init(names: Set<String>? = [], origins: Set<String> = []) {
        self.names = names
        self.origins = origins
    }

    /// Creates the default policy for a listen address.
    ///
    /// A port on a non-loopback address allows all host names, because other machines can reach it without a browser.
    package init(listeningOn host: String) {
        self.init(names: host.isLoopbackHost ? [] : nil)
    }

    /// Checks a request's host name and origin.
    ///
    /// - Throws: ``Problem`` 421 if the host name is not allowed, and 403 if the origin is not allowed.
    func check(_ request: Request) throws(Problem) {
        let address = WebAddress(request.head.authority ?? "")
        let origin = request.headers[.origin]
        switch address.objection(names: names, origin: origin.flatMap { isAllowed($0) ? nil : $0 }) {
        case .name:
            throw Problem(
                .misdirectedRequest, code: "misdirected",
                detail: "The host name \"\(address.host.prefix(100))\" is not allowed on this port.",
                nextStep: "Use 127.0.0.1 or localhost, or add the name to gateway.hosts.")
        case .page:
            throw Problem(
                .forbidden, code: "forbidden",
                detail: "The origin \((origin ?? "").prefix(100)) is not allowed on this port.",
                nextStep: "If you trust the origin, add it to gateway.cors.origins.")
        case nil: break
        }
    }

    func isAllowed(_ origin: String) -> Bool { origins.contains(origin.lowercased()) }

    /// Adds the CORS headers that let an allowed origin read the response.
    func allow(_ request: Request, _ response: inout Response) {
        guard let origin = request.headers[.origin], isAllowed(origin) else { return }
        response.headers[.accessControlAllowOrigin] = origin
        response.headers[.vary] = "Origin"
        response.headers[.accessControlExposeHeaders] = "Link, Location, Retry-After, Idempotency-Replayed, Incomplete"
    }

    /// Returns the response to a CORS preflight request from an allowed origin, or `nil` for any other request.
    func preflight(_ request: Request) -> Response? {
        guard request.method == .options, request.headers[.accessControlRequestMethod] != nil,
            let origin = request.headers[.origin], isAllowed(origin)
        else { return nil }
        var response = Response(status: .noContent)
        allow(request, &response)
        response.headers[.accessControlAllowMethods] = "GET, POST, DELETE"
        // Client libraries send custom headers, so an allowed origin may send any header.
        response.headers[.accessControlAllowHeaders] = request.headers[.accessControlRequestHeaders]
        response.headers[.accessControlMaxAge] = "600"
        return response
    }
}
