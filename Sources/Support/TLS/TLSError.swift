import OrchestraCOpenSSL

/// An error from TLS setup or a TLS connection, with OpenSSL's explanation.
package struct TLSError: Error, Sendable, CustomStringConvertible {
    /// The component that caused the error.
    package enum Part: Sendable {
        case certificate, key, trustRoots
        /// The private key does not match the certificate.
        case pair
        /// OpenSSL is misconfigured or out of memory.
        case library
        /// The peer does not support the TLS version, is untrusted, does not trust this endpoint or violated the
        /// protocol.
        case connection
    }

    package let part: Part
    package let message: String

    package var description: String { message }

    init(_ part: Part, _ message: String) {
        self.part = part
        self.message = message
    }

    /// Returns an error built from this thread's OpenSSL error queue, or from `message` if the queue is empty.
    static func last(_ part: Part, otherwise message: String) -> TLSError {
        let reasons = drainErrorQueue()
        return TLSError(part, reasons.isEmpty ? message : reasons.joined(separator: ": "))
    }

    /// Empties this thread's OpenSSL error queue and returns the reasons, oldest first.
    private static func drainErrorQueue() -> [String] {
        var reasons: [String] = []
        while case let code = ERR_get_error(), code != 0 {
            var text = [CChar](repeating: 0, count: 256)
            ERR_error_string_n(code, &text, text.count)
            let line = String(decoding: text.prefix { $0 != 0 }.map(UInt8.init(bitPattern:)), as: UTF8.self)
            // The format is "error:CODE:library:function:reason". OpenSSL 3 leaves the function empty.
            let reason = line.split(separator: ":", maxSplits: 4, omittingEmptySubsequences: false).last ?? ""
            if !reason.isEmpty, reasons.last != String(reason) { reasons.append(String(reason)) }
        }
        return reasons
    }
}
