import OrchestraAvro
import OrchestraCompression
package import OrchestraCore
package import OrchestraGrains
package import OrchestraRecords

/// The key of a changelog record.
///
/// A grain's key is `type/key`. Keys that begin with NUL are reserved for the partition's own records.
package enum ChangelogKey: Sendable, Hashable {
    /// A silo's claim to own the partition.
    case claim(silo: String)
    /// The partition's commit sequence and input offsets.
    case progress
    case grain(GrainID)
    /// A page of replies from one commit. Its slot, `place`, is reused after the replies expire.
    case replies(place: Int64, RequestIDs)
    /// The elements that one commit appended to a list, starting at index `first`.
    case elements(ListID, first: Int64)
    /// A reserved key or grain id that this version does not recognize. The record is left unchanged.
    case unknown(Bytes)

    /// Whether the request ids were chosen by the caller or generated. See ``ReplyLog``.
    package enum RequestIDs: String, Sendable, Hashable {
        case chosen, generated
    }

    package init(_ bytes: Bytes) {
        if bytes.starts(with: ChangelogKey.claimPrefix),
            let silo = String(validating: bytes.dropFirst(ChangelogKey.claimPrefix.count), as: UTF8.self)
        {
            self = .claim(silo: silo)
        } else if bytes == ChangelogKey.progress.bytes {
            self = .progress
        } else if bytes.starts(with: ChangelogKey.repliesPrefix),
            let replies = ChangelogKey(replies: bytes.dropFirst(ChangelogKey.repliesPrefix.count))
        {
            self = replies
        } else if bytes.starts(with: ChangelogKey.elementsPrefix),
            let elements = ChangelogKey(elements: bytes.dropFirst(ChangelogKey.elementsPrefix.count))
        {
            self = elements
        } else if bytes.first != 0, let text = String(utf8: bytes),
            let grain = try? GrainID(parsing: text)
        {
            self = .grain(grain)
        } else {
            self = .unknown(bytes)
        }
    }

    private init?(replies bytes: Bytes) {
        let parts = String(validating: bytes, as: UTF8.self)?.split(separator: "/") ?? []
        guard parts.count == 2, let place = Int64(parts[0]), let ids = RequestIDs(rawValue: String(parts[1])) else {
            return nil
        }
        self = .replies(place: place, ids)
    }

    private init?(elements bytes: Bytes) {
        let parts = String(validating: bytes, as: UTF8.self)?.split(separator: "/", maxSplits: 3) ?? []
        guard parts.count == 4, let life = Int64(parts[0]), let first = Int64(parts[1]),
            let grain = try? GrainID(parsing: String(parts[3]))
        else { return nil }
        self = .elements(ListID(grain: grain, name: String(parts[2]), life: life), first: first)
    }

    private static let claimPrefix = Bytes("\0claim/".utf8)
    private static let repliesPrefix = Bytes("\0replies/".utf8)
    private static let elementsPrefix = Bytes("\0list/".utf8)

    package var bytes: Bytes {
        switch self {
        case .claim(let silo): ChangelogKey.claimPrefix + Bytes(silo.utf8)
        case .progress: Bytes("\0progress".utf8)
        case .grain(let grain): ChangelogKey.bytes(of: grain)
        case .replies(let place, let ids): ChangelogKey.repliesPrefix + Bytes("\(place)/\(ids.rawValue)".utf8)
        case .elements(let list, let first):
            ChangelogKey.elementsPrefix + Bytes("\(list.life)/\(first)/\(list.name)/\(list.grain)".utf8)
        case .unknown(let bytes): bytes
        }
    }

    /// Returns the grain's description as bytes. This avoids creating a string for every grain in every commit.
    private static func bytes(of grain: GrainID) -> Bytes {
        var type = grain.type.name
        var key = grain.key
        var bytes: [UInt8] = []
        bytes.reserveCapacity(type.utf8.count + 1 + key.utf8.count)
        type.withUTF8 { bytes += $0 }
        bytes.append(UInt8(ascii: "/"))
        key.withUTF8 { bytes += $0 }
        return bytes[...]
    }
}

extension EncodedState {
    /// Extracts the state from its changelog record, or returns `nil` if the record has no state.
    ///
    /// - Throws: ``OrchestraError`` with `quarantined` if the state is corrupt.
    package init?(_ record: GrainStateRecord) throws(OrchestraError) {
        guard let state = record.state else { return nil }
        let bytes: Bytes
        switch record.compression {
        case .none: bytes = state
        case .lz4:
            do {
                bytes = try LZ4.decompress(state, size: Int(record.uncompressedSize))
            } catch {
                throw OrchestraError(
                    .quarantined, "The compressed state (\(state.count) bytes) is corrupt.", cause: error)
            }
        }
        self.init(codec: record.codec, schemaID: record.schemaId, bytes: bytes)
    }
}

extension GrainStateRecord {
    /// Stores a state in the record. A state of at least `threshold` bytes is compressed if that makes it smaller.
    package mutating func put(_ encoded: EncodedState, compressingFrom threshold: Int) {
        codec = encoded.codec
        schemaId = encoded.schemaID
        uncompressedSize = Int32(encoded.bytes.count)
        listing = encoded.listing
        compression = .none
        state = encoded.bytes
        guard encoded.bytes.count >= threshold else { return }
        let compressed = LZ4.compress(encoded.bytes)
        guard compressed.count < encoded.bytes.count else { return }
        compression = .lz4
        // Copy the bytes to drop the buffer's spare capacity, because the record stays in memory for a long time.
        state = compressed.withUnsafeBufferPointer { Bytes($0) }
    }

    /// Returns whether two records have the same content, ignoring their versions and commit times.
    package func hasSameContent(as other: GrainStateRecord) -> Bool {
        state == other.state && codec == other.codec && schemaId == other.schemaId && compression == other.compression
            && uncompressedSize == other.uncompressedSize && timers == other.timers && lists == other.lists
    }

    /// The approximate size of the record in memory, in bytes.
    package var footprint: Int {
        (state?.count ?? 0) + 192 + timers.reduce(0) { $0 + $1.name.utf8.count + ($1.caller?.utf8.count ?? 0) + 32 }
            + lists.reduce(0) { $0 + $1.name.utf8.count + 32 } + attributesFootprint
    }

    /// The size of the search attributes. The state contains them too, but it may be compressed.
    private var attributesFootprint: Int {
        listing?.attributes.reduce(0) { $0 + $1.key.utf8.count + $1.value.utf8.count + 32 } ?? 0
    }
}

extension ListStore {
    /// Returns the changelog keys of a list's pages.
    package func keys(of list: ListID) -> [ChangelogKey] { pageStarts(of: list).map { .elements(list, first: $0) } }
}
