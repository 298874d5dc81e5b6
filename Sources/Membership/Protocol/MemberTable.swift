import OrchestraCore

/// A node's records of all known members, including tombstones.
///
/// Members are hashed into 256 buckets. Buckets are copied on write, so a snapshot shares the unchanged ones. Each
/// bucket also maintains a digest of its contents, which lets two nodes find the buckets that differ by exchanging
/// little data.
///
/// The digests exclude suspicions, because suspicions are short-lived, spread by gossip and are evaluated independently
/// by each node. The digests also exclude tombstones, which are sent only to nodes that still consider the member
/// alive.
package struct MemberTable: Sendable {
    package struct Entry: Sendable {
        package var record: MemberRecord
        /// The time at which this node first recorded the current status.
        package var since: Moment
        /// Whether this node declared the member dead without confirmation from a second silo. Such a record is not
        /// shared with other nodes.
        package var isUnconfirmed: Bool

        package init(record: MemberRecord, since: Moment, isUnconfirmed: Bool = false) {
            self.record = record
            self.since = since
            self.isUnconfirmed = isUnconfirmed
        }
    }

    private struct Bucket: Sendable {
        var entries: [NodeID: Entry] = [:]
        var digest: UInt64 = 0
    }

    package static let bucketCount = 256

    private var buckets = [Bucket](repeating: Bucket(), count: bucketCount)
    /// The digest of all buckets. Tables with equal digests have the same live members, generations and incarnations.
    package private(set) var digest: UInt64 = 0
    /// The digest of the inputs to placement: the ID, generation, weight and address of each live silo.
    package private(set) var viewDigest: UInt64 = 0
    package private(set) var liveCount = 0
    package private(set) var liveSiloCount = 0
    package private(set) var count = 0

    package init() {}

    package static func bucket(of id: NodeID) -> Int { Int(id.key >> 56) }

    package subscript(id: NodeID) -> Entry? { buckets[Self.bucket(of: id)].entries[id] }

    package mutating func set(_ entry: Entry) {
        let id = entry.record.id
        let index = Self.bucket(of: id)
        let previous = buckets[index].entries.updateValue(entry, forKey: id)
        if let previous { account(previous, in: index, sign: -1) }
        account(entry, in: index, sign: 1)
    }

    package mutating func remove(_ id: NodeID) {
        let index = Self.bucket(of: id)
        guard let previous = buckets[index].entries.removeValue(forKey: id) else { return }
        account(previous, in: index, sign: -1)
    }

    private mutating func account(_ entry: Entry, in index: Int, sign: Int) {
        let change = entry.digest
        buckets[index].digest = sign > 0 ? buckets[index].digest &+ change : buckets[index].digest &- change
        digest = sign > 0 ? digest &+ change : digest &- change
        count += sign
        guard entry.record.status.isLive else { return }
        liveCount += sign
        guard entry.record.description?.role == .silo else { return }
        liveSiloCount += sign
        viewDigest = sign > 0 ? viewDigest &+ entry.viewDigest : viewDigest &- entry.viewDigest
    }

    /// The digests of all buckets, folded to 32 bits each.
    package var bucketDigests: [UInt32] {
        buckets.map { UInt32(truncatingIfNeeded: $0.digest ^ ($0.digest >> 32)) }
    }

    package func count(inBucket index: Int) -> Int { buckets[index].entries.count }

    /// Returns a bucket's records, sorted by name, excluding unconfirmed deaths.
    package func records(inBucket index: Int) -> [MemberRecord] {
        buckets[index].entries.values.lazy.filter { !$0.isUnconfirmed }.map(\.record).sorted { $0.id < $1.id }
    }

    /// Calls `body` for each entry in an unspecified order. To stay deterministic, the caller must not depend on the
    /// order.
    package func forEachUnordered(_ body: (Entry) -> Void) {
        for bucket in buckets { for entry in bucket.entries.values { body(entry) } }
    }

    /// All entries, ordered by name.
    package var sorted: [Entry] {
        var all: [Entry] = []
        all.reserveCapacity(count)
        forEachUnordered { all.append($0) }
        return all.sorted { $0.record.id < $1.record.id }
    }
}

extension MemberTable.Entry {
    /// The entry's contribution to the digest. It is 0 for a tombstone, because nodes expire tombstones at different
    /// times and new nodes never receive them.
    fileprivate var digest: UInt64 {
        guard record.status.isLive else { return 0 }
        return mixed(record.id.key ^ mixed(record.generation &+ mixed(UInt64(record.incarnation))))
    }

    fileprivate var viewDigest: UInt64 {
        guard let description = record.description else { return 0 }
        let place = description.address.key &+ UInt64(description.weight)
        return mixed(record.id.key ^ mixed(record.generation &+ mixed(place)))
    }
}
