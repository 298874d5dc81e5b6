import Logging
import NIOCore
import OrchestraCore

/// Carries grain calls in both directions over one open connection.
///
/// The session writes outgoing calls and reads their responses. It responds to an incoming call inline if the handler
/// can produce the response without waiting. Other incoming calls wait in the handler's queues or run in tasks.
/// Responses are batched into one write per event loop iteration.
///
/// This class is `@unchecked Sendable` because its mutable state is confined to the node's event loop, where those
/// tasks also run.
final class CallSession: ConnectionSession, @unchecked Sendable {
    private enum Phase {
        /// Next states: draining, ended.
        case serving
        /// The session rejects new incoming calls and closes after the last response. Next state: ended.
        case draining
        /// The terminal state.
        case ended
    }

    private struct RunningCall {
        var cancel: @Sendable () -> Void
        var request: GrainCallRequest
        var deadline: NIODeadline
    }

    private struct Response {
        var id: UInt64
        var result: Result<GrainCallReply, OrchestraError>
    }

    let connection: Connection
    let peer: RemoteNode
    /// Whether the peer has stopped accepting calls on this connection.
    private(set) var isLeaving = false
    /// The links that send their calls over this session.
    private(set) var links: [CallLink] = []
    private let hub: CallHub
    private var phase = Phase.serving
    /// The incoming calls in progress, by call ID.
    private var running: [UInt64: RunningCall] = [:]
    /// The number of outgoing calls that are waiting for a response.
    private var pendingCallCount = 0
    private var accepted = 0
    private var overloaded = 0
    private var receivedResponse = false
    private var isFlushScheduled = false

    init(hub: CallHub, connection: Connection, peer: RemoteNode) {
        self.hub = hub
        self.connection = connection
        self.peer = peer
    }

    private var identity: NodeIdentity { hub.table.settings.identity }
    private var limits: TransportLimits { hub.limits }

    // MARK: Outgoing calls

    func add(_ link: CallLink) {
        if !links.contains(where: { $0 === link }) { links.append(link) }
    }

    func send(_ request: GrainCallRequest, id: UInt64, timeLeft: Duration) {
        pendingCallCount += 1
        connection.append { CallCodec.write(request, id: id, timeLeft: timeLeft, to: &$0) }
    }

    func cancel(_ id: UInt64) {
        connection.append { CallCodec.writeCancel(id: id, to: &$0) }
        connection.flush()
    }

    func callEnded() {
        pendingCallCount -= 1
        if phase == .draining { closeIfDrained() }
    }

    // MARK: Frames

    let isPaused = false

    func received(_ frame: Frame) throws(WireError) {
        switch frame.kind {
        case .request:
            let (id, request) = try CallCodec.readRequest(frame)
            guard running[id] == nil else {
                throw WireError(.malformed, "call ID \(id) is already used by a call in progress")
            }
            if peer.identity.role != .silo, let refusal = hub.refusal(request, peer.identity.role) {
                connection.append { CallCodec.write(refusal, id: id, to: &$0) }
            } else if let response = replyImmediately(request) {
                accepted += 1
                connection.append { self.write(Response(id: id, result: response), to: &$0) }
            } else if let refusal = begin(request, id: id) {
                if refusal.code == .overloaded { overloaded += 1 }
                connection.append { CallCodec.write(refusal, id: id, to: &$0) }
            } else {
                accepted += 1
            }
        case .cancel:
            guard let call = running.removeValue(forKey: try CallCodec.readCancel(frame)) else { return }
            call.cancel()
            hub.table.accepted.countAbandoned(1)
            closeIfDrained()
        case .reply:
            let (id, reply) = try CallCodec.readReply(frame)
            receivedResponse = true
            hub.received(.success(reply), id: id, on: self)
        case .error:
            let (id, error) = try CallCodec.readError(frame)
            receivedResponse = true
            hub.received(.failure(error), id: id, on: self)
        case .goAway:
            isLeaving = true
            for link in links { link.sessionIsLeaving(self) }
        case .hello, .proof, .welcome, .refusal, .ping, .pong, .message:
            throw WireError(.badKind, "unexpected \(frame.kind) frame on a call connection")
        }
    }

    func readCompleted() {
        hub.table.accepted.count(calls: accepted, overloaded: overloaded)
        accepted = 0
        overloaded = 0
        if receivedResponse {
            receivedResponse = false
            for link in links { link.resetBackoff() }
            hub.resumeFinished()
        }
    }

    func becameWritable() {
        for link in links where link.session === self { hub.sendWaiting(of: link) }
    }

    // MARK: Incoming calls

    /// Handles a call inline. Returns `nil` if the call has to wait.
    private func replyImmediately(_ request: GrainCallRequest) -> Result<GrainCallReply, OrchestraError>? {
        guard phase == .serving, let handler = hub.handler else { return nil }
        return hub.tasks.executor.watched {
            do throws(OrchestraError) {
                return try handler.replyImmediately(request).map { .success($0) }
            } catch {
                return .failure(error)
            }
        }
    }

    /// Starts an incoming call. Returns the error to reject it with, or `nil` if the call was accepted.
    private func begin(_ request: GrainCallRequest, id: UInt64) -> OrchestraError? {
        guard let handler = hub.handler else {
            return OrchestraError(.unavailable, "The \(identity) does not handle calls.", nextStep: "Call a silo.")
        }
        guard phase == .serving else {
            return OrchestraError(.unavailable, "The \(identity) is shutting down.", nextStep: "Retry after a moment.")
        }
        guard running.count < limits.maximumCallsPerConnection, hub.work.acquire(for: request) else {
            return OrchestraError(
                .overloaded,
                "The \(identity) has \(hub.work.count) calls in progress, \(running.count) of them on this connection.",
                nextStep: "Retry after a moment.")
        }
        let cancelQueued = handler.enqueue(request) { [self] result in
            if let result { return deliver(Response(id: id, result: result), to: request) }
            guard var call = running[id] else { return hub.work.release(for: request) }
            call.request.timeLeft = .nanoseconds((call.deadline - .now()).nanoseconds)
            running[id]?.cancel = beginTask(call.request, id: id, handler)
        }
        running[id] = RunningCall(
            cancel: cancelQueued ?? beginTask(request, id: id, handler), request: request,
            deadline: .now() + TimeAmount(request.timeLeft))
        return nil
    }

    /// Runs the handler in a new task, and returns a closure that cancels the task.
    private func beginTask(_ request: GrainCallRequest, id: UInt64, _ handler: any GrainCallHandler)
        -> @Sendable () -> Void
    {
        // A whole batch waits for the read of a turn, so a read does not wait for the other calls of its tenant.
        let task = hub.tasks.begin(for: request.kind == .read ? nil : request.capacityHolder) { _ in
            let result: Result<GrainCallReply, OrchestraError>
            do throws(OrchestraError) {
                result = .success(try await handler.handle(request))
            } catch {
                result = .failure(error)
            }
            self.deliver(Response(id: id, result: result), to: request)
        }
        return { task.cancel() }
    }

    /// Queues a response. Responses that become ready together share one write.
    private func deliver(_ response: Response, to request: GrainCallRequest) {
        hub.table.eventLoop.preconditionInEventLoop()
        hub.work.release(for: request)
        guard running.removeValue(forKey: response.id) != nil else { return }
        connection.append { self.write(response, to: &$0) }
        if !exchange(&isFlushScheduled, with: true) { hub.table.eventLoop.execute { self.flushResponses() } }
    }

    private func flushResponses() {
        isFlushScheduled = false
        guard phase != .ended else { return }
        connection.flush()
        closeIfDrained()
    }

    private func write(_ response: Response, to buffer: inout ByteBuffer) {
        switch response.result {
        case .success(let reply) where reply.payload.count > limits.maximumFrameLength - 64:
            let error = OrchestraError(
                .tooLarge,
                "The reply is \(reply.payload.count) bytes, but the limit is \(limits.maximumFrameLength - 64) bytes.",
                nextStep: "Request less data per call.")
            CallCodec.write(error, id: response.id, to: &buffer)
        case .success(let reply):
            CallCodec.write(reply, id: response.id, to: &buffer)
        case .failure(let error):
            CallCodec.write(error, id: response.id, to: &buffer)
        }
    }

    func tick(at now: NIODeadline) {
        abandon("its deadline passed", .deadlineExceeded) { $0.deadline <= now }
    }

    /// Cancels the matching incoming calls and responds to each with an error.
    private func abandon(
        _ reason: String, _ code: OrchestraError.Code, where isAbandoned: (RunningCall) -> Bool
    ) {
        let abandoned = running.filter { isAbandoned($0.value) }
        guard !abandoned.isEmpty else { return }
        for (id, call) in abandoned {
            running[id] = nil
            call.cancel()
            let code = call.request.kind == .command ? OrchestraError.Code.outcomeUnknown : code
            let error = OrchestraError(
                code, "The call to \(call.request.method) on \(call.request.grain) was abandoned because \(reason).",
                nextStep: "Retry the call. For a command, use the same request ID.")
            connection.append { CallCodec.write(error, id: id, to: &$0) }
        }
        hub.table.accepted.countAbandoned(abandoned.count)
        connection.flush()
        closeIfDrained()
    }

    // MARK: Closing

    func beginDraining() {
        guard phase == .serving else { return }
        phase = .draining
        connection.append { $0.writeFrame(.goAway) }
        abandon("\(identity) is shutting down", .unavailable) { $0.request.newerThan != nil }
        connection.flush()
        closeIfDrained()
    }

    private func closeIfDrained() {
        guard phase == .draining, running.isEmpty, !isFlushScheduled, pendingCallCount <= 0 else { return }
        connection.close("this node is shutting down")
    }

    func ended(_ end: ConnectionEnd) {
        guard phase != .ended else { return }
        phase = .ended
        hub.table.accepted.countAbandoned(running.count)
        for call in exchange(&running, with: [:]).values { call.cancel() }
        hub.ended(self, end)
        links = []
    }
}
