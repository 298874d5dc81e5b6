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

    /// Returns the first matches in a local store, without the grains whose latest changes it lacks.
    func places(in store: StateStore, except changed: Set<GrainID>) throws(StoreError) -> [Place] {
        var filter = ListingFilter(type: type)
        filter.tenant = tenant
        filter.name = name
        filter.attributes = attributes
        filter.isOldestFirst = isOldestFirst
        filter.earliest = max(since ?? filter.earliest, isOldestFirst ? after?.at ?? filter.earliest : filter.earliest)
        if !isOldestFirst, let after { filter.latest = after.at }
        if let until { filter.latest = min(filter.latest, until - .milliseconds(1)) }
        func choices(_ values: [String]) -> [String?] { values.isEmpty ? [nil] : Array(Set(values)) }
        var all: [Place] = []
        for (status, owner) in choices(statuses).flatMap({ status in choices(owners).map { (status, $0) } }) {
            var found: [Place] = []
            filter.status = status
            filter.owner = owner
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

    func first(of places: [Place]) -> [Place] { Array(places.sorted(by: isOrdered).prefix(limit)) }
}

extension CommittedGrain {
    fileprivate var listing: GrainListing? { if case .readable(let record) = self { record.listing } else { nil } }
}
