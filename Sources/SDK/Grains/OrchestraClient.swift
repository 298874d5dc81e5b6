public import OrchestraCore
import Synchronization

/// A client that calls grains and starts and monitors workflows. It routes each call to the right silo.
///
/// ```swift
/// let total = try await cluster.grain(Counter.self, key: "visits").send(Counter.Add(amount: 3))
/// let article = try await cluster.start(Article(topic: "cats")).result()
/// ```
///
/// Agents and tools have a client (`context.cluster`) that acts as their caller and is restricted to their tenant. Any
/// other program gets a client from `OrchestraClient.connect(to:)`, which reaches every tenant.
public struct OrchestraClient: Sendable {
    package private(set) var handler: any GrainCallHandler
    /// The tenant whose grains and workflows the client reaches, or `nil` for all tenants.
    package var tenant: Tenant?
    /// The identity that the client's calls carry.
    package private(set) var caller = Caller.anonymous
    /// The cluster's blob store, or `nil` if all values must fit into records.
    package var blobStore: (any BlobStore)?
    /// The node's budget for blobs in memory, or `nil` if the client does not belong to a gateway or a worker.
    package var blobMemory: BlobMemoryBudget?
    /// The account of the request or task that uses this client. Every blob that the client reads counts in it.
    package var blobAccount: BlobMemoryBudget.Account?
    /// Whether large replies to queries count in ``blobAccount`` too.
    private var countsLargeReplies = false
    /// The clock of the timeouts that span several calls.
    package var clock = ClientClock.system

    /// Creates a client.
    ///
    /// - Parameter handler: The handler that performs calls, such as an in-process silo or a connection to a cluster.
    public init(handler: any GrainCallHandler) {
        self.handler = handler
    }

    package init(handler: any GrainCallHandler, blobStore: (any BlobStore)?) {
        self.handler = handler
        self.blobStore = blobStore
    }

    /// A client with the same identity that is not confined to a tenant.
    ///
    /// This client uses keys and ids literally: `prices` is a grain that all tenants share, and `~acme~prices` belongs
    /// to the tenant `acme`.
    /// Never pass it a key that a user or a model has chosen.
    public var acrossTenants: OrchestraClient {
        var client = self
        client.tenant = nil
        return client
    }

    /// Returns a client whose calls carry the caller's identity.
    ///
    /// - Parameter tenant: The tenant to which the client is restricted, or `nil` to use keys unchanged.
    package func acting(as caller: Caller, in tenant: Tenant?) -> OrchestraClient {
        var client = self
        client.tenant = tenant
        if caller != .anonymous {
            client.handler = IdentifiedCalls(next: handler, caller: caller)
            client.caller = caller
        }
        return client
    }

    /// Returns a client whose calls continue a trace.
    ///
    /// - Parameter traceParent: The W3C `traceparent` of the span that makes the calls.
    package func traced(as traceParent: String) -> OrchestraClient {
        var client = self
        client.handler = TracedCalls(next: handler, traceParent: traceParent)
        return client
    }

    /// The size up to which the data that one request or task has read does not count, in bytes.
    package static let uncountedSize = 256 << 10

    /// Counts a value from a cache in the same way as ``countingLargeReplies(beyond:)`` counts a reply.
    ///
    /// - Throws: The errors of ``BlobMemoryBudget/Account/reserve(_:)``.
    package func countLargeValue(size: Int) async throws(OrchestraError) {
        if size > OrchestraClient.uncountedSize { try await blobAccount?.reserve(size) }
    }

    /// Returns a client that counts the replies to its queries as it does blobs if their total is large.
    ///
    /// Use it for work that keeps what it reads, such as all pages of a transcript.
    ///
    /// - Parameter allowance: The total size in bytes up to which replies are not counted, so that ordinary work never
    ///   waits for memory.
    package func countingLargeReplies(beyond allowance: Int = OrchestraClient.uncountedSize) -> OrchestraClient {
        guard let blobAccount, !countsLargeReplies else { return self }
        var client = self
        client.handler = CountedReplies(next: handler, account: blobAccount, allowance: allowance)
        client.countsLargeReplies = true
        return client
    }

    /// Returns a client that reads one page of a stream. The page counts until the last copy of the client is released.
    ///
    /// A tenant can have thousands of streams, so only pages of up to 16 KiB do not count.
    package func countingOnePage() -> OrchestraClient { withNewBlobAccount().countingLargeReplies(beyond: 16 << 10) }

    private struct TracedCalls: GrainCallHandler {
        let next: any GrainCallHandler
        let traceParent: String

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            var request = request
            request.traceParent = request.traceParent ?? traceParent
            return try await next.handle(request)
        }
    }

    private struct IdentifiedCalls: GrainCallHandler {
        let next: any GrainCallHandler
        let caller: Caller

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            var request = request
            // The outermost handler runs first, so the identity that was attached last takes precedence.
            if request.caller == .anonymous { request.caller = caller }
            return try await next.handle(request)
        }
    }

    /// A client whose calls always fail with `unavailable`.
    package static let unconnected = OrchestraClient(handler: UnconnectedHandler())

    private struct UnconnectedHandler: GrainCallHandler {
        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            throw OrchestraError(
                .unavailable, "Cannot call \(request.grain) because the client is not connected to a cluster.")
        }
    }

    /// Returns a reference to the grain with the given key. The grain does not have to exist yet.
    ///
    /// - Parameter key: 1 to 512 bytes of UTF-8 without NUL. A tenant's client adds the prefix `~TENANT~` unless the
    ///   key has it.
    /// - Throws: `OrchestraError` with `invalidArgument` for any other key, or with `forbidden` if the client of an
    ///   agent or tool without a tenant names a tenant's key.
    public func grain<G: Grain>(_: G.Type, key: String) throws(OrchestraError) -> GrainReference<G> {
        GrainReference(id: try GrainID(type: G.type, key: tenant?.resolve(key) ?? key), handler: handler)
    }
}

/// A reference for sending commands and queries to one grain.
///
/// ```swift
/// let counter = try cluster.grain(Counter.self, key: "visits")
/// let total = try await counter.send(Add(amount: 1))
/// let (count, version) = try await counter.query(Read())
/// ```
public struct GrainReference<G: Grain>: Sendable {
    /// The grain's identity.
    public let id: GrainID
    package let handler: any GrainCallHandler

    package init(id: GrainID, handler: any GrainCallHandler) {
        self.id = id
        self.handler = handler
    }

    /// Sends a command and waits for its commit.
    ///
    /// - Parameters:
    ///   - command: The command to send.
    ///   - timeout: The maximum time to wait. The default is 10 seconds.
    ///   - requestID: An idempotency key of 1 to 128 bytes. For 24 hours, a command with the same id returns the
    ///     recorded reply and does not run again, even if another process sends it. The default is a generated id that
    ///     covers only the retries within this call.
    /// - Returns: The grain's reply.
    /// - Throws: `OrchestraError` if the call or the handler fails. After `outcomeUnknown`, retry with the same request
    ///   id to get the outcome.
    public func send<C: GrainCommand>(
        _ command: C, timeout: Duration = .seconds(10), requestID: String? = nil
    ) async throws(OrchestraError) -> C.Reply {
        let reply = try await handler.handle(
            GrainCallRequest(
                requestID: requestID ?? GeneratedRequestID.make(for: timeout), grain: id, kind: .command,
                method: C.name,
                payload: try MessageCoding.encode(command), timeLeft: timeout))
        return try MessageCoding.decodeReply(C.Reply.self, to: C.name, from: reply.payload)
    }

    /// Runs a query on the grain's committed state.
    ///
    /// If the grain has no state yet, the query sees the initial state and returns version 0.
    ///
    /// - Parameters:
    ///   - query: The query to run.
    ///   - timeout: The maximum time to wait. The default is 10 seconds.
    ///   - newerThan: A version that the grain must exceed before the query runs (a long poll). Pass 0 to wait until
    ///     the grain exists. By default, the query does not wait.
    ///   - after: A topic offset below which the grain's partition must have processed every record before the query
    ///     runs. The default is none.
    /// - Returns: The reply and the version of the state from which it was computed.
    /// - Throws: `OrchestraError` if the call or the handler fails. The code is `deadlineExceeded` if a long poll times
    ///   out.
    public func query<Q: GrainQuery>(
        _ query: Q, timeout: Duration = .seconds(10), newerThan: UInt64? = nil,
        after: GrainCallRequest.Position? = nil
    ) async throws(OrchestraError) -> (value: Q.Reply, version: UInt64) {
        let reply = try await handler.handle(
            GrainCallRequest(
                requestID: "query", grain: id, kind: .query, method: Q.name,
                payload: try MessageCoding.encode(query), timeLeft: timeout, newerThan: newerThan, after: after))
        return (try MessageCoding.decodeReply(Q.Reply.self, to: Q.name, from: reply.payload), reply.version)
    }
}

extension GeneratedRequestID {
    /// Returns a new request id for a call that starts now and may be retried until `timeout` elapses.
    package static func make(for timeout: Duration) -> String {
        make(
            callEnds: Timestamp.now.advanced(by: timeout),
            random: (.random(in: .min ... .max), .random(in: .min ... .max)))
    }
}
