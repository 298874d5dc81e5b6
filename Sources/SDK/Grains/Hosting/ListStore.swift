package import OrchestraCore
package import OrchestraRecords

/// The identifier of a grain's durable list.
package struct ListID: Sendable, Hashable {
    package var grain: GrainID
    package var name: String
    /// The grain version at which the list was created. It distinguishes the lists of a grain that was deleted and
    /// recreated.
    package var life: Int64

    package init(grain: GrainID, name: String, life: Int64) {
        self.grain = grain
        self.name = name
        self.life = life
    }
}

/// An in-memory store for the durable lists of a partition. It performs no I/O.
///
/// The elements that one commit appends to a list form a *page*, which is one immutable changelog record.
package struct ListStore: Sendable {
    private struct Page {
        var first: Int
        var elements: [Bytes]
        /// The total footprint of this page and the list's earlier ones.
        var bytesThroughEnd: Int

        var end: Int { first + elements.count }
        /// The approximate memory usage, in bytes.
        var footprint: Int { ListStore.footprint(of: elements) }
    }

    /// The default size limit of one read, in bytes.
    package static let maximumReadBytes = 1 << 20

    /// The pages of each list, in element order.
    private var pages: [ListID: [Page]] = [:]
    /// The approximate memory usage of all pages, in bytes.
    package private(set) var bytes = 0
    package private(set) var usage = TenantUsage()

    package init() {}

    /// Returns the approximate memory usage of a page, in bytes.
    package static func footprint(of elements: [Bytes]) -> Int { elements.reduce(96) { $0 + $1.count + 72 } }

    /// Returns the approximate memory usage of a list, in bytes. It is too high while the list is being deleted.
    package func size(of list: ListID) -> Int { pages[list]?.last?.bytesThroughEnd ?? 0 }

    /// Removes all pages of a list.
    package mutating func remove(_ list: ListID) {
        let size = pages.removeValue(forKey: list)?.reduce(0) { $0 + $1.footprint } ?? 0
        bytes -= size
        usage.add(-size, forKey: list.grain.key)
    }

    package var lists: some Collection<ListID> { pages.keys }

    /// Returns a snapshot of one grain's lists for use on another thread. It shares the elements' storage, and its
    /// ``bytes`` is 0.
    package func only(_ lists: [GrainList], of grain: GrainID) -> ListStore {
        var some = ListStore()
        for list in lists {
            let id = ListID(grain: grain, name: list.name, life: list.life)
            some.pages[id] = pages[id]
        }
        return some
    }

    /// Returns whether all pages fit in `limit` bytes. It stops counting as soon as the limit is exceeded.
    package func fits(in limit: Int) -> Bool {
        var remaining = limit
        return pages.values.joined().allSatisfy { page in
            remaining -= page.footprint
            return remaining >= 0
        } && remaining >= 0
    }

    /// Returns the index of the first element of each of a list's pages.
    package func pageStarts(of list: ListID) -> [Int64] { pages[list, default: []].map { Int64($0.first) } }

    package func contains(_ list: ListID, first: Int64) -> Bool {
        index(of: list, first) != nil
    }

    package mutating func add(_ elements: [Bytes], to list: ListID, first: Int64) {
        remove(list, first: first)
        let size = ListStore.footprint(of: elements)
        let page = Page(first: Int(first), elements: elements, bytesThroughEnd: self.size(of: list) + size)
        pages[list, default: []].append(page)
        bytes += size
        usage.add(size, forKey: list.grain.key)
    }

    package mutating func remove(_ list: ListID, first: Int64) {
        guard let index = index(of: list, first), let page = pages[list]?.remove(at: index) else { return }
        let size = page.footprint
        bytes -= size
        usage.add(-size, forKey: list.grain.key)
        if pages[list]?.isEmpty == true { pages[list] = nil }
    }

    /// Returns elements starting at an index, within `limit` and `maximumBytes`. The first element may exceed
    /// `maximumBytes`.
    package func read(
        _ list: ListID, from first: Int, limit: Int, maximumBytes: Int = ListStore.maximumReadBytes
    ) -> [Bytes] {
        guard let pages = pages[list] else { return [] }
        var found: [Bytes] = []
        var size: Int = 0
        for page in pages[ListStore.index(in: pages, holding: first)...] {
            for element in page.elements.dropFirst(max(first - page.first, 0)) {
                size += element.count + 1
                guard found.count < limit, size <= maximumBytes || found.isEmpty else { return found }
                found.append(element)
            }
        }
        return found
    }

    /// Returns the index of the page that starts with the given element.
    private func index(of list: ListID, _ first: Int64) -> Int? {
        guard let pages = pages[list] else { return nil }
        let index = ListStore.index(in: pages, holding: Int(first))
        return index < pages.count && pages[index].first == Int(first) ? index : nil
    }

    /// Uses binary search to find the first page that ends after the given element.
    private static func index(in pages: [Page], holding element: Int) -> Int {
        var low = 0
        var high = pages.count
        while low < high {
            let middle = (low + high) / 2
            if pages[middle].end <= element { low = middle + 1 } else { high = middle }
        }
        return low
    }
}
