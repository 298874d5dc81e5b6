public import OrchestraAvro
public import OrchestraCore
import OrchestraRecords

/// The handlers, streams and lists that a grain declares. See ``Grain`` for an example.
public struct Handlers<G: Grain>: Sendable {
    package var entries: [HandlerEntry<G>]

    /// Creates a handler table. A silo fails to start if two handlers of one kind have the same name.
    ///
    /// - Parameter entries: `On`, `Command`, `Query`, `Reminder`, `OnReply` and `Publishes` declarations, and
    ///   ``DurableList`` values.
    public init(@HandlersBuilder<G> _ entries: () -> [HandlerEntry<G>]) {
        self.entries = entries()
    }
}

/// A result builder that collects the declarations of ``Handlers``.
@resultBuilder
public enum HandlersBuilder<G: Grain> {
    /// Adds an `On` declaration.
    public static func buildExpression<Event>(_ handler: EventHandler<G, Event>) -> HandlerEntry<G> { handler.entry }
    /// Adds a `Command` declaration.
    public static func buildExpression<C>(_ handler: CommandHandler<G, C>) -> HandlerEntry<G> { handler.entry }
    /// Adds a `Query` declaration.
    public static func buildExpression<Q>(_ handler: QueryHandler<G, Q>) -> HandlerEntry<G> { handler.entry }
    /// Adds a `Reminder` declaration.
    public static func buildExpression(_ handler: ReminderHandler<G>) -> HandlerEntry<G> { handler.entry }
    /// Adds an `OnReply` declaration.
    public static func buildExpression<C>(_ handler: ReplyHandler<G, C>) -> HandlerEntry<G> { handler.entry }
    /// Adds a `Publishes` declaration.
    public static func buildExpression<Event>(_ stream: PublishedStream<G, Event>) -> HandlerEntry<G> { stream.entry }
    /// Adds a durable list.
    public static func buildExpression<Element>(_ list: DurableList<Element>) -> HandlerEntry<G> {
        HandlerEntry(content: .keeps(list: list.name))
    }
    package static func buildExpression(_ entry: HandlerEntry<G>) -> HandlerEntry<G> { entry }
    /// Combines the declarations into a table.
    public static func buildBlock(_ entries: HandlerEntry<G>...) -> [HandlerEntry<G>] { entries }
}

/// A type-erased declaration in a grain's handler table.
public struct HandlerEntry<G: Grain>: Sendable {
    package var content: Content

    package enum Content: Sendable {
        /// A handler that runs as a turn. `stream` is set for an event handler, and `command` for a reply handler.
        case turn(HandlerName, stream: StreamDescription? = nil, command: String? = nil, Body)
        /// A query handler. `list` names the durable list that it reads, if any.
        case query(name: String, list: String?, Answer)
        case publishes(StreamDescription)
        case keeps(list: String)
    }

    /// The body of a handler. A synchronous handler runs without a task of its own.
    package enum Body: Sendable {
        case immediate(@Sendable (inout G, TurnPayload, inout G.TurnContext) throws -> Bytes?)
        case suspending(@Sendable (inout G, TurnPayload, inout G.TurnContext) async throws -> Bytes?)
    }

    package typealias Answer = @Sendable (G, Bytes, QueryContext) throws -> Bytes
}

/// The input of a turn: a decoded event, an encoded command, the result of a one-way command, or a reminder.
package enum TurnPayload: Sendable {
    case event(any StreamRecord)
    case command(Bytes)
    case reply(CommandReply)
    case timer
}

/// An `On` declaration, which handles the records of a stream whose key is the grain's key.
///
/// If the handler throws, the silo retries it with backoff, for three attempts in total. It then writes the record to
/// `orchestra.dead-letters` in the same transaction and continues with the next record.
///
/// ```swift
/// On(.ordersPlaced) { customer, order, turn in customer.orderCount += 1 }
/// ```
public struct EventHandler<G: Grain, Event: StreamRecord>: Sendable {
    package var entry: HandlerEntry<G>

    /// Creates a synchronous event handler.
    ///
    /// - Parameters:
    ///   - stream: The stream to consume.
    ///   - body: The handler. It must not block its thread. Its timeout is 2 seconds, including retries.
    public init(
        _ stream: StreamName<Event>, _ body: @escaping @Sendable (inout G, Event, inout Turn) throws -> Void
    ) where G.TurnContext == Turn {
        entry = HandlerEntry(
            content: .turn(
                .event(topic: stream.topic), stream: StreamDescription(stream),
                .immediate { grain, payload, turn in
                    try body(&grain, eventPayload(payload), &turn)
                    return nil
                }))
    }

    /// Creates an asynchronous event handler. Its timeout is 2 seconds, including retries.
    public init(
        _ stream: StreamName<Event>, _ body: @escaping @Sendable (inout G, Event, inout Turn) async throws -> Void
    ) where G.TurnContext == Turn {
        entry = HandlerEntry(
            content: .turn(
                .event(topic: stream.topic), stream: StreamDescription(stream),
                .suspending { grain, payload, turn in
                    try await body(&grain, eventPayload(payload), &turn)
                    return nil
                }))
    }
}

/// A `Command` declaration, which handles a ``GrainCommand``.
///
/// The handler's return value is sent as the reply after the commit. If the handler throws, the grain is unchanged and
/// the caller receives the error. Throw an `OrchestraError` to choose the error code. Any other error has the code
/// `handlerFailed`.
public struct CommandHandler<G: Grain, C: GrainCommand>: Sendable {
    package var entry: HandlerEntry<G>

    /// Creates a synchronous command handler.
    ///
    /// - Parameters:
    ///   - command: The type of the command.
    ///   - body: The handler. It must not block its thread. Its timeout is 2 seconds in a durable grain, and the
    ///     caller's timeout in an ``InMemoryGrain``.
    public init(
        _ command: C.Type, _ body: @escaping @Sendable (inout G, C, inout G.TurnContext) throws -> C.Reply
    ) {
        entry = HandlerEntry(
            content: .turn(
                .command(C.name),
                .immediate { grain, payload, turn in
                    try MessageCoding.encode(body(&grain, commandPayload(payload), &turn))
                }))
    }

    /// Creates an asynchronous command handler.
    ///
    /// Its timeout is 2 seconds in a durable grain, and the caller's timeout in an ``InMemoryGrain``.
    public init(
        _ command: C.Type, _ body: @escaping @Sendable (inout G, C, inout G.TurnContext) async throws -> C.Reply
    ) {
        entry = HandlerEntry(
            content: .turn(
                .command(C.name),
                .suspending { grain, payload, turn in
                    try MessageCoding.encode(await body(&grain, commandPayload(payload), &turn))
                }))
    }
}

/// A `Query` declaration, which handles a ``GrainQuery``.
///
/// The handler reads the committed state and cannot change it. It runs without waiting for turns in progress.
public struct QueryHandler<G: Grain, Q: GrainQuery>: Sendable {
    package var entry: HandlerEntry<G>

    /// Creates a query handler.
    ///
    /// - Parameters:
    ///   - query: The type of the query.
    ///   - body: A closure that computes the reply. It must be fast and must not block, because callers wait for it.
    public init(_ query: Q.Type, _ body: @escaping @Sendable (G, Q) throws -> Q.Reply) {
        self.init(query) { grain, query, _ in try body(grain, query) }
    }

    /// Creates a query handler that also receives the grain's id, its version and the caller's identity.
    public init(_ query: Q.Type, _ body: @escaping @Sendable (G, Q, QueryContext) throws -> Q.Reply) {
        entry = HandlerEntry(
            content: .query(name: Q.name, list: nil) { grain, payload, context in
                try MessageCoding.encode(body(grain, MessageCoding.decode(Q.self, from: payload), context))
            })
    }

    /// Creates a query handler that reads the elements of a list, up to the size limit of a reply.
    package init<Element>(
        _ query: Q.Type, reading list: DurableList<Element>,
        _ body: @escaping @Sendable (G, Q, QueryContext) throws -> Q.Reply
    ) {
        self.init(query, body)
        if case .query(let name, _, let answer) = entry.content {
            entry.content = .query(name: name, list: list.name, answer)
        }
    }
}

/// Information about the grain and the caller of a query.
public struct QueryContext: Sendable {
    /// The grain's identity.
    public let grain: GrainID
    /// The sequence number of the commit that produced the state.
    public let version: UInt64
    /// The identity on whose behalf the query was sent.
    public let caller: Caller
    /// The JSON elements of the list that the query reads.
    package var elements: [Bytes]

    package init(grain: GrainID, version: UInt64, caller: Caller, elements: [Bytes] = []) {
        self.grain = grain
        self.version = version
        self.caller = caller
        self.elements = elements
    }
}

/// An error that a query handler throws to wait for the grain to change.
///
/// The silo runs the query again after each commit that changes the grain, until the caller's deadline.
public struct QueryNotReady: Error {
    /// Creates the error.
    public init() {}
}

/// A `Reminder` declaration, which runs when a reminder set with ``Turn/schedule(_:at:)`` is due.
///
/// The reminder is removed before the handler runs. To repeat it, schedule it again in the handler.
///
/// ```swift
/// Reminder("expire") { _, turn in turn.deleteState() }
/// ```
public struct ReminderHandler<G: Grain>: Sendable {
    package var entry: HandlerEntry<G>

    /// Creates a synchronous handler for the reminder with the given name.
    public init(_ name: String, _ body: @escaping @Sendable (inout G, inout Turn) throws -> Void)
    where G.TurnContext == Turn {
        entry = HandlerEntry(
            content: .turn(
                .timer(name),
                .immediate { grain, _, turn in
                    try body(&grain, &turn)
                    return nil
                }))
    }

    /// Creates an asynchronous handler for the reminder with the given name.
    public init(_ name: String, _ body: @escaping @Sendable (inout G, inout Turn) async throws -> Void)
    where G.TurnContext == Turn {
        entry = HandlerEntry(
            content: .turn(
                .timer(name),
                .suspending { grain, _, turn in
                    try await body(&grain, &turn)
                    return nil
                }))
    }
}

/// A `Publishes` declaration, which allows a grain to publish to a stream.
///
/// The silo creates the stream's topic and registers its schema at startup. A turn can publish only to streams that its
/// grain declares or handles.
public struct PublishedStream<G: Grain, Event: StreamRecord>: Sendable {
    package var entry: HandlerEntry<G>

    /// Declares that the grain publishes to the given stream.
    public init(_ stream: StreamName<Event>) {
        entry = HandlerEntry(content: .publishes(StreamDescription(stream)))
    }
}

/// A type-erased stream that can register its schema and decode its records.
package struct StreamDescription: Sendable {
    package var topic: String
    package var recordName: String
    package var register: @Sendable (any RecordCoding) async throws -> Void
    package var decodeIfKnown: @Sendable (Bytes, any RecordCoding) throws -> (any StreamRecord)?
    package var decode: @Sendable (Bytes, any RecordCoding) async throws -> any StreamRecord

    package init<Event: StreamRecord>(_ stream: StreamName<Event>) {
        topic = stream.topic
        recordName = Event.avroName
        let subject = "\(stream.topic)-value"
        register = { codec in try await codec.register(Event.self, subject: subject) }
        decodeIfKnown = { bytes, codec in try codec.decodeIfKnown(Event.self, from: bytes) }
        decode = { bytes, codec in try await codec.decode(Event.self, from: bytes) }
    }
}

private func eventPayload<Event: StreamRecord>(_ payload: TurnPayload) throws -> Event {
    guard case .event(let event) = payload else {
        throw OrchestraError(.internalError, "The handler for \(Event.self) received unexpected input: \(payload).")
    }
    return try unwrapped(event, Event.self)
}

private func commandPayload<C: GrainCommand>(_ payload: TurnPayload) throws -> C {
    guard case .command(let bytes) = payload else {
        throw OrchestraError(.internalError, "The handler for \(C.name) received unexpected input: \(payload).")
    }
    return try MessageCoding.decode(C.self, from: bytes)
}
