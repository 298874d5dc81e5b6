import DequeModule
package import OrchestraCore
package import OrchestraGrains

/// The in-memory grains of one partition, and the commands that are queued for them.
///
/// The turns of a grain run sequentially. When a turn is abandoned, the grain's next turn can start immediately, and
/// the late result is ignored. The numbers of grains and calls are bounded. This type performs no I/O.
package struct InMemoryActivations: Sendable {
    /// A turn that is ready to start.
    package struct Start: Sendable {
        package var grain: GrainID
        /// The call, or `nil` if the turn runs inline on the receiving thread, where it cannot be abandoned.
        package var call: PendingCall?
        /// A unique number that distinguishes this turn from abandoned turns.
        package var turn: UInt64
        /// The grain's state, or `nil` if the grain is new.
        package var value: (any Grain)?
    }

    /// A turn in progress.
    package struct Running: Sendable {
        /// The call, or `nil` if the turn runs inline.
        package var call: PendingCall?
        fileprivate var turn: UInt64
        package var task: Task<Void, Never>?
    }

    /// The outcome of a turn.
    package enum End: Sendable {
        case changed(any Grain)
        case completed
        /// The turn threw an error, so the grain is unchanged.
        case failed
    }

    private struct Activation {
        /// The state after the last finished turn, or `nil` before the first.
        var value: (any Grain)?
        /// A number that increases with each change, even if the grain is lost and activated again.
        var version: UInt64 = 0
        var running: Running?
        var waiting: Deque<PendingCall> = []
        var lastUsed: ContinuousClock.Instant

        var isIdle: Bool { running == nil && waiting.isEmpty }

        func isRunning(_ condition: (PendingCall) -> Bool) -> Bool { running?.call.map(condition) ?? false }

        var earliestDeadline: ContinuousClock.Instant? {
            let waiting = waiting.lazy.map(\.deadline).min()
            guard let running = running?.call?.deadline else { return waiting }
            return min(running, waiting ?? running)
        }
    }

    private var activations: [GrainID: Activation] = [:]
    private var grainCapacity: Capacity
    /// Counts the queued and running commands.
    private var callCapacity: Capacity
    private var buffers = BufferBudget()
    private var lastTurn: UInt64 = 0
    /// The highest version of any grain.
    private var lastVersion: UInt64 = 0
    /// A lower bound on the deadlines of all calls, or `nil` if there are no calls.
    private var earliestDeadline: ContinuousClock.Instant?
    /// The time of the next scan for cancelled calls.
    private var nextScan: ContinuousClock.Instant?

    /// The interval between scans for cancelled calls. Each scan visits every grain.
    private static let scanInterval = Duration.milliseconds(50)

    package init(limits: GrainLimits) {
        grainCapacity = Capacity(maximumCount: limits.maximumInMemoryGrains)
        callCapacity = Capacity(maximumCount: limits.maximumQueuedCalls, maximumBytes: limits.maximumQueuedCallBytes)
    }

    package var count: Int { activations.count }
    /// The number of queued and running commands.
    package var callCount: Int { callCapacity.count }

    /// Starts a turn that runs inline on the thread that received its call.
    ///
    /// - Returns: The turn, or `nil` if the grain is busy or a new grain would exceed the limit.
    package mutating func begin(here grain: GrainID, at now: ContinuousClock.Instant) -> Start? {
        guard let place = activations.index(forKey: grain) else {
            guard grainCapacity.acquire(for: grain.capacityHolder) else { return nil }
            let start = begin(grain, call: nil, value: nil)
            activations[grain] = Activation(running: Running(turn: start.turn), lastUsed: now)
            return start
        }
        guard activations.values[place].isIdle else { return nil }
        let start = begin(grain, call: nil, value: activations.values[place].value)
        activations.values[place].running = Running(turn: start.turn)
        return start
    }

    /// Accepts a command.
    ///
    /// - Returns: The command's turn, if it can start immediately.
    /// - Throws: ``OrchestraError`` with `overloaded` if there are too many grains or calls.
    package mutating func add(_ call: PendingCall, at now: ContinuousClock.Instant) throws(OrchestraError) -> Start? {
        let grain = call.request.grain
        guard callCapacity.acquire(bytes: call.size, for: call.request.capacityHolder) else {
            throw OrchestraError(
                .overloaded,
                "The in-memory grains in the partition of \(grain) already have \(callCount) pending commands "
                    + "(\(callCapacity.bytes) bytes).",
                nextStep: "Try again later.")
        }
        let place = activations.index(forKey: grain)
        guard place != nil || grainCapacity.acquire(for: grain.capacityHolder) else {
            release(call)
            throw OrchestraError(
                .overloaded,
                "The partition of \(grain) already has \(activations.count) in-memory grains.",
                nextStep: "Delete the grains that are no longer needed, or lower the idle time.")
        }
        earliestDeadline = min(earliestDeadline ?? call.deadline, call.deadline)
        guard let place else {
            let start = begin(grain, call: call, value: nil)
            activations[grain] = Activation(running: Running(call: call, turn: start.turn), lastUsed: now)
            return start
        }
        activations.values[place].waiting.append(call)
        return next(at: place, now)
    }

    /// Records the task that runs a turn.
    ///
    /// - Returns: `false` if the turn has already finished or was abandoned.
    package mutating func runs(_ start: Start, in task: Task<Void, Never>) -> Bool {
        guard let place = activations.index(forKey: start.grain),
            activations.values[place].running?.turn == start.turn
        else { return false }
        activations.values[place].running?.task = task
        return true
    }

    /// Finishes a turn that started at the wall-clock time `turnTime`.
    ///
    /// - Returns: Whether the turn took effect, which is `false` if it was abandoned, and the grain's next turn.
    package mutating func finish(
        _ start: Start, _ end: End, turnTime: Timestamp, at now: ContinuousClock.Instant
    ) -> (counts: Bool, next: Start?) {
        guard let place = activations.index(forKey: start.grain),
            activations.values[place].running?.turn == start.turn
        else { return (false, nil) }
        if let call = start.call { release(call) }
        activations.values[place].running = nil
        activations.values[place].lastUsed = now
        switch end {
        case .changed(let value):
            if let buffer = value as? any BufferingGrain {
                buffers.setSize(buffer.bufferSize, of: start.grain, at: now)
            }
            // Derive the version from the clock, so that it exceeds the versions from a silo that hosted the grain
            // before.
            lastVersion = max(lastVersion + 1, UInt64(clamping: turnTime.millisecondsSinceEpoch) * 1_000)
            activations.values[place].value = value
            activations.values[place].version = lastVersion
        case .completed:
            activations.values[place].value = nil
            buffers.remove(start.grain)
        case .failed: break
        }
        return (true, next(at: place, now))
    }

    /// Returns a grain's version, or 0 if the grain has no state.
    package func version(of grain: GrainID) -> UInt64 {
        activations[grain].map { $0.value == nil ? 0 : $0.version } ?? 0
    }

    /// Returns a grain's state after its last finished turn, and marks the grain as used.
    package mutating func read(
        _ grain: GrainID, at now: ContinuousClock.Instant
    ) -> (value: any Grain, version: UInt64)? {
        guard let place = activations.index(forKey: grain), let value = activations.values[place].value else {
            return nil
        }
        activations.values[place].lastUsed = now
        return (value, activations.values[place].version)
    }

    /// Removes the expired commands and, periodically, the cancelled ones. Their running turns are abandoned.
    package mutating func removeExpired(
        at now: ContinuousClock.Instant
    ) -> (waiting: [PendingCall], begun: [Running], next: [Start]) {
        guard callCount > 0, now >= earliestDeadline ?? now || now >= nextScan ?? now else { return ([], [], []) }
        nextScan = now.advanced(by: InMemoryActivations.scanInterval)
        let isOver = { (call: PendingCall) in call.deadline <= now || call.isAnswered }
        var waiting: [PendingCall] = []
        var begun: [Running] = []
        var next: [Start] = []
        // Sort by name so that simulation runs are deterministic.
        let affected = activations.filter { $0.value.waiting.contains(where: isOver) || $0.value.isRunning(isOver) }
        for (grain, activation) in affected.sorted(by: { $0.key.description < $1.key.description }) {
            let over = activation.waiting.filter(isOver)
            if !over.isEmpty {
                // Another call may have been cancelled since. It stays, so that the next scan releases its capacity.
                let identities = Set(over.map(ObjectIdentifier.init))
                activations[grain]?.waiting.removeAll { identities.contains(ObjectIdentifier($0)) }
                waiting += over
            }
            if let running = activation.running, activation.isRunning(isOver) {
                begun.append(running)
                activations[grain]?.running = nil
            }
            if let place = activations.index(forKey: grain), let start = self.next(at: place, now) {
                next.append(start)
            }
        }
        earliestDeadline = activations.values.lazy.compactMap(\.earliestDeadline).min()
        for call in waiting + begun.compactMap(\.call) { release(call) }
        return (waiting, begun, next)
    }

    /// Evicts the grains that have not been called since `instant`.
    ///
    /// - Returns: The number of evicted grains.
    package mutating func collect(idleSince instant: ContinuousClock.Instant) -> Int {
        let idle = activations.filter { $0.value.isIdle && $0.value.lastUsed <= instant }.keys
        for grain in idle { remove(grain) }
        return idle.count
    }

    /// The time at which to call ``discardExcessBuffers(at:)``, or `nil` if there is nothing to discard.
    package var nextBufferScan: ContinuousClock.Instant? { buffers.nextScan }

    /// Evicts the grains whose buffers exceed the ``BufferBudget``.
    ///
    /// - Returns: The number of evicted grains.
    package mutating func discardExcessBuffers(at now: ContinuousClock.Instant) -> Int {
        let excess = buffers.removeExcess(at: now) { [activations] in activations[$0]?.isIdle == true }
        for grain in excess { remove(grain) }
        return excess.count
    }

    /// Removes all grains and commands.
    ///
    /// - Returns: The queued commands and the running turns.
    package mutating func removeAll() -> (waiting: [PendingCall], begun: [Running]) {
        // Sort by name so that simulation runs are deterministic.
        let ordered = activations.filter { !$0.value.isIdle }.sorted { $0.key.description < $1.key.description }.map(
            \.value)
        let waiting = ordered.flatMap(\.waiting)
        let begun = ordered.compactMap(\.running)
        activations = [:]
        buffers = BufferBudget()
        grainCapacity.releaseAll()
        callCapacity.releaseAll()
        earliestDeadline = nil
        return (waiting, begun)
    }

    private mutating func release(_ call: PendingCall) {
        callCapacity.release(bytes: call.size, for: call.request.capacityHolder)
    }

    private mutating func remove(_ grain: GrainID) {
        activations[grain] = nil
        buffers.remove(grain)
        grainCapacity.release(for: grain.capacityHolder)
    }

    /// Starts a grain's next turn unless one is running. Removes the grain if it has no state and no queued calls.
    private mutating func next(at place: Dictionary<GrainID, Activation>.Index, _ now: ContinuousClock.Instant)
        -> Start?
    {
        guard activations.values[place].running == nil else { return nil }
        guard let call = activations.values[place].waiting.popFirst() else {
            if activations.values[place].value == nil { remove(activations[place].key) }
            return nil
        }
        let start = begin(call.request.grain, call: call, value: activations.values[place].value)
        activations.values[place].running = Running(call: call, turn: start.turn)
        activations.values[place].lastUsed = now
        return start
    }

    private mutating func begin(_ grain: GrainID, call: PendingCall?, value: (any Grain)?) -> Start {
        lastTurn += 1
        return Start(grain: grain, call: call, turn: lastTurn, value: value)
    }
}
