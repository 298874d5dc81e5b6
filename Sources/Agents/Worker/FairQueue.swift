import DequeModule
import OrchestraCore

/// A queue that serves tenants in turn, then a tenant's priorities by weight, and then fairness keys in turn.
///
/// The tenant comes first, so a tenant cannot get a larger share by using a high priority or many keys.
struct FairQueue<Element: Sendable>: Sendable {
    /// Several queues that take turns. A queue exists only while it has elements.
    private struct Rotation<Key: Hashable & Sendable, Queue: Sendable> {
        var queues: [Key: Queue] = [:]
        var order: Deque<Key> = []

        mutating func append(to key: Key, empty: @autoclosure () -> Queue, _ append: (inout Queue) -> Void) {
            if queues[key] == nil { order.append(key) }
            append(&queues[key, default: empty()])
        }

        /// Takes an element from the next queue. `pop` also returns whether that queue has become empty.
        mutating func popFirst(_ pop: (inout Queue) -> (Element?, isEmpty: Bool)) -> Element? {
            guard let key = order.popFirst(), var queue = queues.removeValue(forKey: key) else { return nil }
            let (element, isEmpty) = pop(&queue)
            if !isEmpty {
                queues[key] = queue
                order.append(key)
            }
            return element
        }
    }

    private struct TenantQueue {
        /// The number of turns that the priorities high, normal and low get in each round.
        static var weights: [Int] { [16, 4, 1] }

        var levels = [Rotation<String, Deque<Element>>](repeating: Rotation(), count: 3)
        var turnsLeft = TenantQueue.weights

        var isEmpty: Bool { levels.allSatisfy(\.order.isEmpty) }
        private var nextLevel: Int? { levels.indices.first { turnsLeft[$0] > 0 && !levels[$0].order.isEmpty } }

        mutating func popFirst() -> Element? {
            if nextLevel == nil { turnsLeft = TenantQueue.weights }
            guard let level = nextLevel else { return nil }
            turnsLeft[level] -= 1
            return levels[level].popFirst { ($0.popFirst(), $0.isEmpty) }
        }
    }

    private var tenants = Rotation<Tenant, TenantQueue>()
    private(set) var count = 0

    /// Adds an element. A positive priority is high, and a negative priority is low.
    mutating func append(_ element: Element, tenant: Tenant, priority: Int32, key: String) {
        count += 1
        tenants.append(to: tenant, empty: TenantQueue()) { queue in
            queue.levels[1 - Int(priority.signum())].append(to: key, empty: []) { $0.append(element) }
        }
    }

    /// Removes the next element of the tenants for which `isEligible` returns `true`. The others lose their turn.
    mutating func popFirst(where isEligible: (Tenant) -> Bool = { _ in true }) -> Element? {
        guard let place = tenants.order.firstIndex(where: isEligible) else { return nil }
        for _ in 0..<place { tenants.order.append(tenants.order.removeFirst()) }
        guard let element = tenants.popFirst({ ($0.popFirst(), $0.isEmpty) }) else { return nil }
        count -= 1
        return element
    }
}
