import OrchestraCore

/// One attempt to determine whether a neighbour is alive.
///
/// A probe has two stages, each of which lasts for one probe timeout:
///
/// - `direct`: The node pings the neighbour over the existing connection. An ack completes the probe.
/// - `indirect`: Helpers ping the neighbour over their own connections while the node dials a new one. An ack, a
///   positive report from a helper or a successful dial completes the probe.
///
/// If both stages time out, the probe restarts as often as ``RefutationHistory`` requires and then fails.
struct Probe: Sendable {
    enum Stage: Sendable { case direct, indirect }

    let sequence: UInt32
    let subject: NodeID
    let generation: UInt64
    /// The time at which the first ping was sent.
    let sentAt: Moment
    /// The number of times that the probe has failed and restarted.
    var failures = 0
    var stage: Stage = .direct
    var deadline: Moment
    var helpersAsked = 0
    var helpersReported = 0
}

/// A ping that this node sends on behalf of another.
struct HelperTask: Sendable {
    let sequence: UInt32
    let subject: NodeID
    let requester: NodeID
    let requesterSequence: UInt32
    let deadline: Moment
}

/// Tracks the probes in progress and chooses the next target. Each neighbour is probed once per round, in random order.
struct Prober: Sendable {
    var probes: [Probe] = []
    var tasks: [HelperTask] = []
    var nextProbeAt: Moment = .distantFuture
    private var lastSequence: UInt32 = 0
    private var order: [NodeID] = []

    static let maximumTasks = 64

    mutating func nextSequence() -> UInt32 {
        lastSequence &+= 1
        return lastSequence
    }

    mutating func nextSubject(neighbours: [NodeID], random: inout SeededGenerator) -> NodeID? {
        while let id = order.popLast() {
            if neighbours.contains(id) { return id }
        }
        order = neighbours
        random.shuffle(&order)
        return order.popLast()
    }

    func isProbing(_ id: NodeID) -> Bool { probes.contains { $0.subject == id } }

    mutating func finish(sequence: UInt32) -> Probe? {
        guard let index = probes.firstIndex(where: { $0.sequence == sequence }) else { return nil }
        return probes.remove(at: index)
    }

    mutating func finish(subject: NodeID) { probes.removeAll { $0.subject == subject } }

    mutating func finishTask(sequence: UInt32) -> HelperTask? {
        guard let index = tasks.firstIndex(where: { $0.sequence == sequence }) else { return nil }
        return tasks.remove(at: index)
    }

    /// Extends all probe deadlines to compensate for a process pause.
    mutating func extend(by time: Duration) {
        for index in probes.indices { probes[index].deadline = probes[index].deadline + time }
    }

    var nextDeadline: Moment {
        var next = nextProbeAt
        for probe in probes { next = min(next, probe.deadline) }
        for task in tasks { next = min(next, task.deadline) }
        return next
    }
}
