package import OrchestraCore
import OrchestraHTTPClient

/// Decides which URLs webhooks may use, to prevent server-side request forgery.
///
/// This type rejects the URLs that are obviously internal, so that the user gets an immediate error. The HTTP client
/// checks the address of every connection, which also covers DNS names and unusual spellings of addresses.
package struct WebhookPolicy: Sendable {
    /// The hosts that may have an internal address, as `host` or `host:port` in lowercase.
    private let internalHosts: Set<String>

    package init(internalHosts: [String] = []) { self.internalHosts = Set(internalHosts) }

    /// Checks the URL of a new webhook. It throws the errors of ``allowsInternalAddresses(for:)``.
    package func check(_ url: String) throws(OrchestraError) { _ = try allowsInternalAddresses(for: url) }

    /// Checks a webhook's URL, and returns whether it may lead to an internal address.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` for a malformed URL, or with `forbidden` for an internal
    ///   host that is not allowed.
    func allowsInternalAddresses(for url: String) throws(OrchestraError) -> Bool {
        // The pattern is stricter than any URL parser, so that libcurl cannot find a different host in the URL.
        let pattern = /(https?):\/\/([A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(?::([0-9]{1,5}))?(?:[\/?][!-~]*)?/
        guard url.utf8.count <= 2_000, url.allSatisfy(\.isASCII), let parts = url.wholeMatch(of: pattern) else {
            throw OrchestraError(
                .invalidArgument, "The webhook's URL is invalid.",
                nextStep: "Use an http or https URL of up to 2,000 ASCII characters, without a user name or password.")
        }
        let host = parts.2.lowercased()
        let port = parts.3 ?? (parts.1 == "https" ? "443" : "80")
        if internalHosts.contains(host) || internalHosts.contains("\(host):\(port)") { return true }
        let isAddress = host.hasPrefix("[") || host.allSatisfy { $0.isNumber || $0 == "." }
        let isLocalName = host == "localhost" || host.hasSuffix(".localhost")
        guard !isLocalName, !(isAddress && InternalAddress.contains(WebAddress(host).host)) else {
            throw OrchestraError(
                .forbidden, "Webhooks cannot be sent to the internal address \(host).",
                nextStep: "Use a public address, or ask the operator to add \(host):\(port) to webhooks.internal.hosts."
            )
        }
        return false
    }
}
