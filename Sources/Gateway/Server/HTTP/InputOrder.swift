import HeapModule

/// A queue of unprocessed input that gives each address an equal share of the bytes.
///
/// The input of one address keeps its order. A small request from another address overtakes a backlog of any length.
/// This is self-clocked fair queueing, from S. J. Golestani, "A self-clocked fair queueing scheme for broadband
/// applications" (1994).
struct InputOrder<Element> {
    private struct Entry: Comparable {
        /// The virtual time at which the input would be complete if all addresses were served at once, in bytes.
        var finishTime: Int
        var address: String
        var element: Element

        static func < (lhs: Entry, rhs: Entry) -> Bool { lhs.finishTime < rhs.finishTime }
        static func == (lhs: Entry, rhs: Entry) -> Bool { lhs.finishTime == rhs.finishTime }
    }

    /// The cost of an element apart from its size, in bytes.
    private static var overhead: Int { 256 }

    private var entries = Heap<Entry>()
    /// The finish time of the last entry of each address that has entries.
    private var lastFinishTimes: [String: Int] = [:]
    /// The finish time of the entry that was removed last.
    private var virtualTime = 0

    var isEmpty: Bool { entries.isEmpty }

    /// Adds an element for `size` bytes of input from an address.
    mutating func append(_ element: Element, size: Int, from address: String) {
        let finishTime = lastFinishTimes[address, default: virtualTime] + size + InputOrder.overhead
        lastFinishTimes[address] = finishTime
        entries.insert(Entry(finishTime: finishTime, address: address, element: element))
    }

    /// Removes and returns the next element, or returns `nil` if the queue is empty.
    mutating func popFirst() -> Element? {
        guard let entry = entries.popMin() else { return nil }
        virtualTime = entry.finishTime
        if lastFinishTimes[entry.address] == entry.finishTime { lastFinishTimes[entry.address] = nil }
        return entry.element
    }
}
