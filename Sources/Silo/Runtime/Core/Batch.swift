package import OrchestraCore
package import OrchestraKafka
import OrchestraRecords

/// The inputs that one transaction consumes. The batch is kept until the transaction commits, so that it can be
/// retried.
package struct Batch: Sendable {
    /// The origin of a batch's inputs. See ``TenantBacklogs``.
    enum Source: Equatable {
        /// The partition's queues. The records of the given tenants only advance the shared offsets.
        case shared(skipping: Set<Tenant>)
        /// The backlog of a tenant.
        case backlog(Tenant)
    }

    /// Whether the batch's only input runs by itself because it may crash this process.
    enum Isolation {
        case none
        /// The input must be recorded as a suspect before it runs.
        case unrecorded
        case recorded
    }

    var source = Source.shared(skipping: [])
    /// The batch's jobs, if they have already run as a part of a batch that was split.
    var finishedJobs: [GrainJob]?
    /// Records and end-of-partition events, in arrival order.
    package var events: [RecordStreamEvent] = []
    package var calls: [PendingCall] = []
    package var timers: [TimerEntry] = []
    /// The error to report if the batch's only input is a poison message, which crashes silos or cannot be committed.
    package var poisonError: OrchestraError?
    /// The error with which Kafka has repeatedly rejected the transaction of this batch's only input.
    package var rejection: OrchestraError?
    /// Whether the batch is committed only to record its input positions.
    package var commitsPositions = false
    /// The number of times that the batch's transaction was aborted because of its content.
    package var contentAborts = 0
    var isolation = Isolation.none

    package init() {}

    /// Whether to record the batch's only input as a suspect before running it.
    package var isSuspect: Bool { isolation == .unrecorded }
    package var recordCount: Int { events.count { if case .record = $0 { true } else { false } } }
    package var inputCount: Int { recordCount + calls.count + timers.count }
    /// Whether the batch has no records, calls or timers. Such a batch can only advance positions.
    package var isWithoutInput: Bool {
        calls.isEmpty && timers.isEmpty && !events.contains { if case .record = $0 { true } else { false } }
    }

    /// Returns whether the batch has at most 64 inputs and its records total at most `bytes`.
    func fits(in bytes: Int) -> Bool {
        events.count + calls.count + timers.count <= 64 && events.reduce(0) { $0 + $1.size } <= bytes
    }

    /// Returns whether the batch leaves a record to the backlog of its tenant.
    func skips(_ record: ConsumedRecord) -> Bool {
        guard case .shared(let skipped) = source, !skipped.isEmpty else { return false }
        return skipped.contains(record.tenant)
    }

    /// Returns the shared offset of each topic after this batch.
    package func positions(from start: [String: Int64]) -> [String: Int64] {
        guard case .shared = source else { return start }
        var result = start
        result.advance(past: events)
        return result
    }

    /// A name for the batch's only input that is the same on every owner of the partition.
    ///
    /// The name is `nil` for a call, because a call is not redelivered to the next owner.
    package var inputName: String? {
        for case .record(let record) in events { return "\(record.topicPartition)@\(record.offset)" }
        return timers.first.map { "\($0.subject) at \($0.dueAt.millisecondsSinceEpoch)" }
    }

    /// Marks the batch's only input as a poison message if it has crashed too many silos.
    mutating func markAsPoison(after crashCount: Int32) {
        guard crashCount >= Partition.maximumCrashes, poisonError == nil else { return }
        // A workflow receives a poison message without running its function (see `PreparedBatch`). If two more silos
        // crash after that, the function is not the cause. A single additional crash could be unrelated.
        let code = crashCount > Partition.maximumCrashes + 1 ? OrchestraError.Code.internalError : .poisonMessage
        poisonError = OrchestraError(
            code, "This input has crashed every silo that handled it, even when it ran in isolation.",
            nextStep: "Check the logs of those silos, fix the handler, and replay the input.")
    }

    /// One batch for each input, which isolates the input that makes a transaction fail.
    var singles: [Batch] {
        var rest = self
        var singles = [Batch]()
        rest.contentAborts = 0
        if rest.isSuspect { rest.isolation = .recorded }
        rest.finishedJobs = nil
        while !rest.isWithoutInput { singles.append(rest.removeFirstInput()) }
        return rest.events.isEmpty ? singles : singles + [rest]
    }

    private mutating func removeFirstInput() -> Batch {
        var single = Batch()
        single.source = source
        single.contentAborts = 1
        while !events.isEmpty {
            let event = events.removeFirst()
            single.events.append(event)
            if case .record = event { return single }
        }
        if !calls.isEmpty {
            single.calls = [calls.removeFirst()]
        } else if !timers.isEmpty {
            single.timers = [timers.removeFirst()]
        }
        return single
    }
}

extension [String: Int64] {
    /// Moves the offset of each topic past the given events.
    mutating func advance(past events: [RecordStreamEvent]) {
        for event in events { self[event.topic] = Swift.max(event.nextOffset, self[event.topic, default: 0]) }
    }
}

extension SuspectInput {
    /// Returns whether this suspect is a timer that is due no earlier than `timer`.
    ///
    /// The name of a timer ends with its due time. See ``Batch/inputName``.
    func mayCome(after timer: TimerEntry) -> Bool {
        guard let dueAt = input.split(separator: " ").last.flatMap({ Int64($0) }) else { return false }
        return dueAt >= timer.dueAt.millisecondsSinceEpoch
    }
}
