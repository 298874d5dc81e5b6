// Handlers remove duplicate names from requests. A name is much smaller than its result, so a client could otherwise
// cause an arbitrarily large response by repeating one name.

extension Array {
    /// Returns the first element for each distinct key, in the original order.
    func removingDuplicates<Key: Hashable>(by key: (Element) -> Key) -> [Element] {
        var seen: Set<Key> = []
        return filter { seen.insert(key($0)).inserted }
    }
}

extension Array where Element: Hashable {
    /// The distinct elements, in the order of their first occurrence.
    var removingDuplicates: [Element] { removingDuplicates(by: \.self) }
}
