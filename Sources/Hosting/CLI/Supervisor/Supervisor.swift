import OrchestraCore

/// A state machine that decides when to start, restart and stop a cluster's child processes.
///
/// This type performs no I/O and has no clock. ``ClusterProcess`` passes events to it and performs the directives that
/// it returns. All times are relative to the supervisor's start.
///
/// - The cluster starts in stages. A stage begins when every child of the previous stage is ready.
/// - If a child exits with an error during the initial startup, the startup fails, because causes such as an occupied
///   port or an invalid directory are permanent. A child that is *killed* by a signal is restarted instead.
/// - After startup, a dead child is always restarted. The delay starts at 0.2 s and doubles up to 5 s. It resets when
///   the child has been ready for 10 s.
/// - The cluster stops in reverse stage order. Each child receives SIGTERM, and SIGKILL after the grace period.
struct Supervisor {
    /// The supervisor's timeouts and intervals.
    struct Timing: Sendable {
        /// How long a child must stay ready before its restart backoff resets.
        var healthyAfter: Duration = .seconds(10)
        /// How long a child may take to stop before it is killed.
        var stopGrace: Duration = .seconds(20)
        /// The window in which a second stop request counts as a duplicate. `timeout` and some shells signal both a
        /// process and its process group.
        var sameRequestWithin: Duration = .milliseconds(500)
        /// The interval between notices about a child that is not ready yet.
        var slowStartNotice: Duration = .seconds(10)
    }

    enum Event: Sendable, Equatable {
        case begin
        case spawned(String, pid: Int32)
        case spawnFailed(String, reason: String)
        case ready(String)
        case exited(String, ProcessExit)
        /// The user asked to stop. The first request stops the children gracefully, and the second kills them.
        case stopRequested
        /// The time in ``nextDeadline`` has been reached.
        case deadline
    }

    enum Directive: Sendable, Equatable {
        case spawn(String)
        case terminate(String)
        case kill(String)
        case notify(Notice)
        /// All children have exited, and none will be restarted.
        case finish(Outcome)
    }

    /// An event to show to the user.
    enum Notice: Sendable, Equatable {
        case ready(String, after: Duration)
        /// Every child is ready for the first time.
        case clusterReady(after: Duration)
        case slowToStart(String, waiting: Duration)
        case died(String, ProcessExit, restartIn: Duration, restarts: Int)
        case recovered(String, after: Duration)
        case stopping(String)
        case stopped(String, ProcessExit)
        case killing(String, because: KillReason)
    }

    enum KillReason: Sendable, Equatable {
        case gracePeriodExpired, secondRequest
    }

    enum Outcome: Sendable, Equatable {
        case stopped
        /// The cluster failed to start because of this child.
        case startFailed(String, StartFailure)
    }

    enum StartFailure: Sendable, Equatable {
        case exited(ProcessExit)
        case notSpawned(String)
    }

    private var children: [Child]
    private var phase = Phase.idle
    private let timing: Timing

    /// Creates a supervisor for the named children. The stages are in start order, and the children of one stage start
    /// concurrently.
    init(stages: [[String]], timing: Timing = Timing()) {
        children = stages.enumerated().flatMap { stage, names in names.map { Child(name: $0, stage: stage) } }
        precondition(Set(children.map(\.name)).count == children.count, "Duplicate child names: \(stages)")
        self.timing = timing
    }

    /// The time at which the caller must next send ``Event/deadline``, or `nil` if no deadline is pending.
    var nextDeadline: Duration? { children.compactMap(\.deadline).min() }

    /// The process IDs of the running children, by name.
    var processIDs: [String: Int32] {
        var result: [String: Int32] = [:]
        for child in children { result[child.name] = child.pid }
        return result
    }

    /// Handles an event, and returns the directives that the caller must perform in order.
    mutating func handle(_ event: Event, at now: Duration) -> [Directive] {
        switch event {
        case .begin:
            phase = .starting(since: now)
            return advance(at: now)
        case .spawned(let name, let pid):
            return spawned(name, pid: pid, at: now)
        case .spawnFailed(let name, let reason):
            return spawnFailed(name, reason: reason, at: now)
        case .ready(let name):
            return ready(name, at: now)
        case .exited(let name, let exit):
            return exited(name, exit, at: now)
        case .stopRequested:
            return stopRequested(at: now)
        case .deadline:
            return deadlinePassed(at: now)
        }
    }
}

// MARK: - State

extension Supervisor {
    /// The state of the whole cluster.
    private enum Phase {
        /// Next: `starting`.
        case idle
        /// Next: `running` or `stopping`.
        case starting(since: Duration)
        /// Next: `stopping`.
        case running
        /// Next: `finished`.
        case stopping(Outcome, since: Duration)
        /// The final state.
        case finished
    }

    fileprivate struct Child {
        let name: String
        let stage: Int
        var state = ChildState.waiting
        /// The restart backoff, which resets after the child has been healthy.
        var backoff = Backoff(minimum: .milliseconds(200), maximum: .seconds(5))
        var restarts = 0
    }

    fileprivate enum ChildState {
        /// The child's stage has not begun. Next: `spawning` or `ended`.
        case waiting
        /// The caller has been directed to spawn the child. Next: `starting`, `delayed` or `ended`.
        case spawning
        /// Next: `ready`, `delayed`, `stopping` or `ended`.
        case starting(pid: Int32, since: Duration, noticeAt: Duration)
        /// Next: `delayed`, `stopping` or `ended`.
        case ready(pid: Int32, since: Duration)
        /// The child is waiting to be restarted. Next: `spawning` or `ended`.
        case delayed(until: Duration)
        /// The child is stopping. `killAt` is `nil` after SIGKILL has been sent. Next: `ended`.
        case stopping(pid: Int32, killAt: Duration?)
        /// The final state.
        case ended
    }
}

extension Supervisor.Child {
    fileprivate var pid: Int32? {
        switch state {
        case .starting(let pid, _, _), .ready(let pid, _), .stopping(let pid, _): pid
        case .waiting, .spawning, .delayed, .ended: nil
        }
    }

    fileprivate var isReady: Bool {
        if case .ready = state { true } else { false }
    }

    fileprivate var hasEnded: Bool {
        if case .ended = state { true } else { false }
    }

    fileprivate var deadline: Duration? {
        switch state {
        case .starting(_, _, let noticeAt): noticeAt
        case .delayed(let until): until
        case .stopping(_, let killAt): killAt
        case .waiting, .spawning, .ready, .ended: nil
        }
    }
}

// MARK: - Starting and restarting

extension Supervisor {
    private func index(of name: String) -> Int {
        guard let index = children.firstIndex(where: { $0.name == name }) else {
            preconditionFailure("Unknown child \(name). The children are \(children.map(\.name))")
        }
        return index
    }

    /// Starts the first stage that is not ready, once the stages before it are.
    private mutating func advance(at now: Duration) -> [Directive] {
        guard case .starting(let since) = phase else { return [] }
        guard let stage = children.filter({ !$0.isReady }).map(\.stage).min() else {
            phase = .running
            return [.notify(.clusterReady(after: now - since))]
        }
        var directives: [Directive] = []
        for index in children.indices where children[index].stage == stage {
            guard case .waiting = children[index].state else { continue }
            children[index].state = .spawning
            directives.append(.spawn(children[index].name))
        }
        return directives
    }

    private mutating func spawned(_ name: String, pid: Int32, at now: Duration) -> [Directive] {
        let index = index(of: name)
        guard case .stopping = phase else {
            children[index].state = .starting(pid: pid, since: now, noticeAt: now + timing.slowStartNotice)
            return []
        }
        // The stop was requested while the child was being spawned.
        children[index].state = .stopping(pid: pid, killAt: now + timing.stopGrace)
        return [.terminate(name)]
    }

    private mutating func spawnFailed(_ name: String, reason: String, at now: Duration) -> [Directive] {
        let index = index(of: name)
        switch phase {
        case .starting:
            children[index].state = .ended
            return beginStopping(.startFailed(name, .notSpawned(reason)), at: now)
        case .running:
            return restartLater(index, .notStarted(reason), at: now)
        case .stopping:
            children[index].state = .ended
            return continueStopping(at: now)
        case .idle, .finished:
            return []
        }
    }

    private mutating func ready(_ name: String, at now: Duration) -> [Directive] {
        let index = index(of: name)
        // Ignore a report that arrives after the child has exited or has been asked to stop.
        guard case .starting(let pid, let since, _) = children[index].state else { return [] }
        children[index].state = .ready(pid: pid, since: now)
        let isRestart = children[index].restarts > 0
        let notice: Notice = isRestart ? .recovered(name, after: now - since) : .ready(name, after: now - since)
        return [.notify(notice)] + advance(at: now)
    }

    private mutating func exited(_ name: String, _ exit: ProcessExit, at now: Duration) -> [Directive] {
        let index = index(of: name)
        if case .stopping = children[index].state {
            children[index].state = .ended
            return [.notify(.stopped(name, exit))] + continueStopping(at: now)
        }
        switch phase {
        case .starting:
            if case .starting = children[index].state, case .code = exit, children[index].restarts == 0 {
                children[index].state = .ended
                return beginStopping(.startFailed(name, .exited(exit)), at: now)
            }
            return restartLater(index, exit, at: now)
        case .running:
            return restartLater(index, exit, at: now)
        case .stopping:
            // The child exited before its stage was stopped.
            children[index].state = .ended
            return [.notify(.stopped(name, exit))] + continueStopping(at: now)
        case .idle, .finished:
            return []
        }
    }

    private mutating func restartLater(_ index: Int, _ exit: ProcessExit, at now: Duration) -> [Directive] {
        if case .ready(_, let since) = children[index].state, now - since >= timing.healthyAfter {
            children[index].backoff.reset()
        }
        let delay = children[index].backoff.next()
        children[index].restarts += 1
        children[index].state = .delayed(until: now + delay)
        return [
            .notify(.died(children[index].name, exit, restartIn: delay, restarts: children[index].restarts))
        ]
    }

    private mutating func deadlinePassed(at now: Duration) -> [Directive] {
        var directives: [Directive] = []
        for index in children.indices {
            let name = children[index].name
            switch children[index].state {
            case .delayed(let until) where until <= now:
                children[index].state = .spawning
                directives.append(.spawn(name))
            case .starting(let pid, let since, let noticeAt) where noticeAt <= now:
                children[index].state = .starting(pid: pid, since: since, noticeAt: now + timing.slowStartNotice)
                directives.append(.notify(.slowToStart(name, waiting: now - since)))
            case .stopping(let pid, let killAt?) where killAt <= now:
                children[index].state = .stopping(pid: pid, killAt: nil)
                directives += [.notify(.killing(name, because: .gracePeriodExpired)), .kill(name)]
            default:
                break
            }
        }
        return directives
    }
}

// MARK: - Stopping

extension Supervisor {
    private mutating func stopRequested(at now: Duration) -> [Directive] {
        switch phase {
        case .idle, .starting, .running:
            return beginStopping(.stopped, at: now)
        case .stopping(_, let since):
            guard now - since >= timing.sameRequestWithin else { return [] }
            var directives: [Directive] = []
            for index in children.indices {
                guard let pid = children[index].pid else { continue }
                children[index].state = .stopping(pid: pid, killAt: nil)
                directives += [
                    .notify(.killing(children[index].name, because: .secondRequest)), .kill(children[index].name),
                ]
            }
            return directives
        case .finished:
            return []
        }
    }

    private mutating func beginStopping(_ outcome: Outcome, at now: Duration) -> [Directive] {
        phase = .stopping(outcome, since: now)
        for index in children.indices {
            switch children[index].state {
            case .waiting, .delayed: children[index].state = .ended
            case .spawning, .starting, .ready, .stopping, .ended: break
            }
        }
        return continueStopping(at: now)
    }

    /// Stops the last stage that is still running, or finishes if all children have exited.
    private mutating func continueStopping(at now: Duration) -> [Directive] {
        guard case .stopping(let outcome, _) = phase else { return [] }
        guard let stage = children.filter({ !$0.hasEnded }).map(\.stage).max() else {
            phase = .finished
            return [.finish(outcome)]
        }
        var directives: [Directive] = []
        for index in children.indices where children[index].stage == stage {
            switch children[index].state {
            case .starting(let pid, _, _), .ready(let pid, _):
                children[index].state = .stopping(pid: pid, killAt: now + timing.stopGrace)
                directives += [.notify(.stopping(children[index].name)), .terminate(children[index].name)]
            case .waiting, .spawning, .delayed, .stopping, .ended:
                break
            }
        }
        return directives
    }
}
