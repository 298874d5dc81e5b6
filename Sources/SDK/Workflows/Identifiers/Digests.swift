import Crypto
package import OrchestraCore

/// Returns 128 bits of the SHA-256 digest of some texts, in hexadecimal. The result is safe to use in a grain's key.
package func shortDigest(of parts: String...) -> String {
    let bytes = parts.flatMap { Array("\($0.utf8.count):\($0)".utf8) }
    return Hexadecimal.text(of: SHA256.hash(data: bytes).prefix(16))
}

extension Hexadecimal {
    /// Returns cryptographically secure random bytes as hexadecimal digits.
    package static func random(byteCount: Int) -> String {
        text(of: (0..<byteCount).map { _ in UInt8.random(in: 0...255) })
    }
}
