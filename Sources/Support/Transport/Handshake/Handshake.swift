package import NIOCore

/// The handshake in which two nodes verify that they belong to the same cluster. It is a value type without I/O.
///
/// Every connection starts with four frames:
///
/// ```
/// dialer                                    listener
///   │ ── Hello(identity, purpose, nonce D) ──▶ │  Check the versions, the cluster name and the use of a secret.
///   │ ◀─ Hello(identity, purpose, nonce L) ─── │  The dialer makes the same checks and verifies the node ID.
///   │ ── Proof(HMAC over both hellos) ───────▶ │  Verify the proof, and check for capacity and duplicates.
///   │ ◀─ Welcome(HMAC over both hellos) ────── │  The dialer verifies the proof, and the connection is open.
/// ```
///
/// ## Authentication
///
/// A proof is an HMAC-SHA256, keyed with the cluster secret, of the prover's side, the negotiated version and both
/// length-prefixed hellos. This has the following effects:
///
/// - The nonces prevent a replay on another connection.
/// - A proof is invalid for any other cluster, node, role, generation, purpose or address.
/// - The side prevents a proof from being reflected back to its sender.
/// - An attacker cannot lower a version range or hide that a node has a secret.
///
/// The dialer proves itself first, so a listener never gives an unauthenticated peer anything to test guesses of the
/// secret against. Proofs are compared in constant time. A cluster without a secret sends empty proofs, and its nodes
/// listen only on loopback addresses unless they use TLS. See ``PeerNetwork``.
///
/// Frames after the handshake are neither signed nor encrypted. To protect against an attacker who can modify packets,
/// enable TLS with ``TLSFiles``. The handshake is the same over TLS.
///
/// ## Rejection
///
/// A side that rejects its peer sends a ``Refusal`` with the reason and closes the connection, so both nodes log the
/// same reason. This only requires the magic number and the versions of a hello to be readable.
///
/// ## Duplicate connections
///
/// Each pair of nodes has one connection per purpose. After reading the listener's hello, a dialer stops if it already
/// has a connection to that node or is sending a proof to it on another connection. A listener that receives a proof
/// therefore knows that the peer has no connection, and replaces any connection that it still holds to that peer.
///
/// If two nodes dial each other simultaneously, both get past the hello. The node with the lower ID then rejects the
/// inbound connection, and its own dial succeeds. See ``ConnectionTable``.
package struct Handshake: Sendable {
    package enum Side: Sendable, Hashable {
        /// The side that dialed. `expecting` is the node ID that the peer must have, or `nil` to accept any node.
        case dialer(expecting: String?)
        case listener
    }

    /// The result of receiving a frame.
    package enum Progress: Sendable, Equatable {
        /// The dialer knows the listener's identity. Call ``prove(to:)`` if the connection is still needed.
        case introduced(RemoteNode)
        /// The listener has verified the dialer's proof. Call ``welcome(to:)`` to accept the connection.
        case proven(RemoteNode)
        /// The connection is open.
        case opened(RemoteNode)
        /// The handshake needs another frame.
        case waiting
    }

    private enum Phase {
        /// Next states: awaitingProof (listener), introduced (dialer), ended.
        case awaitingHello
        /// The dialer has the listener's hello. Next states: awaitingWelcome, ended.
        case introduced(RemoteNode)
        /// Next states: opened, ended.
        case awaitingWelcome(RemoteNode)
        /// Next states: proven, ended.
        case awaitingProof(RemoteNode)
        /// The listener has the dialer's proof. Next states: opened, ended.
        case proven(RemoteNode)
        /// The terminal state after success.
        case opened
        /// The terminal state after either side rejected the connection.
        case ended
    }

    package let side: Side
    private var local: Hello
    private let secret: ClusterSecret?
    private var phase = Phase.awaitingHello
    private var transcript = ByteBuffer()

    /// Creates one side of a handshake.
    ///
    /// - Parameters:
    ///   - hello: This node's hello. A listener replaces its purpose with the dialer's purpose.
    ///   - secret: The cluster secret, if there is one. It overrides `hello.hasSecret`.
    package init(_ side: Side, hello: Hello, secret: ClusterSecret?) {
        self.side = side
        self.secret = secret
        local = hello
        local.hasSecret = secret != nil
    }

    /// Starts the handshake. The dialer writes its hello, and the listener writes nothing.
    package mutating func begin(to output: inout ByteBuffer) {
        if case .dialer = side { local.write(to: &output) }
    }

    /// Processes a frame from the peer, and writes any response to `output`.
    ///
    /// - Throws: ``WireError`` if the handshake fails. The caller must then send a ``Refusal``, unless ``wasRefused``
    ///   is `true`, and close the connection.
    package mutating func receive(_ frame: Frame, to output: inout ByteBuffer) throws(WireError) -> Progress {
        do throws(WireError) {
            if frame.kind == .refusal { throw try refused(by: frame) }
            switch (phase, side) {
            case (.awaitingHello, .listener): return try receiveDialerHello(frame, to: &output)
            case (.awaitingHello, .dialer(let expected)): return try receiveListenerHello(frame, expected: expected)
            case (.awaitingProof(let peer), _): return try checkProof(frame, of: peer)
            case (.awaitingWelcome(let peer), _): return try checkWelcome(frame, of: peer)
            case (.introduced, _), (.proven, _), (.opened, _), (.ended, _):
                throw WireError(.badKind, "unexpected \(frame.kind) frame during the handshake")
            }
        } catch {
            phase = .ended
            throw error
        }
    }

    /// Whether the peer rejected the connection, in which case this side does not send a ``Refusal``.
    private(set) package var wasRefused = false

    /// Writes the dialer's proof. Call this after ``Progress/introduced(_:)``.
    package mutating func prove(to output: inout ByteBuffer) {
        guard case .introduced(let peer) = phase else { preconditionFailure("Cannot send a proof in phase \(phase).") }
        write(.proof, of: .dialer, to: &output)
        phase = .awaitingWelcome(peer)
    }

    /// Writes the listener's proof. Call this after ``Progress/proven(_:)``.
    package mutating func welcome(to output: inout ByteBuffer) {
        guard case .proven = phase else { preconditionFailure("Cannot send a welcome in phase \(phase).") }
        write(.welcome, of: .listener, to: &output)
        phase = .opened
    }

    // MARK: Steps

    private mutating func receiveDialerHello(_ frame: Frame, to output: inout ByteBuffer) throws(WireError) -> Progress
    {
        let hello = try Hello(from: frame, supported: local.versions)
        local.purpose = hello.purpose
        let version = try local.agree(with: hello)
        var own = ByteBuffer()
        local.write(body: &own)
        record(version, dialer: frame.body, listener: own)
        local.write(to: &output)
        phase = .awaitingProof(RemoteNode(hello, version: version))
        return .waiting
    }

    private mutating func receiveListenerHello(_ frame: Frame, expected: String?) throws(WireError) -> Progress {
        let hello = try Hello(from: frame, supported: local.versions)
        let version = try local.agree(with: hello)
        guard hello.purpose == local.purpose else {
            throw WireError(.malformed, "the peer responded with purpose \(hello.purpose), not \(local.purpose)")
        }
        if let expected, expected != hello.identity.nodeID {
            throw WireError(.wrongNode, "\(expected) was expected, but \(hello.identity) responded")
        }
        var own = ByteBuffer()
        local.write(body: &own)
        record(version, dialer: own, listener: frame.body)
        let peer = RemoteNode(hello, version: version)
        phase = .introduced(peer)
        return .introduced(peer)
    }

    private mutating func checkProof(_ frame: Frame, of peer: RemoteNode) throws(WireError) -> Progress {
        try check(frame, kind: .proof, of: .dialer, peer: peer)
        phase = .proven(peer)
        return .proven(peer)
    }

    private mutating func checkWelcome(_ frame: Frame, of peer: RemoteNode) throws(WireError) -> Progress {
        try check(frame, kind: .welcome, of: .listener, peer: peer)
        phase = .opened
        return .opened(peer)
    }

    private mutating func refused(by frame: Frame) throws(WireError) -> WireError {
        let refusal = try Refusal(from: frame)
        wasRefused = true
        return WireError(refusal.kind, "the peer rejected this node: \(refusal.reason)")
    }

    // MARK: Proofs

    private mutating func record(_ version: UInt16, dialer: ByteBuffer, listener: ByteBuffer) {
        transcript.writeInteger(version)
        for body in [dialer, listener] {
            transcript.writeInteger(UInt32(body.readableBytes))
            transcript.writeImmutableBuffer(body)
        }
    }

    private func write(_ kind: Frame.Kind, of prover: ClusterSecret.Prover, to output: inout ByteBuffer) {
        output.writeFrame(kind) { body in
            if let secret { body.writeBytes(secret.proof(of: prover, transcript)) }
        }
    }

    private func check(
        _ frame: Frame, kind: Frame.Kind, of prover: ClusterSecret.Prover, peer: RemoteNode
    ) throws(WireError) {
        guard frame.kind == kind else {
            throw WireError(.badKind, "expected the \(prover.rawValue)'s proof, but received a \(frame.kind) frame")
        }
        let proof = Array(frame.body.readableBytesView)
        guard let secret else {
            guard proof.isEmpty else { throw WireError(.malformed, "received a proof, but the cluster has no secret") }
            return
        }
        guard secret.isValid(proof, of: prover, transcript) else {
            throw WireError(
                .wrongSecret, "\(peer.identity) and \(local.identity) do not have the same cluster secret")
        }
    }
}

/// The node at the other end of a connection.
package struct RemoteNode: Sendable, Hashable, CustomStringConvertible {
    package var identity: NodeIdentity
    /// The address at which the node can be dialed, or `nil` if it cannot be dialed.
    package var advertised: HostAndPort?
    package var purpose: ConnectionPurpose
    /// The negotiated protocol version.
    package var version: UInt16

    package init(_ hello: Hello, version: UInt16) {
        identity = hello.identity
        advertised = hello.advertised
        purpose = hello.purpose
        self.version = version
    }

    package var description: String { advertised.map { "\(identity) at \($0)" } ?? "\(identity)" }
}
