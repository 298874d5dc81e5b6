import Logging
import NIOCore
import OrchestraCore
import Synchronization

/// Manages a node's outgoing and incoming grain calls.
///
/// Callers add their calls to an inbox under a lock, and wake the event loop once per batch. On the event loop, each
/// call gets an ID and waits in order for a writable connection. Many calls then go out in a single write. One table
/// tracks the deadlines of both queued and sent calls.
///
/// This class is `@unchecked Sendable` because its mutable state is confined to the event loop. The exceptions are
/// `inbox`, which has its own lock, and `handler` and `refusal`, which are set before the network starts.
final class CallHub: ConnectionUser, @unchecked Sendable {
    private struct Inbox {
        var calls: [OutgoingCall] = []
        var cancelled: [OutgoingCall] = []
        var isScheduled = false
        var isClosed = false
    }

    let table: ConnectionTable
    /// The handler for incoming calls, or `nil` on a node that only makes calls.
    var handler: (any GrainCallHandler)?
    /// Authorizes a call from a node that is not a silo. Returns the error to reject it with, or `nil` to allow it.
    var refusal: @Sendable (GrainCallRequest, NodeRole) -> OrchestraError? = { _, _ in nil }
    /// Counts and limits the incoming calls in progress.
    let work: ConcurrencyLimiter
    /// Starts the tasks that handle incoming calls.
    let tasks: EventLoopTasks
    private(set) var isDraining = false

    private let inbox = Mutex(Inbox())
    private var calls = CallTable<OutgoingCall>()
    private var links: [HostAndPort: CallLink] = [:]
    private var sessions: [ObjectIdentifier: CallSession] = [:]
    private var deadlineTimer: (at: UInt64, timer: Scheduled<Void>)?
    /// The end of the pause that follows a sweep for expired calls.
    private var earliestSweep = NIODeadline.distantPast
    private var finished: [(call: OutgoingCall, result: Result<GrainCallReply, OrchestraError>)] = []

    init(table: ConnectionTable) {
        self.table = table
        tasks = EventLoopTasks(table.eventLoop)
        work = ConcurrencyLimiter(maximumCount: table.limits.maximumCalls, maximumBytes: table.limits.maximumCallBytes)
    }

    var limits: TransportLimits { table.limits }

    // MARK: Callable from any thread

    /// Queues a call, or fails it immediately if the node is shutting down.
    func submit(_ call: OutgoingCall) {
        let isAccepted = enqueue { inbox in
            guard !inbox.isClosed else { return false }
            inbox.calls.append(call)
            return true
        }
        guard !isAccepted else { return }
        call.link.work.release(for: call.request)
        call.continuation?.resume(returning: .failure(call.failure(.unavailable, "this node is shutting down")))
    }

    func cancel(_ call: OutgoingCall) {
        _ = enqueue { inbox in
            guard !inbox.isClosed else { return false }
            inbox.cancelled.append(call)
            return true
        }
    }

    func add(_ link: CallLink) {
        table.eventLoop.execute {
            self.links[link.peer] = link
            if link.isUnused { link.use(self.session(for: link)) }
        }
    }

    /// Rejects all calls that are submitted from now on.
    func closeInbox() {
        inbox.withLock { $0.isClosed = true }
    }

    /// Closes the links and fails their pending calls.
    func closeLinks(_ closing: [CallLink]) async {
        await table.eventLoop.runUnlessShutDown {
            self.processInbox()
            for link in closing {
                link.close()
                self.links[link.peer] = nil
                let left = self.calls.removeAll { $0.link === link }
                for call in left {
                    self.finish(call, .failure(call.failure(.unavailable, "this node is shutting down")))
                }
            }
            self.resumeFinished()
        }
    }

    private func enqueue(_ append: (inout Inbox) -> Bool) -> Bool {
        var mustWake = false
        let isAccepted = inbox.withLock { inbox in
            guard append(&inbox) else { return false }
            mustWake = !inbox.isScheduled
            inbox.isScheduled = true
            return true
        }
        if mustWake { table.eventLoop.execute { self.processInbox() } }
        return isAccepted
    }

    // MARK: Outgoing calls

    private func processInbox() {
        let (submitted, cancelled) = inbox.withLock { inbox in
            defer {
                inbox.calls = []
                inbox.cancelled = []
                inbox.isScheduled = false
            }
            return (inbox.calls, inbox.cancelled)
        }
        for call in cancelled { processCancellation(call) }
        var touched: [CallLink] = []
        for call in submitted {
            if call.isCancelled {
                finish(call, .failure(call.failure(.unavailable, "the caller cancelled it")))
            } else if call.link.isClosed {
                finish(call, .failure(call.failure(.unavailable, "this node is shutting down")))
            } else if call.allowsAnyPeer, call.link.session == nil {
                reroute(call)
            } else {
                let id = calls.insert(call, deadline: call.deadline.uptimeNanoseconds)
                call.id = id
                call.link.enqueue(id)
                if touched.last !== call.link { touched.append(call.link) }
            }
        }
        table.dialed.count(calls: submitted.count, overloaded: 0)
        for link in touched { sendWaiting(of: link) }
        resumeFinished()
        watchDeadlines()
    }

    private func processCancellation(_ call: OutgoingCall) {
        call.isCancelled = true
        guard let id = call.id, calls.remove(id) != nil else { return }
        call.session?.cancel(id)
        finish(call, .failure(call.failure(.unavailable, "the caller cancelled it")))
    }

    private func reroute(_ call: OutgoingCall) {
        call.needsRerouting = true
        finish(call, .failure(call.loss("\(call.link.peer) disconnected")))
    }

    /// Reroutes the unsent calls that any peer can handle, so that they do not wait for a disconnected peer.
    func rerouteWaiting(of link: CallLink) {
        for call in calls.removeAll(where: { $0.link === link && $0.allowsAnyPeer && !$0.isSent }) { reroute(call) }
        resumeFinished()
    }

    /// Writes the link's queued calls for as long as its connection is writable.
    func sendWaiting(of link: CallLink) {
        guard let session = link.session, link.hasWaiting else { return }
        let now = NIODeadline.now()
        while session.connection.isWritable, let id = link.nextWaiting() {
            guard let call = calls[id] else { continue }
            let peer = session.peer.identity
            if let expected = call.expecting, expected != peer.nodeID {
                _ = calls.remove(id)
                let reason = "\(expected) was expected at \(link.peer), but \(peer) responded"
                finish(call, .failure(call.failure(.unavailable, reason)))
                continue
            }
            call.session = session
            session.send(call.request, id: id, timeLeft: Duration(call.deadline - now))
        }
        session.connection.flush()
        resumeFinished()
    }

    /// Completes a call with its response.
    ///
    /// - Parameter session: The session that received the response. It can only complete calls that it sent.
    func received(_ result: Result<GrainCallReply, OrchestraError>, id: UInt64, on session: CallSession) {
        guard let call = calls[id], call.session === session else { return }
        _ = calls.remove(id)
        finish(call, result)
    }

    private func finish(_ call: OutgoingCall, _ result: Result<GrainCallReply, OrchestraError>) {
        call.id = nil
        finished.append((call, result))
        // This must come last, because it can close the session. No later event would then resume the caller.
        call.session?.callEnded()
    }

    /// Releases the capacity of all finished calls, then resumes their callers.
    ///
    /// The order ensures that capacity is available for a caller's next call.
    func resumeFinished() {
        guard !finished.isEmpty else { return }
        let ended = finished
        finished.removeAll(keepingCapacity: true)
        for (call, _) in ended { call.link.work.release(for: call.request) }
        for (call, result) in ended {
            call.continuation?.resume(returning: result)
            call.continuation = nil
            call.session = nil
        }
    }

    private func watchDeadlines() {
        let earliest = max(calls.earliestDeadline, earliestSweep.uptimeNanoseconds)
        guard earliest < deadlineTimer?.at ?? .max else { return }
        deadlineTimer?.timer.cancel()
        let timer = table.eventLoop.scheduleTask(deadline: .uptimeNanoseconds(earliest)) {
            self.deadlineTimer = nil
            self.expire(now: .now())
        }
        deadlineTimer = (earliest, timer)
    }

    private func expire(now: NIODeadline) {
        for call in calls.removeExpired(at: now.uptimeNanoseconds) {
            if let id = call.id { call.session?.cancel(id) }
            finish(call, .failure(call.link.timeoutError(of: call)))
        }
        // Remove the IDs of calls that expired in the queue. Without a connection, nothing else removes them.
        for link in links.values { link.pruneWaiting { calls[$0] == nil } }
        earliestSweep = now + TimeAmount(.minimumSweepInterval(itemCount: calls.count))
        resumeFinished()
        watchDeadlines()
    }

    // MARK: Connections

    func refusal(of peer: RemoteNode) -> WireError? {
        isDraining ? WireError(.leaving, "\(table.settings.identity) is shutting down") : nil
    }

    func opened(_ connection: Connection, _ peer: RemoteNode) -> any ConnectionSession {
        let session = CallSession(hub: self, connection: connection, peer: peer)
        sessions[ObjectIdentifier(session)] = session
        table.logger.debug(
            "Opened a call connection",
            metadata: ["node": "\(peer)", "dialed": "\(connection.isDialer ? "by this node" : "by the peer")"])
        for link in links.values where link.matches(connection, peer) { link.use(session) }
        return session
    }

    /// Returns an open session that the link can use without dialing, such as one that the peer dialed.
    func session(for link: CallLink) -> CallSession? {
        sessions.values.first { link.matches($0.connection, $0.peer) && $0.connection.isOpen && !$0.isLeaving }
    }

    func ended(_ session: CallSession, _ end: ConnectionEnd) {
        guard sessions.removeValue(forKey: ObjectIdentifier(session)) != nil else { return }
        let sent = calls.removeAll { $0.session === session }
        for call in sent {
            finish(call, .failure(call.loss("the connection to \(call.link.peer) closed (\(end))")))
        }
        resumeFinished()
        for link in session.links { link.sessionEnded(session, end, interruptedCalls: sent.count) }
    }

    // MARK: Draining incoming calls

    /// Rejects new calls and connections, then waits for the calls in progress, up to the drain timeout.
    func drain() async {
        await table.eventLoop.runUnlessShutDown {
            self.isDraining = true
            for session in self.sessions.values { session.beginDraining() }
        }
        if await !work.waitUntilIdle(within: limits.drainTimeout) {
            table.logger.warning(
                "Shutdown interrupted calls in progress",
                metadata: ["calls": "\(work.count)", "after": "\(limits.drainTimeout)"])
        }
    }
}
