import Logging
import NIOCore
import OrchestraCore
import OrchestraTLS

/// The PEM files that a node uses for mutual TLS 1.3 with other nodes.
///
/// Host names in certificates are not checked against addresses. The trust roots are private to the cluster, and a node
/// is identified by its node id because its address may change.
package struct TLSFiles: Sendable, Hashable {
    /// The path of this node's certificate, followed by any intermediate certificates.
    package var certificate: String
    /// The path of the certificate's private key.
    package var key: String
    /// The path of the root certificates that sign the certificates of the cluster's nodes.
    package var trustRoots: String

    package init(certificate: String, key: String, trustRoots: String) {
        self.certificate = certificate
        self.key = key
        self.trustRoots = trustRoots
    }

    /// Loads the client and server contexts and reloads them periodically.
    ///
    /// - Parameters:
    ///   - interval: The time between reloads.
    ///   - logger: The logger that receives a warning if a reload fails.
    /// - Throws: ``OrchestraError`` with `badConfiguration` and the path of the unusable file.
    func contexts(interval: Duration, logger: Logger) throws(OrchestraError) -> RenewedContexts<TLSContexts> {
        do throws(TLSError) {
            return try RenewedContexts(interval: interval) { () throws(TLSError) in
                TLSContexts(server: try context(.server), client: try context(.client))
            } failed: { error in
                logger.warning(
                    "Failed to reload the TLS files. New connections use the previously loaded certificates",
                    metadata: ["file": "\(describe(error.part))", "reason": "\(error)"])
            }
        } catch {
            throw OrchestraError(
                .badConfiguration, "The TLS \(describe(error.part)) cannot be used: \(error).",
                nextStep: "Provide PEM files for the certificate, its private key and the cluster's trust roots.",
                cause: error)
        }
    }

    private func context(_ side: TLSContext.Side) throws(TLSError) -> TLSContext {
        try TLSContext(side, certificate: certificate, key: key, trustRoots: trustRoots)
    }

    private func describe(_ part: TLSError.Part) -> String {
        switch part {
        case .certificate: "certificate \(certificate)"
        case .key: "private key \(key)"
        case .trustRoots: "trust roots \(trustRoots)"
        case .pair: "pair of certificate \(certificate) and private key \(key)"
        case .library, .connection: "library of this machine"
        }
    }
}

struct TLSContexts: Sendable {
    let server: TLSContext
    let client: TLSContext
}

/// A handler that checks the first byte of an accepted connection before the TLS handler receives it.
///
/// A peer that does not use TLS receives a plaintext rejection instead of a TLS alert that it cannot parse.
///
/// The class is `@unchecked Sendable` because it is accessed only on the channel's event loop.
final class TLSDetector: ChannelInboundHandler, RemovableChannelHandler, @unchecked Sendable {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer
    /// The content type of a TLS handshake record.
    private static let handshakeRecord: UInt8 = 0x16

    private let plainTextSeen: () -> Void
    private var isRefused = false

    /// Creates a detector. `plainTextSeen` is called after a rejection has been written to a peer that does not use
    /// TLS.
    init(plainTextSeen: @escaping () -> Void) {
        self.plainTextSeen = plainTextSeen
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard !isRefused else { return }
        let bytes = unwrapInboundIn(data)
        if bytes.getInteger(at: bytes.readerIndex, as: UInt8.self) == TLSDetector.handshakeRecord {
            context.fireChannelRead(data)
            context.pipeline.syncOperations.removeHandler(self, promise: nil)
            return
        }
        isRefused = true
        var refusal = ByteBuffer()
        Refusal(WireError(.badTLS, "this node requires TLS, but the connecting node is not configured for it"))
            .write(to: &refusal)
        // This handler is closer to the network than the TLS handler, so the rejection is sent unencrypted.
        context.writeAndFlush(NIOAny(refusal), promise: nil)
        plainTextSeen()
    }
}
