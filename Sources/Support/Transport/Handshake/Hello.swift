package import NIOCore
import OrchestraCore

/// The purpose of a connection. Each pair of nodes has one connection for gossip and one for calls.
package enum ConnectionPurpose: UInt8, Sendable, Hashable, CaseIterable, CustomStringConvertible {
    /// Messages of the membership protocol.
    case gossip = 1
    /// Grain calls.
    case calls = 2
    /// A liveness check. The connection closes after the handshake.
    case probe = 3

    package var description: String {
        switch self {
        case .gossip: "gossip"
        case .calls: "calls"
        case .probe: "probe"
        }
    }
}

/// The first frame in each direction, in which a node identifies itself.
///
/// The body has these fields, in network byte order:
///
/// 1. The magic number `ORCH`.
/// 2. The lowest and highest protocol versions (UInt16 each).
/// 3. The role, the purpose, and whether the node has a cluster secret (UInt8 each).
/// 4. The generation (Int64) and the nonce (32 bytes).
/// 5. The cluster name, the node ID and the advertised host (each a UInt8 length and UTF-8). The host is empty if the
///    node cannot be dialed.
/// 6. The advertised port (UInt16).
///
/// Trailing bytes are ignored so that later versions can add fields, but the proofs still cover them.
package struct Hello: Sendable, Hashable {
    /// The protocol versions that this build supports. The ranges of adjacent releases overlap.
    package static var supportedVersions: ClosedRange<UInt16> {
        UInt16(CompatibilityVersion.oldestSupported)...UInt16(CompatibilityVersion.current)
    }
    package static let nonceLength = 32
    private static let magic: UInt32 = 0x4F52_4348

    package var identity: NodeIdentity
    package var versions: ClosedRange<UInt16>
    package var purpose: ConnectionPurpose
    package var hasSecret: Bool
    /// Random bytes that are used only once.
    package var nonce: [UInt8]
    /// The address at which this node can be dialed, or `nil` if it cannot be dialed.
    package var advertised: HostAndPort?

    package init(
        identity: NodeIdentity, versions: ClosedRange<UInt16> = Hello.supportedVersions, purpose: ConnectionPurpose,
        hasSecret: Bool = false, nonce: [UInt8], advertised: HostAndPort? = nil
    ) {
        precondition(nonce.count == Hello.nonceLength, "Invalid nonce length: \(nonce.count) bytes.")
        self.identity = identity
        self.versions = versions
        self.purpose = purpose
        self.hasSecret = hasSecret
        self.nonce = nonce
        self.advertised = advertised
    }

    package func write(to buffer: inout ByteBuffer) {
        buffer.writeFrame(.hello) { body in write(body: &body) }
    }

    func write(body: inout ByteBuffer) {
        body.writeMultipleIntegers(
            Hello.magic, versions.lowerBound, versions.upperBound, identity.role.rawValue, purpose.rawValue,
            UInt8(hasSecret ? 1 : 0), identity.generation)
        body.writeBytes(nonce)
        body.writeShortText(identity.clusterName, limit: 100)
        body.writeShortText(identity.nodeID, limit: 200)
        body.writeShortText(advertised?.host ?? "", limit: 255)
        body.writeInteger(UInt16(clamping: advertised?.port ?? 0))
    }

    /// Decodes a hello frame.
    ///
    /// - Throws: ``WireError`` of kind `incompatible` if the peer is not an Orchestra node or has no version in common
    ///   with this node, or `malformed` if the hello is invalid.
    package init(from frame: Frame, supported: ClosedRange<UInt16> = Hello.supportedVersions) throws(WireError) {
        var body = frame.body
        guard frame.kind == .hello,
            let (magic, low, high) = body.readMultipleIntegers(as: (UInt32, UInt16, UInt16).self),
            magic == Hello.magic
        else { throw WireError(.incompatible, "the peer did not identify itself as an Orchestra node") }
        // Only the magic number and the versions have a stable layout. Read the rest only if the versions overlap.
        guard low <= high else { throw WireError(.malformed, "the peer's hello cannot be decoded") }
        guard low <= supported.upperBound, high >= supported.lowerBound else {
            throw WireError(
                .incompatible,
                "the remote node supports protocol versions \(low) to \(high), but the local node supports "
                    + "\(supported.lowerBound) to \(supported.upperBound)")
        }
        guard
            let (rawRole, rawPurpose, flags, generation) = body.readMultipleIntegers(
                as: (UInt8, UInt8, UInt8, Int64).self),
            let role = NodeRole(rawValue: rawRole), let purpose = ConnectionPurpose(rawValue: rawPurpose), flags <= 1,
            let nonce = body.readBytes(length: Hello.nonceLength),
            let clusterName = body.readShortText(1...100), let nodeID = body.readShortText(1...200),
            let host = body.readShortText(0...255), let port = body.readInteger(as: UInt16.self),
            host.isEmpty == (port == 0)
        else { throw WireError(.malformed, "the peer's hello cannot be decoded") }
        identity = NodeIdentity(clusterName: clusterName, nodeID: nodeID, generation: generation, role: role)
        versions = low...high
        self.purpose = purpose
        hasSecret = flags == 1
        self.nonce = nonce
        advertised = host.isEmpty ? nil : HostAndPort(host: host, port: Int(port))
    }

    /// Checks that this node is compatible with a peer, and negotiates the protocol version.
    ///
    /// - Returns: The highest version that both nodes support.
    /// - Throws: ``WireError`` of kind `incompatible`, `wrongCluster`, `wrongSecret` or `itself`. The message includes
    ///   the values of both sides.
    package func agree(with other: Hello) throws(WireError) -> UInt16 {
        let version = min(versions.upperBound, other.versions.upperBound)
        guard version >= max(versions.lowerBound, other.versions.lowerBound) else {
            throw WireError(
                .incompatible,
                "\(other.identity) supports protocol versions \(other.versions.lowerBound) to "
                    + "\(other.versions.upperBound), but \(identity) supports \(versions.lowerBound) to "
                    + "\(versions.upperBound)")
        }
        guard identity.clusterName == other.identity.clusterName else {
            throw WireError(
                .wrongCluster,
                "\(other.identity) belongs to cluster \"\(other.identity.clusterName)\", "
                    + "but \(identity) belongs to cluster \"\(identity.clusterName)\"")
        }
        guard hasSecret == other.hasSecret else {
            let (with, without) = hasSecret ? (identity, other.identity) : (other.identity, identity)
            throw WireError(.wrongSecret, "\(with) has a cluster secret and \(without) has none")
        }
        guard identity.nodeID != other.identity.nodeID || identity.generation != other.identity.generation else {
            throw WireError(.itself, "\(identity) dialed itself, or another node has the same ID and generation")
        }
        return version
    }
}

/// The frame that explains why a node rejects a connection. The node sends it just before closing the connection.
///
/// The body contains the kind and the reason as strings.
package struct Refusal: Sendable, Hashable {
    package var kind: WireError.Kind
    package var reason: String

    package init(_ error: WireError) {
        kind = error.kind
        reason = error.message
    }

    package func write(to buffer: inout ByteBuffer) {
        buffer.writeFrame(.refusal) { body in
            body.writeShortText(kind.rawValue, limit: 32)
            body.writeText(reason, limit: 900)
        }
    }

    package init(from frame: Frame) throws(WireError) {
        var body = frame.body
        guard frame.kind == .refusal, let kind = body.readShortText(1...32), let reason = body.readText(0...900) else {
            throw WireError(.malformed, "the peer's refusal cannot be decoded")
        }
        // An unknown kind from a later version is still a valid refusal.
        self.kind = WireError.Kind(rawValue: kind) ?? .incompatible
        self.reason = reason
    }
}
