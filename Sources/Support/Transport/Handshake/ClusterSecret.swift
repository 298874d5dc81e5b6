import Crypto
package import NIOCore

/// The shared secret that authenticates the nodes of a cluster. It is never transmitted or printed.
package struct ClusterSecret: Sendable, CustomStringConvertible, CustomDebugStringConvertible, CustomReflectable {
    /// The minimum length of a secret, in bytes. Shorter secrets are too easy to guess.
    package static let minimumLength = 16

    /// The side of a connection that produces a proof. The two sides derive different proofs from the same transcript.
    package enum Prover: String {
        case dialer, listener
    }

    private let key: SymmetricKey

    /// Creates a secret. Returns `nil` if `text` is shorter than ``minimumLength`` bytes of UTF-8.
    package init?(_ text: String) {
        guard text.utf8.count >= ClusterSecret.minimumLength else { return nil }
        key = SymmetricKey(data: Array(text.utf8))
    }

    package var description: String { "(secret)" }
    package var debugDescription: String { description }
    package var customMirror: Mirror { Mirror(self, children: []) }

    /// Returns the HMAC-SHA256 of the prover's side and the transcript.
    package func proof(of prover: Prover, _ transcript: ByteBuffer) -> [UInt8] {
        Array(HMAC<SHA256>.authenticationCode(for: message(prover, transcript), using: key))
    }

    /// Verifies a proof in constant time.
    package func isValid(_ proof: [UInt8], of prover: Prover, _ transcript: ByteBuffer) -> Bool {
        HMAC<SHA256>.isValidAuthenticationCode(proof, authenticating: message(prover, transcript), using: key)
    }

    private func message(_ prover: Prover, _ transcript: ByteBuffer) -> [UInt8] {
        var message = ByteBuffer()
        message.writeShortText("orchestra \(prover.rawValue)")
        message.writeImmutableBuffer(transcript)
        return Array(message.readableBytesView)
    }
}
