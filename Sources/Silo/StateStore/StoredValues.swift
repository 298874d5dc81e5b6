package import OrchestraCore

/// The position in the changelog that a ``StateStore`` reflects.
package struct Checkpoint: Sendable, Equatable {
    /// The offset from which to read. The store has all earlier records, and may have later ones.
    package var offset: Int64
    /// A time at which the changelog ended at or before ``offset``. Later tombstones are kept for their retention.
    package var completeAt: Timestamp
    /// The sequence number of a commit that the store has but that follows ``offset``, or 0. If the changelog lacks
    /// that commit, it has lost records and the store must be discarded.
    package var requiredSequence: Int64

    package init(offset: Int64, completeAt: Timestamp, requiredSequence: Int64 = 0) {
        self.offset = offset
        self.completeAt = completeAt
        self.requiredSequence = requiredSequence
    }
}

/// A changelog record that belongs to the partition itself, such as a claim or a page of replies.
package struct PartitionRecord: Sendable {
    package var key: Bytes
    /// The record's value, or `nil` for a tombstone.
    package var value: Bytes?
    package var offset: Int64

    package init(key: Bytes, value: Bytes?, offset: Int64) {
        self.key = key
        self.value = value
        self.offset = offset
    }
}

/// The values by which searches find a grain.
package struct Listing: Sendable {
    package var name: String
    package var status: String
    package var owner: String?
    package var at: Timestamp
    package var attributes: [String: String]

    package init(
        name: String, status: String, owner: String?, at: Timestamp, attributes: [String: String]
    ) {
        self.attributes = attributes
        self.name = name
        self.status = status
        self.owner = owner
        self.at = at
    }
}

/// The changes to one grain.
package struct GrainWrite: Sendable {
    /// The value of the grain's changelog record, and what the store indexes.
    package struct Record: Sendable {
        package var value: Bytes
        /// The size that counts toward limits, in bytes.
        package var size: Int
        /// The time of the earliest reminder.
        package var due: Timestamp?
        /// The lists that the grain uses, or `nil` if the record is unreadable and all its lists must be kept.
        package var lists: [ListName]?
        package var listing: Listing?

        package init(value: Bytes, size: Int, due: Timestamp?, lists: [ListName]?, listing: Listing?) {
            self.value = value
            self.size = size
            self.due = due
            self.lists = lists
            self.listing = listing
        }
    }

    package enum Change: Sendable {
        case none
        case put(Record)
        case delete
    }

    package var record = Change.none
    /// The pages to store. A `nil` value deletes a page.
    package var pages: [PageKey: (value: Bytes, size: Int)?] = [:]

    package init() {}
}

/// Identifies one list of a grain.
package struct ListName: Sendable, Hashable {
    package var name: String
    package var life: Int64

    package init(name: String, life: Int64) {
        self.name = name
        self.life = life
    }

    var text: String { "\(life)/\(name)" }
}

/// Identifies one page of a grain's lists.
package struct PageKey: Sendable, Hashable {
    package var list: ListName
    package var first: Int64

    package init(list: ListName, first: Int64) {
        self.list = list
        self.first = first
    }
}

/// The values of a grain's changelog records.
package struct StoredGrain: Sendable {
    package var id: GrainID
    /// The grain's own record, or `nil` if it does not exist.
    package var record: Bytes?
    /// The pages, in the order of their elements within each list.
    package var pages: [(key: PageKey, value: Bytes)] = []
    /// Whether this is only a part of the grain, after which more pages follow.
    package var hasMorePages = false

    /// The size of the record and the pages, in bytes.
    package var size: Int { pages.reduce(record?.count ?? 0) { $0 + $1.value.count } }
}

/// The amount of data that a store has, or by which it has changed.
package struct StoredTotals: Sendable {
    package var grains = 0
    package var bytes = 0
    package var bytesByTenant: [Tenant: Int] = [:]

    package init() {}
}

/// A position in the order of the grains' earliest reminders.
package struct TimerCursor: Sendable, Comparable {
    package var due: Timestamp
    var row: Int64 = 0

    /// Creates the position before all grains that are due at a time.
    package init(due: Timestamp) { self.due = due }

    package static func < (left: Self, right: Self) -> Bool { (left.due, left.row) < (right.due, right.row) }
}

/// A search among the grains' listings. A `nil` value matches every grain.
package struct ListingFilter: Sendable {
    package var type: String
    package var tenant: Tenant?
    package var name: String?
    package var status: String?
    package var owner: String?
    package var attributes: [String: String] = [:]
    package var earliest = Timestamp(millisecondsSinceEpoch: .min)
    package var latest = Timestamp(millisecondsSinceEpoch: .max)
    package var isOldestFirst = false

    package init(type: String) { self.type = type }
}
