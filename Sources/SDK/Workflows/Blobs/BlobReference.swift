import Crypto
package import Foundation
import OrchestraCore

/// The ids of blobs: `blob_` followed by a SHA-256 digest in lowercase hexadecimal.
package enum BlobID {
    private static let prefix = Bytes("blob_".utf8)
    private static let length = prefix.count + 64

    /// Returns the id for some contents.
    ///
    /// - Parameter salt: Text that makes the id differ for the same contents. For an upload, it includes a secret.
    static func of(_ contents: [UInt8], salt: String) -> String {
        var hash = SHA256()
        hash.update(data: Array("\(salt.utf8.count):\(salt)".utf8))
        hash.update(data: contents)
        return "blob_" + Hexadecimal.text(of: hash.finalize())
    }

    package static func isValid(_ id: String) -> Bool { id.utf8.count == length && all(in: Array(id.utf8)) == [id] }

    /// Returns the distinct ids that occur anywhere in some text, sorted.
    package static func all(in bytes: some ContiguousBytes) -> [String] {
        bytes.withUnsafeBytes { text in
            guard let base = text.baseAddress else { return [] }
            var ids: Set<String> = []
            var position: Int = prefix.count - 1
            // Search for the underscore, which is rare in most text.
            while position + 65 <= text.count,
                let found = memchr(base + position, Int32(UInt8(ascii: "_")), text.count - 64 - position)
            {
                position = UnsafeRawPointer(found) - base + 1
                guard text[position - 2] == prefix[prefix.count - 2] else { continue }
                let candidate = text[(position - prefix.count)..<(position + 64)]
                if candidate.starts(with: prefix),
                    candidate.dropFirst(prefix.count).allSatisfy({
                        (0x30...0x39).contains($0) || (0x61...0x66).contains($0)
                    })
                {
                    ids.insert(String(decoding: candidate, as: UTF8.self))
                }
            }
            return ids.sorted()
        }
    }
}

/// The text that takes the place of a large input or result in Kafka records and in the journal.
///
/// This is the claim-check pattern. The text is a JSON object such as `{"$blob":"blob_…","bytes":5000000}`. A value
/// that itself starts like a reference is always moved to a blob, so that it cannot be mistaken for one.
package struct BlobReference: Sendable, Hashable {
    /// The largest text that stays in a record, measured as a JSON string. It is below the limit of a worker's
    /// results, and keeps records below one megabyte.
    package static let maximumInlineSize = 700_000
    package static let prefix = #"{"$blob":""#

    package var id: String
    /// The size of the value in bytes.
    package var size: Int

    /// Parses a reference, or returns `nil` if the text is an ordinary value.
    package init?(_ text: String) {
        guard text.utf8.starts(with: BlobReference.prefix.utf8),
            case .object(let members)? = try? JSONValue(parsing: text),
            // Other members could make a text pass a check as one value and then load as another.
            members.allSatisfy({ ["$blob", "bytes", "mentions"].contains($0.name) }),
            let id = members[0].value.stringValue, BlobID.isValid(id)
        else { return nil }
        self.id = id
        size = members.dropFirst().first?.value.integerValue ?? 0
    }

    /// Returns the reference to a blob. It lists the blobs that the contents mention, so that those are retained too.
    static func text(id: String, contents: [UInt8]) throws(OrchestraError) -> String {
        var json: JSONValue = ["$blob": .string(id), "bytes": .integer(contents.count)]
        let mentioned = BlobID.all(in: contents)
        guard mentioned.count < BlobHolds.maximumCount else { throw BlobHolds.tooMany }
        if !mentioned.isEmpty { json.set("mentions", .array(mentioned.map(JSONValue.string))) }
        return json.jsonText
    }

    /// Returns whether a value must be replaced by a reference.
    package static func isNeeded(for text: String) -> Bool {
        let count = text.utf8.count
        if count > maximumInlineSize || text.utf8.starts(with: prefix.utf8) { return true }
        // JSON escaping turns one byte into at most six, so shorter text always fits.
        guard count * 6 > maximumInlineSize else { return false }
        let escaped = text.utf8.reduce(0) { size, byte in
            size + (byte == 0x22 || byte == 0x5C || byte == 0x0A ? 2 : byte < 0x20 ? 6 : 1)
        }
        return escaped > maximumInlineSize
    }
}
