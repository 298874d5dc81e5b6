public import OrchestraAvro
public import OrchestraCore
import OrchestraRecords

/// The context of one handler run on a durable grain.
///
/// Use the turn to publish events, send commands, set reminders and delete the grain. These effects are buffered until
/// the handler returns. They are then committed together with the grain's state and the consumed input. A turn that
/// throws has no effect. Because a turn can be retried, it must not read the system clock or a random source. Use
/// ``now`` for the time.
///
/// A turn never waits for another grain to run a command, because two partitions that wait for each other would
/// deadlock. Send commands with ``tell(_:to:key:replyTo:acrossTenants:)`` and handle the result in a later turn. To
/// read another grain's committed state, use ``query(_:of:key:acrossTenants:)``.
///
/// ```swift
/// Command(PlaceOrder.self) { order, place, turn in
///     try turn.tell(Reserve(amount: place.amount), to: Stock.type, key: place.article)
///     try turn.schedule("expire", at: turn.now + .hours(1))
///     return NoReply()
/// }
/// ```
public struct Turn: Sendable {
    /// The grain's identity.
    public let grain: GrainID
    /// The current time, which is the same for all turns of a batch.
    ///
    /// The time is recorded and never moves backward, even after a restart or a change of the system clock.
    public let now: Timestamp
    /// Whether the grain has no state because it has never been changed or has been deleted.
    public let isNew: Bool
    /// The W3C `traceparent` of the call or event, if it has one.
    public package(set) var traceParent: String?

    /// The grain's key.
    public var key: String { grain.key }

    /// The identity on whose behalf the turn runs.
    ///
    /// A command runs as its sender. A reply or a reminder runs as the turn that sent the command or set the reminder.
    /// An event from a stream runs as the configured service identity. The commands, reminders and workflows that the
    /// turn creates inherit this identity.
    public var caller: Caller { identity.visiting(key) }

    package var identity = Caller.anonymous
    /// The priority and the fairness key that the children of a workflow inherit.
    package var childScheduling: (priority: Int32, fairnessKey: String) = (0, "")

    /// The encoded approval decisions that the children of a workflow inherit after a reset or a fork.
    package var childDecisions: String?
    /// The users whose data a workflow has copied. The workflows that it starts can have that data too.
    package var childCopiedUsers: [String] = []
    package var environment: TurnEnvironment
    package var calls: TurnCalls?
    package var lists: TurnLists
    package var outputs = TurnOutputs()
    /// The error from a query that could not reach the other grain's owner.
    package var unavailableReason: OrchestraError?
    /// The batch's sequence number. Together with `inputIndex`, it makes the request ids of one-way commands unique.
    package var sequence: Int64
    package var inputIndex: Int

    package init(
        grain: GrainID, now: Timestamp, isNew: Bool, traceParent: String?, environment: TurnEnvironment,
        calls: TurnCalls? = nil, lists: TurnLists = TurnLists(), sequence: Int64, inputIndex: Int
    ) {
        self.grain = grain
        self.now = now
        self.isNew = isNew
        self.traceParent = traceParent
        self.environment = environment
        self.calls = calls
        self.lists = lists
        self.sequence = sequence
        self.inputIndex = inputIndex
    }

    /// Publishes an event in the turn's transaction.
    ///
    /// - Parameters:
    ///   - event: The record to publish.
    ///   - stream: The destination. The grain must handle this stream or declare it with `Publishes`.
    ///   - key: The key of the grain that the event is about, 1 to 512 bytes.
    ///   - acrossTenants: Pass `true` to use the key literally. By default, the key is confined to this grain's tenant.
    /// - Throws: `OrchestraError` with `tooLarge` if the record exceeds the topic's limit, `badConfiguration` if the
    ///   grain does not declare the stream, or `invalidArgument` if the key is invalid.
    public mutating func publish<Event: StreamRecord>(
        _ event: Event, to stream: StreamName<Event>, key: String, acrossTenants: Bool = false
    ) throws {
        guard environment.publishable.contains(stream.topic) else {
            let isShared = environment.options.publishesToAllStreams
            throw OrchestraError(
                .badConfiguration,
                isShared
                    ? "No grain of this application declares the stream \(stream.topic)."
                    : "\(grain.type) publishes to \(stream.topic) without declaring it.",
                nextStep: "Add Publishes(...) for this stream to the handlers of "
                    + (isShared ? "one of the application's grains." : "the grain."))
        }
        let value = try environment.codec.encode(event)
        var record = OutgoingRecord(
            topic: stream.topic, key: try resolve(key, acrossTenants: acrossTenants), value: value)
        // A task carries the whole identity in a field.
        if Event.self != AgentTask.self { record.requesters = identity.requesters }
        try append(record)
    }

    /// Sends a durable one-way command to another grain or to this one.
    ///
    /// The command runs as a separate turn after this turn commits, and takes effect exactly once. If its handler
    /// throws, it is retried like an event.
    ///
    /// Without `replyTo`, the reply is discarded and a failed command becomes a dead letter. With `replyTo`, this grain
    /// receives the reply or failure exactly once, in a later turn. Delivery is guaranteed but has no time limit. To
    /// enforce a timeout, set a reminder.
    ///
    /// - Parameters:
    ///   - command: The command to send.
    ///   - type: The type of the receiving grain.
    ///   - key: The key of the receiving grain, 1 to 512 bytes.
    ///   - replyTo: The name of this grain's ``ReplyHandler`` (`OnReply`) that receives the result. The default is
    ///     none.
    ///   - acrossTenants: Pass `true` to use the key literally. By default, the key is confined to this grain's tenant.
    /// - Returns: The command's request id, which also appears in ``TellReply/requestID``.
    /// - Throws: `OrchestraError` with `tooLarge` if the command exceeds the record size limit, `invalidArgument` if
    ///   the key is invalid, `unimplemented` if the grain has no `OnReply` named `replyTo`, or `badConfiguration` if
    ///   that handler is for a different command.
    @discardableResult
    public mutating func tell<C: GrainCommand>(
        _ command: C, to type: GrainType, key: String, replyTo: String? = nil, acrossTenants: Bool = false
    ) throws -> String {
        if let replyTo { try checkReplyHandler(replyTo, of: C.name) }
        return try tell(
            C.name, MessageCoding.encode(command),
            to: GrainID(type: type, key: resolve(key, acrossTenants: acrossTenants)),
            requestID: "\(grain)#\(sequence).\(inputIndex).\(outputs.outgoing.count)", replyTo: replyTo)
    }

    /// Sends a command or query that is already encoded.
    @discardableResult
    package mutating func tell(
        _ method: String, _ payload: Bytes, to target: GrainID, requestID: String, replyTo: String?
    ) throws -> String {
        let record = GrainCommandRecord(
            requestId: requestID, grainType: target.type.name, grainKey: target.key, method: method, payload: payload,
            sentBy: grain.description, sentAt: now, traceParent: traceParent, replyTo: replyTo,
            caller: identity.inherited.encoded)
        try append(OutgoingRecord(topic: Topics.commands, key: target.key, value: environment.codec.encode(record)))
        if replyTo != nil { outputs.awaitsReply = true }
        return requestID
    }

    private func checkReplyHandler(_ name: String, of command: String) throws(OrchestraError) {
        guard let handledCommand = environment.replies[name] else {
            throw OrchestraError(
                .unimplemented, "\(grain.type) has no reply handler named \"\(name)\".",
                nextStep: "Add OnReply(\"\(name)\", to: \(command).self) to the grain's handlers.")
        }
        guard handledCommand == command else {
            throw OrchestraError(
                .badConfiguration,
                "OnReply(\"\(name)\") of \(grain.type) handles replies to \(handledCommand), not to \(command).",
                nextStep: "Declare a separate OnReply for each command type.")
        }
    }

    /// Sets a reminder, replacing any existing reminder with the same name.
    ///
    /// The handler runs once, at `instant` or soon after. Reminders survive restarts and are deleted with the grain.
    ///
    /// - Parameters:
    ///   - name: The name of one of the grain's `Reminder` handlers.
    ///   - instant: The time at which the reminder is due.
    /// - Throws: `OrchestraError` with `unimplemented` if the grain has no `Reminder` handler with this name.
    public mutating func schedule(_ name: String, at instant: Timestamp) throws {
        guard environment.timers.contains(name) else {
            throw OrchestraError(
                .unimplemented, "\(grain.type) schedules \"\(name)\" but has no handler for it.",
                nextStep: "Add Reminder(\"\(name)\") to the grain's handlers.")
        }
        outputs.timers[name] = .set(instant)
    }

    /// Cancels the reminder with the given name, if there is one.
    public mutating func cancelReminder(_ name: String) {
        outputs.timers[name] = .cancelled
    }

    /// Deletes the grain's state, lists and reminders when this turn commits.
    ///
    /// A retried request still receives its recorded reply.
    public mutating func deleteState() {
        outputs.completes = true
    }

    package mutating func append(_ record: OutgoingRecord) throws {
        try add(bytes: record.size, "A record for \(record.topic)")
        outputs.outgoing.append(record)
    }

    /// Adds to the turn's output size. Throws `tooLarge` if the record or the turn exceeds its limit.
    mutating func add(bytes: Int, _ what: @autoclosure () -> String) throws(OrchestraError) {
        try environment.limits.check(recordSize: bytes, what())
        outputs.outgoingBytes += bytes
        guard outputs.outgoingBytes <= environment.limits.maximumTurnBytes else {
            throw OrchestraError(
                .tooLarge, "A turn of \(grain) sends more than \(environment.limits.maximumTurnBytes) bytes.",
                nextStep: "Split the work across several turns.")
        }
    }

    /// Validates a key and, unless `acrossTenants` is set, confines it to this grain's tenant.
    package func resolve(_ name: String, acrossTenants: Bool) throws(OrchestraError) -> String {
        // A grain can always address itself, whatever its key looks like.
        let isLiteral = acrossTenants || name.hasSameBytes(as: key)
        return try GrainID(type: "key", key: isLiteral ? name : Tenant(owning: key).resolve(name)).key
    }
}

/// The effects that are applied when a turn commits.
package struct TurnOutputs: Sendable, Hashable {
    package enum TimerChange: Sendable, Hashable {
        case set(Timestamp)
        case cancelled
    }

    package var outgoing: [OutgoingRecord] = []
    package var outgoingBytes = 0
    package var timers: [String: TimerChange] = [:]
    /// The names of the lists whose existing elements are removed.
    package var cleared: Set<String> = []
    /// The encoded elements for the grain's lists.
    package var appended: [String: [Bytes]] = [:]
    package var completes = false
    /// Whether the turn starts work that deletes data, which a tenant at its storage quota must be able to do.
    package var freesStorage = false
    /// Whether the turn sent a command with a `replyTo` handler.
    package var awaitsReply = false

    package init() {}
}

/// A record that a turn sends. Its key determines its partition.
package struct OutgoingRecord: Sendable, Hashable {
    package var topic: String
    package var key: String
    package var value: Bytes
    /// The users who caused an event. Work that the event starts runs as the service identity, but they still must not
    /// approve it.
    package var requesters: Set<String> = []

    package init(topic: String, key: String, value: Bytes, requesters: Set<String> = []) {
        self.topic = topic
        self.key = key
        self.value = value
        self.requesters = requesters
    }

    /// The Kafka header that lists ``requesters``, separated by commas. Forging it can only keep a user from approving.
    package static let requestersHeader = "orchestra-requesters"

    /// The approximate size of the record in a Kafka batch, in bytes.
    package var size: Int { key.utf8.count + value.count + 64 }

    /// Throws `tooLarge` if the record exceeds the topic's size limit.
    package func check(_ limits: GrainLimits) throws(OrchestraError) {
        try limits.check(recordSize: size, "A record for \(topic)")
    }
}

extension GrainLimits {
    fileprivate func check(recordSize size: Int, _ what: @autoclosure () -> String) throws(OrchestraError) {
        guard size <= maximumRecordSize else {
            throw OrchestraError(
                .tooLarge, "\(what()) has \(size) bytes, which exceeds the limit of \(maximumRecordSize).",
                nextStep: "Store the data elsewhere and send a reference to it.")
        }
    }
}

/// The declarations, limits and codec that all turns of one grain type share.
package final class TurnEnvironment: Sendable {
    package let codec: any RecordCoding
    /// The topics that the grain may publish to.
    package let publishable: Set<String>
    /// The names of the grain's reminders.
    package let timers: Set<String>
    /// The command name for each reply handler, keyed by the handler's name.
    package let replies: [String: String]
    /// The names of the grain's lists.
    package let lists: Set<String>
    package let limits: GrainLimits
    package let options: GrainOptions

    package init(
        codec: any RecordCoding, publishable: Set<String>, timers: Set<String>, replies: [String: String],
        lists: Set<String> = [], limits: GrainLimits, options: GrainOptions
    ) {
        self.codec = codec
        self.publishable = publishable
        self.timers = timers
        self.replies = replies
        self.lists = lists
        self.limits = limits
        self.options = options
    }
}
