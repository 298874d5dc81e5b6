import DequeModule
import GRDB
import Logging
import Metrics
import NIOCore
import OrchestraCore

/// Holds the broker's state and dispatches requests to their handlers.
///
/// All code runs on the event loop that also serves the connections. A request is decoded, processed and passed to the
/// committer without locks or thread hops. Only SQLite uses other threads: one writer (``GroupCommitter``) and a few
/// readers for cold fetches, which request batches that are no longer in memory.
final class BrokerCore {
    static let nodeID: Int32 = 0
    /// The maximum size of a fetch response while clients have too much unread data, in bytes.
    static let largeResponseBytes = 1 << 16

    let configuration: LocalBrokerConfiguration
    let eventLoop: any EventLoop
    let pool: DatabasePool
    let committer: GroupCommitter
    let logger: Logger
    let metrics = BrokerMetrics()
    let clusterID: String

    var catalog: TopicCatalog
    var transactions: TransactionCoordinator
    var groups: GroupCoordinator
    var tailBudget: TailBudget
    var connections: [ObjectIdentifier: ConnectionHandler] = [:]
    /// The total size of the responses that clients have not read yet, in bytes.
    var outboundBytes = 0
    /// The number of bytes reserved for responses that are being read from the database.
    var reservedResponseBytes = 0
    /// The total size of partially received requests, in bytes.
    var inboundBytes = 0
    var advertisedPort = 0

    /// The JoinGroup and SyncGroup requests that are waiting for a response from the group coordinator.
    var waitingGroupRequests: [RequestToken: RequestContext] = [:]
    private var nextToken: UInt64 = 0
    /// The delayed fetches whose logs have grown in the current commit.
    private var progressedFetches: [DelayedFetch] = []
    private var expiryTask: Scheduled<Void>?
    private var expiryAt: Timestamp?
    private(set) var isOverloaded = false
    /// Whether the broker processes requests. It is `false` during shutdown, when new requests are left unread.
    var acceptsRequests = true
    /// The number of bytes appended since the last maintenance round.
    var appendedBytesInRound = 0
    /// Whether the previous maintenance round found a high write volume.
    var wasBusy = false
    /// The time at which the write-ahead log was last emptied, in milliseconds since the epoch.
    var logTruncatedAt: Int64 = 0
    /// The time of the last check whether a vacuum is due, in milliseconds since the epoch.
    var vacuumCheckedAt: Int64 = 0
    private let clock = BrokerClock()

    /// Creates the broker from its stored state.
    ///
    /// - Parameter onFailure: Called if a database write fails. The broker must then stop.
    init(
        configuration: LocalBrokerConfiguration, state: LoadedState, pool: DatabasePool, eventLoop: any EventLoop,
        logger: Logger, onFailure: @escaping (any Error) -> Void
    ) throws {
        self.configuration = configuration
        self.eventLoop = eventLoop
        self.pool = pool
        self.logger = logger
        clusterID = state.clusterID
        committer = GroupCommitter(
            pool: pool, checkpointer: try Checkpointer(pool: pool, eventLoop: eventLoop, logger: logger),
            eventLoop: eventLoop, onFailure: onFailure)
        catalog = try TopicCatalog(state)
        let now = clock.now
        transactions = TransactionCoordinator(
            configuration: .init(idExpiration: configuration.transactionalIDExpiration),
            transactions: state.transactions, nextProducerID: state.nextProducerID, now: now)
        groups = GroupCoordinator(
            groups: state.groups, offsets: state.offsets, pendingOffsets: state.pendingOffsets, now: now)
        tailBudget = TailBudget(maximumBytes: configuration.limits.maximumTailBytes)
        committer.onCommit = { [unowned self] in committed() }
    }

    /// The current time for the coordinators. See ``BrokerClock``.
    var now: Timestamp { clock.now }

    func makeToken() -> RequestToken {
        nextToken += 1
        return RequestToken(rawValue: nextToken)
    }

    // MARK: Requests

    /// Decodes and handles one request.
    ///
    /// - Throws: ``WireError`` if the frame is malformed or uses a version that the broker does not advertise. The
    ///   caller must then close the connection, as Apache Kafka does.
    func handle(_ frame: ByteBuffer, slot: ResponseSlot, clientHost: String) throws(WireError) {
        guard let (apiKey, apiVersion, correlationID) = RequestHeader.peek(frame) else {
            throw WireError("The frame of \(frame.readableBytes) bytes is too short for a request header.")
        }
        guard let api = KafkaAPI.find(apiKey) else { throw WireError("API key \(apiKey) is not supported.") }
        guard api.versions.contains(apiVersion) else {
            guard api.key == .apiVersions else {
                throw WireError("Version \(apiVersion) of \(api.key) is not supported. Use one of \(api.versions).")
            }
            let context = RequestContext(
                api: api, version: 0, correlationID: correlationID, clientID: "", clientHost: clientHost, slot: slot,
                logger: logger)
            context.respond(apiVersions(error: .unsupportedVersion))
            return
        }
        var wire = WireCodec(reading: frame, version: apiVersion, isFlexible: api.isFlexible(apiVersion))
        let header = try RequestHeader(&wire)
        metrics.requests[api.key]?.increment()
        let context = RequestContext(
            api: api, version: apiVersion, correlationID: correlationID, clientID: header.clientID ?? "",
            clientHost: clientHost, slot: slot, logger: logger, latency: metrics.latencies[api.key])
        try dispatch(context, &wire)
    }

    private func dispatch(_ context: RequestContext, _ wire: inout WireCodec) throws(WireError) {
        switch context.api.key {
        case .produce: produce(try decode(&wire), context)
        case .fetch: fetch(try decode(&wire), context)
        case .listOffsets: listOffsets(try decode(&wire), context)
        case .metadata: metadata(try decode(&wire), context)
        case .offsetCommit: offsetCommit(try decode(&wire), context)
        case .offsetFetch: offsetFetch(try decode(&wire), context)
        case .findCoordinator: findCoordinator(try decode(&wire), context)
        case .joinGroup: joinGroup(try decode(&wire), context)
        case .heartbeat: heartbeat(try decode(&wire), context)
        case .leaveGroup: leaveGroup(try decode(&wire), context)
        case .syncGroup: syncGroup(try decode(&wire), context)
        case .describeGroups: describeGroups(try decode(&wire), context)
        case .listGroups: listGroups(try decode(&wire), context)
        case .apiVersions: apiVersions(try decode(&wire), context)
        case .createTopics: createTopics(try decode(&wire), context)
        case .deleteTopics: deleteTopics(try decode(&wire), context)
        case .initProducerID: initProducerID(try decode(&wire), context)
        case .offsetForLeaderEpoch: offsetForLeaderEpoch(try decode(&wire), context)
        case .addPartitionsToTxn: addPartitionsToTxn(try decode(&wire), context)
        case .addOffsetsToTxn: addOffsetsToTxn(try decode(&wire), context)
        case .endTxn: endTxn(try decode(&wire), context)
        case .txnOffsetCommit: txnOffsetCommit(try decode(&wire), context)
        case .describeConfigs: describeConfigs(try decode(&wire), context)
        case .createPartitions: createPartitions(try decode(&wire), context)
        case .deleteGroups: deleteGroups(try decode(&wire), context)
        case .describeCluster: describeCluster(try decode(&wire), context)
        case .deleteRecords: deleteRecords(try decode(&wire), context)
        case .alterConfigs: alterConfigs(try decode(&wire), context)
        case .incrementalAlterConfigs: incrementalAlterConfigs(try decode(&wire), context)
        case .offsetDelete: offsetDelete(try decode(&wire), context)
        case .describeProducers: describeProducers(try decode(&wire), context)
        case .describeTransactions: describeTransactions(try decode(&wire), context)
        case .listTransactions: listTransactions(try decode(&wire), context)
        }
    }

    @inline(never)
    private func decode<Request: WireRequest>(_ wire: inout WireCodec) throws(WireError) -> Request {
        var request = Request()
        try wire.structure(&request)
        return request
    }

    // MARK: Directives

    /// Applies the transaction coordinator's directives.
    ///
    /// - Parameter isDeferred: Whether the writes can be deferred until another write requires a commit. See
    ///   ``GroupCommitter/writeDeferred(_:)``.
    func apply(_ directives: [TransactionDirective], isDeferred: Bool = false) {
        for directive in directives {
            if case .finish(let completion) = directive {
                finish(completion)
            } else if isDeferred {
                committer.writeDeferred(.transaction(directive))
            } else {
                committer.write(.transaction(directive))
            }
        }
        scheduleExpiry()
    }

    /// Applies the group coordinator's directives, and sends their responses once the writes are durable.
    func apply(_ directives: [GroupDirective]) {
        for directive in directives {
            switch directive {
            case .respondToJoin(let token, let result):
                guard let context = waitingGroupRequests.removeValue(forKey: token) else { continue }
                committer.whenDurable { [unowned self] in sendJoin(result, context) }
            case .respondToSync(let token, let result):
                guard let context = waitingGroupRequests.removeValue(forKey: token) else { continue }
                committer.whenDurable { [unowned self] in sendSync(result, context) }
            default:
                committer.write(.group(directive))
            }
        }
        scheduleExpiry()
    }

    /// Ends a transaction by writing its markers and resolving its pending offsets in one SQLite transaction.
    private func finish(_ completion: TransactionCompletion) {
        let now = now
        let wallClock = Timestamp.now
        for partition in completion.partitions {
            guard let log = catalog.log(partition.topic, partition.partition) else { continue }
            let marker = RecordBatch.marker(
                completion.outcome, producer: completion.producer, baseOffset: log.nextOffset,
                timestamp: wallClock.millisecondsSinceEpoch)
            append(marker, to: log) { log, placed in
                log.ledger.complete(
                    completion.producer, outcome: completion.outcome, markerOffset: placed.baseOffset, now: now)
            }
        }
        apply(
            groups.completeTransaction(
                producerID: completion.producer.producerID, groups: completion.groups, outcome: completion.outcome,
                now: now))
    }

    /// Assigns offsets to a batch, calls `updateLedger`, and passes the batch and the ledger changes to the committer.
    func append(_ batch: RecordBatch, to log: PartitionLog, updateLedger: (PartitionLog, RecordBatch) -> Void) {
        let placed = log.assign(batch)
        appendedBytesInRound += placed.bytes.count
        updateLedger(log, placed)
        tailBudget.add(placed, of: log)
        committer.append(placed, to: log)
    }

    // MARK: Time

    /// Schedules a timer for the earliest deadline of the coordinators.
    func scheduleExpiry() {
        let deadlines = [transactions.nextDeadline, groups.nextDeadline].compactMap { $0 }
        guard let next = deadlines.min() else { return }
        if let expiryAt, expiryAt <= next { return }
        expiryTask?.cancel()
        expiryAt = next
        // Add one millisecond so that the timer never fires early, because the delay is rounded down.
        let delay = max(0, next.duration(since: now).wholeMilliseconds) + 1
        expiryTask = eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(min(delay, 3_600_000))) { [weak self] in
            self?.expire()
        }
    }

    private func expire() {
        expiryAt = nil
        expiryTask = nil
        let now = now
        apply(transactions.expire(now: now))
        apply(groups.expire(now: now))
        scheduleExpiry()
    }

    /// Closes idle connections and updates the gauges. The broker calls this periodically.
    func closeIdleConnections() {
        let now = NIODeadline.now()
        let limit = TimeAmount.milliseconds(configuration.limits.idleTimeout.wholeMilliseconds)
        for connection in Array(connections.values) { connection.closeIfIdle(now: now, limit: limit) }
        metrics.connections.record(connections.count)
        metrics.openTransactions.record(transactions.transactions.values.count { $0.state == .ongoing })
    }

    /// Closes the connections with the most partially received data until the total is within the limit.
    func limitInbound() {
        while inboundBytes > configuration.limits.maximumInboundBytes,
            let largest = connections.values.max(by: { $0.inboundBytes < $1.inboundBytes }),
            largest.inboundBytes > 0
        {
            logger.warning(
                "Incomplete requests exceed the memory limit. Closing the connection that buffers the most",
                metadata: ["client": "\(largest.clientHost)", "bytes": "\(largest.inboundBytes)"])
            largest.abandon()
        }
    }

    /// Closes the connections with the most unread response data until the total is within twice the limit.
    func limitOutbound() {
        while outboundBytes > 2 * configuration.limits.maximumOutboundBytes,
            let slowest = connections.values.max(by: { $0.outboundBytes < $1.outboundBytes }),
            slowest.outboundBytes > 0
        {
            logger.warning(
                "Unread responses exceed the memory limit. Closing the connection that buffers the most",
                metadata: ["client": "\(slowest.clientHost)", "bytes": "\(slowest.outboundBytes)"])
            slowest.abandon()
        }
    }

    func stop() {
        expiryTask?.cancel()
        expiryTask = nil
        for connection in Array(connections.values) { connection.close() }
    }

    // MARK: Commits

    func scheduleRetry(_ fetch: DelayedFetch) { progressedFetches.append(fetch) }

    private func committed() {
        let fetches = progressedFetches
        progressedFetches = []
        for fetch in fetches { fetch.retry() }
        checkLoad()
    }

    /// Pauses or resumes reading from all clients, depending on how much data is waiting to be committed.
    func checkLoad() {
        let limit = configuration.limits.maximumUncommittedBytes
        if !isOverloaded, committer.outstandingBytes > limit {
            isOverloaded = true
        } else if isOverloaded, committer.outstandingBytes <= limit / 2 {
            isOverloaded = false
            for connection in Array(connections.values) { connection.resume() }
        }
    }
}
