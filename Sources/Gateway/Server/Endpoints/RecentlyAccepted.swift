import DequeModule
import OrchestraCore
import Synchronization

/// A bounded cache of the workflows that this gateway accepted most recently, with the positions of their start events.
///
/// The gateway reports these workflows as "accepted" while their owner is unreachable. A query can also use the
/// position to make the owner process the start event first.
final class RecentlyAccepted: Sendable {
    private struct State {
        var positions: [String: GrainCallRequest.Position] = [:]
        var order = Deque<String>()
    }

    private let capacity: Int
    private let state = Mutex(State())

    init(capacity: Int) {
        self.capacity = capacity
    }

    func remember(_ workflowID: String, at position: GrainCallRequest.Position) {
        state.withLock { state in
            // Keep the first position of a repeated id, because the workflow ignores later start events.
            guard state.positions[workflowID] == nil else { return }
            state.positions[workflowID] = position
            state.order.append(workflowID)
            if state.order.count > capacity, let oldest = state.order.popFirst() { state.positions[oldest] = nil }
        }
    }

    /// Keeps a deleted workflow from being reported as accepted.
    func forget(_ workflowID: String) { state.withLock { $0.positions[workflowID] = nil } }

    func position(of workflowID: String) -> GrainCallRequest.Position? {
        state.withLock { $0.positions[workflowID] }
    }
}
