/// A URI in a certificate's subject alternative names that identifies the nodes allowed to use the certificate.
///
/// For example, `orchestra://silo/silo-1` matches one silo. `orchestra://agent/writers-*` matches every agent whose
/// node ID starts with `writers-`.
struct CertificateName: Hashable, CustomStringConvertible {
    private static let scheme = "orchestra://"

    private let role: String
    private let nodeID: String

    init(_ identity: NodeIdentity) {
        role = "\(identity.role)"
        nodeID = identity.nodeID
    }

    /// Parses a URI. Returns `nil` if the URI does not identify any nodes.
    init?(_ uri: String) {
        guard uri.hasPrefix(CertificateName.scheme) else { return nil }
        let parts = uri.dropFirst(CertificateName.scheme.count).split(
            separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
        guard parts.count == 2, !parts[1].isEmpty else { return nil }
        role = String(parts[0])
        nodeID = String(parts[1])
    }

    func covers(_ identity: NodeIdentity) -> Bool {
        guard role == "\(identity.role)" else { return false }
        return nodeID.hasSuffix("*") ? identity.nodeID.hasPrefix(nodeID.dropLast()) : identity.nodeID == nodeID
    }

    var description: String { "\(CertificateName.scheme)\(role)/\(nodeID)" }
}
