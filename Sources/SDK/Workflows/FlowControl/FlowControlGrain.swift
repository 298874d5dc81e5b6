import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Enforces the ``FlowControl`` of one key.
///
/// A workflow sends ``Acquire`` before its function runs, and waits for ``PermitDecision``. It sends ``Release`` in the
/// transaction in which it ends, however it ends. These commands take effect exactly once, so a crash cannot leak a
/// permit and permits need no timeout.
///
/// A *permit id* identifies one request for a permit. It has the form of a task id, `workflow/step@run`.
struct FlowControlGrain: BuiltInGrain {
    static let type: GrainType = "flow-control"
    static let access = AccessPolicy<Self>(
        [.query(Describe.self, requiring: [.read])], search: AccessRules.Search(all: [.read]))

    /// The permit ids in the order of their arrival. Those before `state.head` have been processed.
    private static let permitIDs = DurableList<String>("waiting")
    private static let reminder = "advance"
    private static let grantsPerTurn = 500
    /// The number of withdrawn permit ids that are remembered. Further permit ids are granted and then released.
    private static let maximumWithdrawn = 500
    /// The number of processed permit ids at which a short queue is rewritten without them.
    private static let compactionThreshold = 2_000

    private var state = FlowControlState()

    /// Requests a permit.
    struct Acquire: GrainCommand {
        typealias Reply = NoReply
        var permitID: String
        /// The name of the workflow's type.
        var workflow: String
        var limits: FlowControl
    }

    /// Returns a permit, or withdraws a request that is still waiting.
    struct Release: GrainCommand {
        typealias Reply = NoReply
        var permitID: String
        var isWaiting: Bool
    }

    struct Describe: GrainQuery {
        typealias Reply = FlowControlQueue?
    }

    static var stateFormat: StateFormat<FlowControlGrain> {
        .avro(FlowControlState.self, load: { FlowControlGrain(state: $0) }, save: { $0.state }, listing: { $0.listing })
    }

    static let handlers = Handlers<Self> {
        permitIDs
        Command(Acquire.self) { queue, acquire, turn in
            try queue.add(acquire, &turn)
            try queue.advance(&turn)
            return NoReply()
        }
        Command(Release.self) { queue, release, turn in
            queue.remove(release)
            try queue.advance(&turn)
            return NoReply()
        }
        Reminder(reminder) { queue, turn in try queue.advance(&turn) }
        QueryHandler(Describe.self, reading: permitIDs) { queue, _, context in try queue.description(context.elements) }
    }

    /// Returns the grain's key within its tenant. It is a digest, because a flow control key can be any text.
    static func key(of workflow: String, _ key: String) -> String {
        StepRequest.digest(of: "\(workflow)\0\(key)".utf8)
    }

    private static func workflowID(of permitID: String) -> String {
        String(permitID[..<(permitID.utf8.lastIndex(of: UInt8(ascii: "/")) ?? permitID.endIndex)])
    }

    private mutating func add(_ request: Acquire, _ turn: inout Turn) throws {
        let limits = request.limits
        let now = turn.now.millisecondsSinceEpoch
        if turn.isNew {
            state.workflow = request.workflow
            state.key = limits.key
            state.createdAt = now
        }
        state.concurrency = limits.concurrency.map { Int32(clamping: $0) }
        state.rateCount = limits.rate.map { Int32(clamping: $0.count) }
        state.ratePeriod = limits.rate?.period.wholeMilliseconds ?? 0
        try endDebounceIfDue(&turn)
        guard let delay = limits.debounce else { return try enqueue(request.permitID, &turn) }
        if let earlier = state.debounced { try decide(earlier, isGranted: false, &turn) }
        state.debounced = request.permitID
        state.debouncedUntil = now + delay.wholeMilliseconds
    }

    private mutating func remove(_ release: Release) {
        if let index = state.running.firstIndex(of: release.permitID) {
            state.running.remove(at: index)
        } else if state.debounced == release.permitID {
            state.debounced = nil
        } else if release.isWaiting, state.withdrawn.count < FlowControlGrain.maximumWithdrawn {
            state.withdrawn.append(release.permitID)
        }
    }

    private mutating func enqueue(_ permitID: String, _ turn: inout Turn) throws {
        state.length = Int32(try turn.append(permitID, to: FlowControlGrain.permitIDs) + 1)
    }

    private mutating func endDebounceIfDue(_ turn: inout Turn) throws {
        guard state.debouncedUntil <= turn.now.millisecondsSinceEpoch, let permitID = state.debounced.take() else {
            return
        }
        try enqueue(permitID, &turn)
    }

    private func decide(_ permitID: String, isGranted: Bool, _ turn: inout Turn) throws {
        try turn.tell(
            PermitDecision(queue: turn.key, permitID: permitID, isGranted: isGranted), to: WorkflowGrain.type,
            key: FlowControlGrain.workflowID(of: permitID), acrossTenants: true)
    }

    private var hasFreePermit: Bool { state.running.count < state.concurrency ?? .max }
    private var isBelowRate: Bool { state.starts.count < state.rateCount ?? .max }

    /// Grants the permits that the limits allow, and sets the reminder for the next time at which something changes.
    private mutating func advance(_ turn: inout Turn) throws {
        let now = turn.now.millisecondsSinceEpoch
        let period = state.ratePeriod
        try endDebounceIfDue(&turn)
        state.starts.removeAll { $0 + period <= now }
        for _ in 0..<FlowControlGrain.grantsPerTurn {
            guard hasFreePermit, isBelowRate, let permitID = try waitingIDs(limit: 1, turn).first else { break }
            state.head += 1
            if let index = state.withdrawn.firstIndex(of: permitID) {
                state.withdrawn.remove(at: index)
                continue
            }
            if state.concurrency != nil { state.running.append(permitID) }
            if state.rateCount != nil { state.starts.append(now) }
            try decide(permitID, isGranted: true, &turn)
        }
        try compact(&turn)
        var times = state.debounced == nil ? [] : [state.debouncedUntil]
        if state.head == state.length {
            // The grain is deleted when its last start has left the rate period.
            if let last = state.starts.last { times.append(last + period) }
        } else if hasFreePermit {
            times.append(isBelowRate ? now : state.starts[0] + period)
        }
        if let next = times.min() {
            try turn.schedule(FlowControlGrain.reminder, at: Timestamp(millisecondsSinceEpoch: next))
        } else if state.running.isEmpty {
            turn.deleteState()
        }
    }

    private func waitingIDs(limit: Int, _ turn: Turn) throws -> [String] {
        try turn.readElements(ofList: FlowControlGrain.permitIDs.name, from: Int(state.head), limit: limit).elements
            .map { try MessageCoding.decode(String.self, from: $0) }
    }

    /// Removes the processed permit ids from the list if few permit ids are waiting.
    private mutating func compact(_ turn: inout Turn) throws {
        let count = Int(state.length - state.head)
        let threshold = FlowControlGrain.compactionThreshold
        if count == 0 { state.withdrawn = [] }
        guard state.head > 0, count == 0 || state.head >= threshold && count <= threshold / 2 else { return }
        let waiting = try waitingIDs(limit: count, turn)
        guard waiting.count == count else { return }
        turn.removeAll(from: FlowControlGrain.permitIDs)
        state.head = 0
        state.length = 0
        for permitID in waiting { try enqueue(permitID, &turn) }
    }

    private var isVisible: Bool { !state.workflow.isEmpty && !state.workflow.hasPrefix(WorkflowGrain.internalPrefix) }

    private var listing: GrainListing? {
        guard isVisible else { return nil }
        return GrainListing(
            name: state.workflow, status: "", at: Timestamp(millisecondsSinceEpoch: state.createdAt))
    }

    private func description(_ elements: [Bytes]) throws -> FlowControlQueue? {
        guard isVisible else { return nil }
        let limit = FlowControlQueue.maximumListed
        let withdrawn = Set(state.withdrawn)
        let queued = try elements.dropFirst(Int(state.head)).prefix(limit + withdrawn.count)
            .map { try MessageCoding.decode(String.self, from: $0) }.filter { !withdrawn.contains($0) }
        let debounced = state.debounced.map { [$0] } ?? []
        return FlowControlQueue(
            workflow: state.workflow, key: state.key, running: state.running.map(FlowControlGrain.workflowID),
            waiting: (queued + debounced).prefix(limit).map(FlowControlGrain.workflowID),
            waitingCount: max(Int(state.length - state.head) - withdrawn.count, queued.count) + debounced.count)
    }
}
