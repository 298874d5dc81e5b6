/// A table of the calls in progress and their deadlines. It is a value type that does not read the clock.
///
/// A call ID combines an array index with a counter of how often that slot has been used. A lookup is therefore an
/// array access, and a late response to a removed call cannot match the next call in the same slot.
///
/// After removals, `earliestDeadline` can be earlier than the true earliest deadline. The next sweep corrects it in one
/// pass over the slots. A steady flow of calls with one-second timeouts therefore costs one sweep per second instead of
/// one timer per call.
package struct CallTable<Call> {
    private struct Slot {
        var call: Call?
        var use: UInt32
        /// The deadline in nanoseconds on the caller's monotonic clock, or `.max` in an empty slot.
        var deadline: UInt64
    }

    private var slots: [Slot] = []
    private var freeSlots: [UInt32] = []
    private(set) package var count = 0
    /// A lower bound on the deadlines of all calls, or `.max` if the table is empty.
    private(set) package var earliestDeadline = UInt64.max

    package init() {}

    package mutating func insert(_ call: Call, deadline: UInt64) -> UInt64 {
        count += 1
        earliestDeadline = min(earliestDeadline, deadline)
        if let free = freeSlots.popLast() {
            let index = Int(free)
            slots[index].call = call
            slots[index].deadline = deadline
            return id(index)
        }
        slots.append(Slot(call: call, use: 0, deadline: deadline))
        return id(slots.count - 1)
    }

    package subscript(id: UInt64) -> Call? {
        guard let index = index(of: id) else { return nil }
        return slots[index].call
    }

    package mutating func remove(_ id: UInt64) -> Call? {
        guard let index = index(of: id) else { return nil }
        return removeCall(index)
    }

    /// Removes and returns every call whose deadline is at or before `now`.
    package mutating func removeExpired(at now: UInt64) -> [Call] {
        guard earliestDeadline <= now else { return [] }
        var expired: [Call] = []
        var earliest = UInt64.max
        for index in slots.indices {
            let deadline = slots[index].deadline
            if deadline <= now, let call = removeCall(index) {
                expired.append(call)
            } else {
                earliest = min(earliest, deadline)
            }
        }
        earliestDeadline = earliest
        return expired
    }

    /// Removes and returns the calls for which `shouldRemove` is true.
    package mutating func removeAll(where shouldRemove: (Call) -> Bool) -> [Call] {
        var removed: [Call] = []
        for index in slots.indices {
            if let call = slots[index].call, shouldRemove(call), let call = removeCall(index) { removed.append(call) }
        }
        return removed
    }

    private func id(_ index: Int) -> UInt64 { UInt64(slots[index].use) << 32 | UInt64(index) }

    private func index(of id: UInt64) -> Int? {
        let index = Int(id & 0xFFFF_FFFF)
        guard index < slots.count, slots[index].use == UInt32(id >> 32), slots[index].call != nil else { return nil }
        return index
    }

    private mutating func removeCall(_ index: Int) -> Call? {
        guard let call = slots[index].call else { return nil }
        slots[index].call = nil
        slots[index].use &+= 1
        slots[index].deadline = .max
        freeSlots.append(UInt32(index))
        count -= 1
        if count == 0 { earliestDeadline = .max }
        return call
    }
}
