/// A command or query addressed to a grain, in the form in which it is sent between nodes.
///
/// The transport carries requests and the silo handles them. This type lets the two modules remain independent.
/// Applications normally use a grain reference instead of creating requests.
public struct GrainCallRequest: Sendable, Hashable {
    /// The kind of access that a call needs.
    public enum Kind: UInt8, Sendable, Hashable {
        /// A call that may change the grain. The reply is sent after the commit.
        case command = 1
        /// A call that reads the committed state without waiting for a commit.
        case query = 2
        /// A query from another grain's turn. It waits for a commit in progress, but not for other turns.
        case read = 3
    }

    /// The idempotency key of a command, 1 to 128 bytes of UTF-8.
    ///
    /// A command that is retried with the same id returns the recorded reply and does not run again.
    public var requestID: String
    /// The grain that receives the call.
    public var grain: GrainID
    /// The kind of call.
    public var kind: Kind
    /// The stable name of the command or query.
    public var method: String
    /// The encoded command or query.
    public var payload: Bytes
    /// The time remaining until the caller's deadline.
    public var timeLeft: Duration
    /// The version that the grain must exceed before a query returns (a long poll), or `nil` to return immediately.
    public var newerThan: UInt64?
    /// The position that the grain's partition must reach before a query returns.
    ///
    /// A producer uses this to read the effect of a record that it has just written.
    public var after: Position?
    /// The W3C `traceparent` of the caller, if it is traced.
    public var traceParent: String?
    /// The identity on whose behalf the call is made. The default is ``Caller/anonymous``.
    public var caller = Caller.anonymous
    /// The in-memory grains whose turns are waiting for this call, outermost first.
    public var callers: [GrainID] = []
    /// The number of times that the call has been forwarded between nodes.
    ///
    /// The silo at which a call enters the cluster (0 hops) retries it until the deadline. A silo attempts a forwarded
    /// call only once and leaves retries to the sender.
    public var hops: UInt8 = 0

    /// The maximum number of times that a call is forwarded. More hops mean that the silos disagree about ownership.
    public static let maximumHops: UInt8 = 3

    /// The maximum number of in-memory grains that can wait for one nested call.
    public static let maximumCallers = 16

    /// An offset in the grain's partition of a topic.
    public struct Position: Sendable, Hashable {
        /// The name of the topic.
        public var topic: String
        /// The offset below which every record must have been processed.
        public var offset: Int64

        /// Creates a position from a topic and an offset.
        public init(topic: String, offset: Int64) {
            self.topic = topic
            self.offset = offset
        }
    }

    /// Creates a request from an anonymous caller. Each parameter sets the property of the same name.
    public init(
        requestID: String, grain: GrainID, kind: Kind, method: String, payload: Bytes, timeLeft: Duration,
        newerThan: UInt64? = nil, after: Position? = nil, traceParent: String? = nil
    ) {
        self.requestID = requestID
        self.grain = grain
        self.kind = kind
        self.method = method
        self.payload = payload
        self.timeLeft = timeLeft
        self.newerThan = newerThan
        self.after = after
        self.traceParent = traceParent
    }
}

extension GrainCallRequest {
    /// The error for a call whose task was cancelled before a reply arrived.
    package var cancellationError: OrchestraError {
        OrchestraError(.unavailable, "The call to \(grain) was cancelled.")
    }
}

/// The response to a ``GrainCallRequest``.
public struct GrainCallReply: Sendable, Hashable {
    /// The version of the state from which the reply was computed.
    ///
    /// The version is the sequence number of the grain's last commit, or 0 if the grain has no state.
    public var version: UInt64
    /// The encoded reply.
    public var payload: Bytes

    /// Creates a reply from a grain version and an encoded payload.
    public init(version: UInt64, payload: Bytes) {
        self.version = version
        self.payload = payload
    }
}

/// A type that handles grain calls, such as a silo or a client that forwards calls to the grain's owner.
public protocol GrainCallHandler: Sendable {
    /// Performs a call and returns the grain's reply.
    ///
    /// - Throws: ``OrchestraError`` with `deadlineExceeded` if `timeLeft` elapses, `overloaded` if a bounded queue is
    ///   full, or `outcomeUnknown` if a command may or may not have been committed. Errors from the grain's handler are
    ///   also thrown.
    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply

    /// Handles a call synchronously on the event loop that received it, if that is fast and does not block.
    ///
    /// The event loop is shared with other connections. The default implementation returns `nil`.
    ///
    /// - Returns: The reply, or `nil` if the call has not started and must be passed to ``handle(_:)``.
    /// - Throws: The same errors as ``handle(_:)``.
    func replyImmediately(_ request: GrainCallRequest) throws(OrchestraError) -> GrainCallReply?

    /// Queues a call on the event loop that received it, if the call can wait for its reply without a task.
    ///
    /// The default implementation returns `nil`.
    ///
    /// - Parameters:
    ///   - request: The call.
    ///   - answer: A callback that runs once, later, on the same event loop. It receives `nil` if the call had no
    ///     effect and must be passed to ``handle(_:)``.
    /// - Returns: A closure that cancels the call and must run on the same event loop, or `nil` if the call was not
    ///   queued.
    func enqueue(_ request: GrainCallRequest, answer: @escaping ReplyCallback) -> (@Sendable () -> Void)?

    /// A callback that receives the result of a queued call.
    typealias ReplyCallback = @Sendable (Result<GrainCallReply, OrchestraError>?) -> Void
}

extension GrainCallHandler {
    /// Returns `nil`, so that the call is passed to ``handle(_:)``.
    public func replyImmediately(_ request: GrainCallRequest) throws(OrchestraError) -> GrainCallReply? { nil }

    /// Returns `nil`, so that the call is passed to ``handle(_:)``.
    public func enqueue(_ request: GrainCallRequest, answer: @escaping ReplyCallback) -> (@Sendable () -> Void)? { nil }
}
