public import OrchestraAvro
public import OrchestraCore

/// A grain whose state exists only in its silo's memory, such as a cache, a session or a coordinator.
///
/// Commands return as soon as they have run, without a Kafka commit. Unlike a durable grain, an in-memory grain can
/// send commands to other grains and await their replies through ``InMemoryTurn/cluster``. It has these limitations:
///
/// - The state is lost when the partition moves, the silo stops or the grain is idle for up to 15 minutes
///   (`silo.idle.time`). A command in progress then fails with `outcomeUnknown`. Store only data that you can rebuild.
/// - Request ids are not deduplicated, so a retried command runs again.
/// - The grain handles only direct commands and queries. It cannot use streams or reminders, or receive commands sent
///   with `tell`. Queries can wait for a newer version, as with durable grains.
///
/// ```swift
/// struct Desk: InMemoryGrain {
///     static let type: GrainType = "desk"
///     var prices: [String: Int] = [:]
///     static let handlers = Handlers<Self> {
///         Command(Quote.self) { desk, quote, turn in
///             if let price = desk.prices[quote.article] { return price }
///             let price = try await turn.cluster.grain(Article.self, key: quote.article).query(Price()).value
///             desk.prices[quote.article] = price
///             return price
///         }
///     }
/// }
/// ```
///
/// As with durable grains, each turn runs on a copy that is discarded if the handler throws. A grain's turns run one at
/// a time, and queries see the state after the last completed turn.
///
/// > Important: Synchronous handlers and queries may run on a thread that the whole node shares, so they must not block
/// on a file, a semaphore or anything else. A handler that blocks for seconds can make the silo lose its partitions.
/// After 10 seconds, the process exits.
public protocol InMemoryGrain: Grain where TurnContext == InMemoryTurn {}

extension InMemoryGrain {
    /// A format that stores nothing, because in-memory grains are not persisted.
    public static var stateFormat: StateFormat<Self> { .none }
}

extension InMemoryGrain where Self: Codable {
    /// A format that stores nothing, even though the grain is `Codable`.
    public static var stateFormat: StateFormat<Self> { .none }
}

extension InMemoryGrain where Self: AvroRecord {
    /// A format that stores nothing, even though the grain is an Avro record.
    public static var stateFormat: StateFormat<Self> { .none }
}

/// A built-in grain that buffers its users' data. The silo discards it if its tenant buffers too much.
package protocol BufferingGrain: InMemoryGrain {
    /// The approximate memory of the buffered data, in bytes.
    var bufferSize: Int { get }
}

/// The context in which an ``InMemoryGrain`` handles one command.
///
/// The turn runs until the caller's deadline. After that, it is cancelled, its changes are discarded and the caller
/// receives `deadlineExceeded`.
public struct InMemoryTurn: Sendable {
    /// The grain's identity.
    public let grain: GrainID
    /// The time at which the turn started, by this silo's clock.
    public let now: Timestamp
    /// Whether the grain has no state because it is new, or its state was evicted, deleted or lost.
    public let isNew: Bool
    /// The caller's W3C `traceparent`, if the call is traced. Calls through ``cluster`` propagate it.
    public let traceParent: String?
    /// The identity on whose behalf the command was sent. Calls through ``cluster`` inherit it.
    public let caller: Caller
    /// The in-memory grains that wait for this turn, outermost first.
    let callers: [GrainID]
    let deadline: ContinuousClock.Instant
    let host: Host
    package var completes = false

    /// The parts of the silo that a turn needs to call other grains.
    package final class Host: Sendable {
        let calls: any GrainCallHandler
        let now: @Sendable () -> ContinuousClock.Instant
        let blobStore: (any BlobStore)?

        package init(
            calls: any GrainCallHandler, now: @escaping @Sendable () -> ContinuousClock.Instant,
            blobStore: (any BlobStore)?
        ) {
            self.calls = calls
            self.now = now
            self.blobStore = blobStore
        }
    }

    package init(
        _ request: GrainCallRequest, now: Timestamp, isNew: Bool, deadline: ContinuousClock.Instant, host: Host
    ) {
        grain = request.grain
        traceParent = request.traceParent
        callers = request.callers
        caller = request.caller.visiting(request.grain.key)
        self.now = now
        self.isNew = isNew
        self.deadline = deadline
        self.host = host
    }

    /// A client for calling other grains of this grain's tenant. Its calls end at this turn's deadline at the latest.
    ///
    /// A command fails immediately with `callCycle` if its target is directly or indirectly waiting for this turn, or
    /// if calls are nested more than 16 deep. Unrelated turns that call each other's grains can still deadlock until a
    /// call times out. To avoid this, make calls in only one direction.
    public var cluster: OrchestraClient {
        OrchestraClient(
            handler: NestedCalls(
                next: host.calls, callers: callers + [grain], deadline: deadline,
                now: host.now, traceParent: traceParent), blobStore: host.blobStore
        ).acting(as: caller.inherited, in: Tenant(owning: key))
    }

    /// The grain's key.
    public var key: String { grain.key }

    /// Discards the grain's state when this turn completes. The next command starts with a new grain.
    public mutating func deleteState() { completes = true }
}

/// A handler for the calls of an in-memory grain's turn. It applies the turn's deadline and attaches the chain of
/// callers.
package struct NestedCalls: GrainCallHandler {
    package var next: any GrainCallHandler
    /// The in-memory grains that wait for the calls, from the outermost to the calling grain.
    package var callers: [GrainID]
    package var deadline: ContinuousClock.Instant
    package var now: @Sendable () -> ContinuousClock.Instant
    package var traceParent: String?

    package func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        var request = request
        request.callers = callers
        request.timeLeft = min(request.timeLeft, now().duration(to: deadline))
        request.traceParent = request.traceParent ?? traceParent
        guard request.timeLeft > .zero else {
            throw OrchestraError(
                .deadlineExceeded, "The turn timed out before it could call \(request.method) on \(request.grain).")
        }
        guard callers.count <= GrainCallRequest.maximumCallers else {
            throw OrchestraError(
                .callCycle, "Calls are nested more than \(GrainCallRequest.maximumCallers) deep: \(request.chain).",
                nextStep: "Reduce the nesting, or use tell from a durable grain.")
        }
        return try await next.handle(request)
    }
}

extension GrainCallRequest {
    /// The chain of waiting grains, formatted for error messages.
    package var chain: String { (callers + [grain]).map(\.description).joined(separator: " → ") }

    /// Throws `callCycle` if the target grain is already waiting for this call.
    package func checkForCycle() throws(OrchestraError) {
        guard callers.contains(grain) else { return }
        throw OrchestraError(
            .callCycle, "\(grain) would wait for itself: \(chain).",
            nextStep: "Pass the required data in the command, or use a query, which does not wait for turns.")
    }
}
