import OrchestraCore
import OrchestraGrains
import OrchestraRecords

extension TurnLists {
    /// Returns the appended elements, split into pages that each fit in one Kafka record.
    func appendedPages(of grain: GrainID, limits: GrainLimits) -> [(list: ListID, first: Int64, elements: [Bytes])] {
        // A page stays below Kafka's default record limit of one megabyte, unless a single element exceeds it.
        let limit = min(limits.maximumRecordSize / 2, 768 << 10)
        var pages: [(list: ListID, first: Int64, elements: [Bytes])] = []
        for list in lists {
            let elements = appended[list.name, default: []]
            let id = ListID(grain: grain, name: list.name, life: list.life)
            var size = limit
            for (index, element) in elements.enumerated() {
                if size + element.count > limit {
                    pages.append((id, list.count - Int64(elements.count - index), []))
                    size = 0
                }
                pages[pages.count - 1].elements.append(element)
                size += element.count
            }
        }
        return pages
    }
}
