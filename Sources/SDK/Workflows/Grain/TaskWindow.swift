import DequeModule
import OrchestraCore
import Synchronization

/// Limits the tasks that each tenant's workflows on one silo have *in flight*.
///
/// Workers read tasks in the order of their publication, so a burst of one tenant would delay all others. A task that
/// does not fit into the window stays in its workflow until there is room.
///
/// A task is in flight from its publication until its result arrives, but for at most ``maximumFlightTime``. The window
/// therefore follows the speed of the workers, and long or lost tasks cannot close it. Cancelling a task makes no room,
/// because its record is still in the topic. The window is not stored, and starts empty after a restart.
final class TaskWindow: Sendable {
    /// The time after which a task without a result no longer counts.
    static let maximumFlightTime = Duration.seconds(10)

    private struct Flight {
        var task: String
        var workflow: String
        var endsAt: Timestamp
    }

    /// The tasks of one tenant.
    private struct Flights {
        private var byTask: [String: Flight] = [:]
        private var countByWorkflow: [String: Int] = [:]
        /// The flights in the order of their publication, including those that have received a result.
        private var published: Deque<Flight> = []

        var isEmpty: Bool { byTask.isEmpty }

        /// Returns whether a workflow may publish another task.
        ///
        /// The first task of each workflow is free. Every workflow thus makes progress, and workers see the priorities
        /// of all of them. A workflow with less than an equal share can use a reserve of the same size as the limit,
        /// so that a large fan-out does not keep the window to itself.
        func hasRoom(for workflow: String, limit: Int) -> Bool {
            guard let own = countByWorkflow[workflow] else { return true }
            let isBelowShare = own < limit / countByWorkflow.count
            return byTask.count - countByWorkflow.count < (isBelowShare ? 2 * limit : limit)
        }

        mutating func add(_ flight: Flight) {
            // A turn that did not commit may have added the same task.
            remove(task: flight.task)
            byTask[flight.task] = flight
            countByWorkflow[flight.workflow, default: 0] += 1
            published.append(flight)
        }

        mutating func remove(task: String) {
            guard let workflow = byTask.removeValue(forKey: task)?.workflow else { return }
            let count = countByWorkflow[workflow, default: 0] - 1
            countByWorkflow[workflow] = count == 0 ? nil : count
        }

        mutating func removeExpired(at now: Timestamp) {
            while let flight = published.first, flight.endsAt <= now {
                published.removeFirst()
                // The task may be in flight again with a later attempt.
                if byTask[flight.task]?.endsAt == flight.endsAt { remove(task: flight.task) }
            }
        }
    }

    private let tenants = Mutex<[Tenant: Flights]>([:])

    /// Returns whether a workflow may publish a task now. A workflow without a tenant always may.
    func hasRoom(for workflow: String, limit: Int, at now: Timestamp) -> Bool {
        withFlights(of: workflow, at: now) { $0.hasRoom(for: workflow, limit: limit) } ?? true
    }

    /// Records that a workflow has published a task.
    func add(task: String, of workflow: String, at now: Timestamp) {
        let flight = Flight(task: task, workflow: workflow, endsAt: now + TaskWindow.maximumFlightTime)
        withFlights(of: workflow, at: now) { $0.add(flight) }
    }

    /// Records that the result of a task has arrived.
    func remove(task: String, of workflow: String, at now: Timestamp) {
        withFlights(of: workflow, at: now) { $0.remove(task: task) }
    }

    /// Calls `body` with the current flights of a workflow's tenant, or returns `nil` if the workflow has no tenant.
    @discardableResult
    private func withFlights<Result: Sendable>(
        of workflow: String, at now: Timestamp, _ body: (inout Flights) -> Result
    ) -> Result? {
        let tenant = Tenant(owning: workflow)
        guard tenant != .none else { return nil }
        return tenants.withLock { tenants in
            var flights = tenants.removeValue(forKey: tenant) ?? Flights()
            flights.removeExpired(at: now)
            let result = body(&flights)
            if !flights.isEmpty { tenants[tenant] = flights }
            return result
        }
    }
}
