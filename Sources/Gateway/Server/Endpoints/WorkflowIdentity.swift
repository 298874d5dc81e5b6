import Crypto
import HTTPTypes
import OrchestraCore
import OrchestraWorkflows

/// Functions that generate workflow ids and validate idempotency keys.
enum WorkflowIdentity {
    /// A prefix that is hashed into every derived id. Changing it would invalidate all idempotency keys.
    private static let namespace = "orchestra/workflow-id/1"

    /// Returns the workflow id for an idempotency key. The id is the same on every gateway, and no other user can start
    /// a workflow with it.
    static func workflowID(forKey key: String, of caller: Caller) -> String {
        let digest = digest(ofKey: key, of: caller)
        return caller.ownerID.map { PersonalWorkflowID.id(digest: digest, ownerID: $0) } ?? digest
    }

    /// Returns a digest of an idempotency key, which can serve as a request id. Each authenticated user has separate
    /// keys.
    ///
    /// - Returns: The SHA-256 of the namespace, the key and the owner id, separated by NUL, as 64 hexadecimal digits.
    static func digest(ofKey key: String, of caller: Caller = .anonymous) -> String {
        let parts = [namespace, key] + (caller.ownerID.map { [$0] } ?? [])
        return Hexadecimal.text(of: SHA256.hash(data: Array(parts.map(\.utf8).joined(separator: [0]))))
    }

    /// Returns a new id. It is a version 7 UUID (RFC 9562), so ids sort by time.
    ///
    /// The id maps to `partition` out of `count` partitions. With hundreds of partitions, the search may stop early and
    /// return an id of another partition.
    static func random(
        now: Timestamp, in partition: Int32, of count: Int32, using random: inout some RandomNumberGenerator
    ) -> String {
        let milliseconds = UInt64(clamping: now.millisecondsSinceEpoch) & 0xFFFF_FFFF_FFFF
        let high = milliseconds << 16 | 0x7000 | UInt64.random(in: 0...0x0FFF, using: &random)
        let low = UInt64.random(in: 0 ... .max, using: &random) >> 2 | 0x8000_0000_0000_0000
        var digits = Array((Hexadecimal.text(of: high) + Hexadecimal.text(of: low)).utf8)
        for place in [20, 16, 12, 8] { digits.insert(UInt8(ascii: "-"), at: place) }
        // An id maps to the partition with probability 1/`count`, so increment its last digits until it does.
        var tail = UInt16(truncatingIfNeeded: low)
        var attempts = 0
        while OrchestraCore.partition(forKey: digits, count: count) != partition, attempts < 256 {
            tail &+= 1
            attempts += 1
            for place in 0..<4 {
                digits[35 - place] = Hexadecimal.digit(UInt8(truncatingIfNeeded: tail >> (4 * place)) & 15)
            }
        }
        return String(decoding: digits, as: UTF8.self)
    }

    /// Validates an idempotency key.
    ///
    /// - Throws: ``Problem`` 400 unless the key is 1 to 128 visible ASCII characters.
    static func check(key: String) throws(Problem) {
        guard (1...128).contains(key.utf8.count), key.utf8.allSatisfy({ (0x21...0x7E).contains($0) }) else {
            throw Problem(
                .badRequest, code: "invalidArgument",
                detail: "The Idempotency-Key has an invalid length (\(key.utf8.count) bytes) or invalid characters.",
                nextStep: "Use 1 to 128 visible ASCII characters, such as a UUID.")
        }
    }
}
