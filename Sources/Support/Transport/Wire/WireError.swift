/// A protocol violation by a peer, or the reason that two nodes cannot connect. It closes only the affected connection.
package struct WireError: Error, Sendable, Hashable, CustomStringConvertible {
    /// The category of an error. The raw value is a metric label, and is also sent in a ``Refusal``.
    package enum Kind: String, Sendable, CaseIterable {
        /// A frame is shorter than its header or longer than the limit.
        case badLength
        /// A frame's kind is unknown to this version, or is not allowed at this point.
        case badKind
        /// A frame is truncated, has trailing bytes, or contains invalid values.
        case malformed
        /// The peer is not an Orchestra node, or has no protocol version in common with this node.
        case incompatible
        /// The peer belongs to another cluster.
        case wrongCluster
        /// The nodes have different cluster secrets, or only one of them has a secret.
        case wrongSecret
        /// Only one side uses TLS, or one side does not trust the other's certificate.
        case badTLS
        /// The peer's certificate does not name the identity that the peer claims.
        case wrongCertificate
        /// The node at the dialed address is not the expected one.
        case wrongNode
        /// This node dialed itself.
        case itself
        /// The two nodes have, or are about to have, another connection for the same purpose.
        case duplicate
        /// The connection comes from an earlier generation of a node that has since restarted.
        case staleGeneration
        /// The peer has too many connections.
        case tooMany
        /// The peer is shutting down.
        case leaving
        /// The peer sent nothing before the timeout.
        case silent
        /// The peer does not read its responses.
        case slowReader
    }

    package var kind: Kind
    package var message: String

    package init(_ kind: Kind, _ message: String) {
        self.kind = kind
        self.message = message
    }

    package var description: String { "\(kind.rawValue): \(message)" }

    /// Whether the error is the peer's fault and deserves a warning. Other errors occur in normal cluster operation.
    var isViolation: Bool {
        switch kind {
        case .duplicate, .leaving, .itself, .staleGeneration: false
        default: true
        }
    }
}
