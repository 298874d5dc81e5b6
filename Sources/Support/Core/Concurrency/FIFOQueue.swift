/// A first-in, first-out queue whose operations take amortized constant time.
///
/// This module has no dependencies, so it cannot use `Deque`.
struct FIFOQueue<Element> {
    private var newest: [Element] = []
    /// The earlier elements, in reverse order.
    private var oldest: [Element] = []

    var isEmpty: Bool { newest.isEmpty && oldest.isEmpty }

    mutating func append(_ element: Element) { newest.append(element) }

    mutating func popFirst() -> Element? {
        if oldest.isEmpty { oldest = exchange(&newest, with: []).reversed() }
        return oldest.popLast()
    }
}
