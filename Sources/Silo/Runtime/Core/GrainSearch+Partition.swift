import OrchestraCore
import OrchestraGrains
import OrchestraRecords
import OrchestraStateStore

extension GrainSearch {
    private func matches(_ listing: GrainListing) -> Bool {
        (name == nil || name == listing.name) && (statuses.isEmpty || statuses.contains(listing.status))
            && (owners.isEmpty || owners.contains { $0 == listing.owner })
            && (since.map { $0 <= listing.at } ?? true) && (until.map { listing.at < $0 } ?? true)
            && attributes.allSatisfy { listing.attributes[$0.key]?.hasSameBytes(as: $0.value) == true }
    }

    private func matches(_ grain: GrainID, _ place: Place) -> Bool {
        grain.type.name == type && (tenant?.owns(grain.key) ?? true) && (after.map { isOrdered($0, place) } ?? true)
    }

    /// Merges a partition's matches with `earlier`, the result for the preceding partitions, and returns the first
    /// `limit` in order.
    func places(in state: PartitionState, besides earlier: [Place]) -> [Place] {
        var found = earlier
        var last = earlier.count == limit ? earlier.last : nil
        let grains = state.grains
        // Check the listing first, because it is stored inline. Copying a grain's key or record usually causes a cache
        // miss.
        for index in grains.indices {
            guard let listing = grains.values[index].listing else { continue }
            if let last, isOldestFirst ? listing.at > last.at : listing.at < last.at { continue }
            guard matches(listing) else { continue }
            let grain = grains.keys[index]
            let place = Place(at: listing.at, key: grain.key)
            guard matches(grain, place) else { continue }
            found.append(place)
            // Trim as the search proceeds, because 100,000 grains may match when only a few are needed.
            if found.count == limit * 2 {
                found = first(of: found)
                last = found.last
            }
        }
        return first(of: found)
    }

    /// Returns the first matches among some resident grains.
    func places(among ids: Set<GrainID>, in state: PartitionState) -> [Place] {
        first(
            of: ids.compactMap { grain in
                guard let listing = state.grains[grain]?.listing, matches(listing) else { return nil }
                let place = Place(at: listing.at, key: grain.key)
                return matches(grain, place) ? place : nil
            })
    }

    /// Searches one page of a local store, so that a search with few matches does not occupy the store for long.
    ///
    /// - Parameter changed: The grains to leave out, because the store lacks their latest changes.
    /// - Returns: The first matches, and the search for the remaining ones if there may be any.
    func page(in store: StateStore, except changed: Set<GrainID>) throws(StoreError) -> (
        places: [Place], rest: GrainSearch?
    ) {
        // All filters cover the same times, so a grain whose status changes between two pages is found once.
        let ends = try filters.map(store.endOfPage).compactMap(\.self)
        guard let end = isOldestFirst ? ends.min() : ends.max() else {
            return (try places(in: store, except: changed), nil)
        }
        var page = self
        var rest = self
        if isOldestFirst {
            page.until = end + .milliseconds(1)
            rest.since = page.until
        } else {
            page.since = end
            rest.until = end
        }
        let found = try page.places(in: store, except: changed)
        rest.limit -= found.count
        return (found, rest.limit > 0 ? rest : nil)
    }

    private func places(in store: StateStore, except changed: Set<GrainID>) throws(StoreError) -> [Place] {
        var all: [Place] = []
        for filter in filters {
            var found: [Place] = []
            try store.search(filter) { grain, time in
                // The store orders only by time, so all grains with the time of the last match are needed.
                guard found.count < limit || found.last?.at == time else { return false }
                let place = Place(at: time, key: grain.key)
                if !changed.contains(grain), matches(grain, place) { found.append(place) }
                return true
            }
            all += found
        }
        return first(of: all)
    }

    /// One filter for each combination of a status and an owner.
    private var filters: [ListingFilter] {
        var filter = ListingFilter(type: type)
        filter.tenant = tenant
        filter.name = name
        filter.attributes = attributes
        filter.isOldestFirst = isOldestFirst
        filter.earliest = max(since ?? filter.earliest, isOldestFirst ? after?.at ?? filter.earliest : filter.earliest)
        if !isOldestFirst, let after { filter.latest = after.at }
        if let until { filter.latest = min(filter.latest, until - .milliseconds(1)) }
        func choices(_ values: [String]) -> [String?] { values.isEmpty ? [nil] : Array(Set(values)) }
        var filters: [ListingFilter] = []
        for status in choices(statuses) {
            for owner in choices(owners) {
                filter.status = status
                filter.owner = owner
                filters.append(filter)
            }
        }
        return filters
    }

    func first(of places: [Place]) -> [Place] { Array(places.sorted(by: isOrdered).prefix(limit)) }
}

extension CommittedGrain {
    fileprivate var listing: GrainListing? { if case .readable(let record) = self { record.listing } else { nil } }
}
