public import OrchestraCore

/// A virtual actor: a value whose stored properties are its durable state.
///
/// You do not create grains explicitly. You address a grain by type and key, and it starts with the state from
/// ``init()``. It exists until a turn calls ``Turn/deleteState()``.
///
/// A *turn* is one run of a handler on a copy of the committed state. The new state, the turn's outputs and the
/// consumed input are committed in one Kafka transaction. If the handler throws or the transaction aborts, the copy is
/// discarded and the turn has no effect. A grain therefore needs no locks, is not reentrant and is never partially
/// updated.
///
/// ```swift
/// struct Counter: Grain, Codable {
///     static let type: GrainType = "counter"
///     var count = 0
///     static let handlers = Handlers<Self> {
///         Command(Add.self) { grain, add, turn in
///             grain.count += add.amount
///             return grain.count
///         }
///         Query(Read.self) { grain, _ in grain.count }
///     }
/// }
/// ```
public protocol Grain<TurnContext>: Sendable {
    /// The context that handlers receive: ``Turn`` for a durable grain, or ``InMemoryTurn`` for an ``InMemoryGrain``.
    associatedtype TurnContext = Turn

    /// Creates the grain's initial state.
    init()

    /// The stable name of this grain type. It is part of every state key, so do not change it.
    static var type: GrainType { get }

    /// The grain's handlers. The silo reads them once at startup and dispatches messages by name.
    static var handlers: Handlers<Self> { get }

    /// The format of the state in the changelog.
    ///
    /// The default is JSON for a `Codable` grain and Avro for a generated Avro record. Other grains must specify a
    /// format.
    static var stateFormat: StateFormat<Self> { get }
}

// Declaring these aliases as members lets the compiler infer the grain type. They also take precedence over types with
// the same names in other modules.
extension Grain {
    /// Declares a command handler, which may change the grain. The reply is sent after the commit.
    public typealias Command<C: GrainCommand> = CommandHandler<Self, C>
    /// Declares a query handler, which reads the committed state and cannot change it.
    public typealias Query<Q: GrainQuery> = QueryHandler<Self, Q>
}

// These declarations are available only to durable grains.
extension Grain where TurnContext == Turn {
    /// Declares a handler for the records of a stream whose key is the grain's key.
    public typealias On<Event: StreamRecord> = EventHandler<Self, Event>
    /// Declares a handler for a reminder that is set with ``Turn/schedule(_:at:)``.
    public typealias Reminder = ReminderHandler<Self>
    /// Declares a handler for the result of a command that the grain sent with `tell`.
    public typealias OnReply<C: GrainCommand> = ReplyHandler<Self, C>
    /// Declares a stream that the grain's turns publish to.
    public typealias Publishes<Event: StreamRecord> = PublishedStream<Self, Event>
}
