import HTTPTypes
import Logging
import OrchestraCore
import OrchestraTransport
import OrchestraWebSocket
import ServiceLifecycle
import Synchronization

/// One client's connection to `/v1/ws`. The guide `docs/reference/websocket.md` describes the protocol.
///
/// Requests are handled one at a time, in order. A request that follows something starts a stream, which has its own
/// task. The connection has no state that a client needs in order to resume.
final class SocketConnection: Sendable {
    private typealias Frame = API.Socket.Frame

    private static let maximumStreams = 100
    /// The size up to which a message counts toward no limit, in bytes. A stream keeps its request, so only such a
    /// message can start one.
    private static let smallMessageSize = 4 << 10
    private static let credentialCheckInterval = Duration.seconds(5)

    private let socket: WebSocket
    private let context: Routes.Context
    private let services: UserServices
    private let limits: SocketLimits
    /// The signal that stops each open stream, keyed by the id of the request that started it.
    private let streams = Mutex<[String: OneShot<Void>]>([:])

    init(socket: WebSocket, context: Routes.Context, services: UserServices, limits: SocketLimits) {
        self.socket = socket
        self.context = context
        self.services = services
        self.limits = limits
    }

    /// Serves the connection until it closes.
    func run() async {
        let tenant = context.caller.homeTenant
        await withDiscardingTaskGroup { group in
            group.addTask { await self.closeWhenNecessary() }
            while let message = try? await socket.receive(), await checkCredential() {
                let stream = await handleInTurn(message)
                if let stream { group.addTask { await tenant.withOwnThreads { await stream() } } }
            }
            group.cancelAll()
        }
    }

    /// Closes the connection when its credential ends or the gateway shuts down.
    private func closeWhenNecessary() async {
        try? await cancelWhenGracefulShutdown {
            // Poll, so that an idle connection also closes after its key is revoked.
            while await self.checkCredential() { try await Task.sleep(for: SocketConnection.credentialCheckInterval) }
        }
        await socket.close(
            code: 1_012, reason: "This gateway is shutting down. Reconnect and resume from your cursors.")
    }

    private func checkCredential() async -> Bool {
        if context.scope.isStillAdmitted { return true }
        await socket.close(code: 1_008, reason: "The credential was revoked or has expired.")
        return false
    }

    /// Handles a message on its tenant's threads. A large message counts toward the limits, and waits for its turn.
    private func handleInTurn(_ message: WebSocket.Message) async -> (@Sendable () async -> Void)? {
        let tenant = context.caller.homeTenant
        let size = message.size
        guard size > SocketConnection.smallMessageSize else {
            return await tenant.withOwnThreads { await handle(message) }
        }
        guard limits.bufferedInput.acquire(size, for: context.holder) else {
            await socket.close(code: 1_013, reason: "Too many large messages are waiting. Reconnect and try again.")
            return nil
        }
        defer { limits.bufferedInput.release(size, for: context.holder) }
        // The wait fails only if the task is cancelled, which also ends the receive loop.
        return try? await limits.largeMessages.run(for: tenant, user: context.holder.name) {
            guard await checkCredential() else { return nil }
            return await tenant.withOwnThreads { await handle(message) }
        }
    }

    /// Responds to a request. If the request starts a stream, the result runs that stream.
    private func handle(_ message: WebSocket.Message) async -> (@Sendable () async -> Void)? {
        var id: String?
        do {
            let members = try SocketRequest.members(of: message)
            id = members["id"]?.stringValue.flatMap { (1...128).contains($0.utf8.count) ? $0 : nil }
            guard let id else {
                throw Problem.invalid("The request has no valid \"id\".", "Add a string of 1 to 128 bytes.")
            }
            guard streams.withLock({ $0[id] == nil }) else {
                throw OrchestraError(.conflict, "An open stream has this id.", nextStep: "Give each request a new id.")
            }
            let user = GatewayUser(context.scope, services, rateName: context.holder.name)
            switch try await services.bodies.admit(context, { try await SocketRequest(members, user: user).perform() })
            {
            case .result(let data): try await send(Frame(type: .result, id: id, data: data.json))
            case .unfollow(let stream):
                _ = streams.withLock { $0[stream] }?.resolve(())
                try await send(Frame(type: .result, id: id, data: API.Empty().json))
            case .stream(let data, let slotCount, let stream):
                guard message.size <= SocketConnection.smallMessageSize else {
                    throw Problem.invalid(
                        "A request that starts a stream can have at most \(SocketConnection.smallMessageSize) bytes.",
                        "Send the id and the cursor unchanged.")
                }
                return try await open(stream, id: id, slotCount: slotCount, result: data.json)
            }
        } catch {
            // Sending fails only if the connection has ended, which also ends the receive loop.
            try? await send(Frame(type: .error, id: id, error: describe(error)))
        }
        return nil
    }

    private func open(_ stream: @escaping SocketStream, id: String, slotCount: Int, result: JSONValue) async throws
        -> @Sendable () async -> Void
    {
        guard streams.withLock({ $0.count }) < SocketConnection.maximumStreams else {
            throw OrchestraError(
                .overloaded, "A connection can have at most \(SocketConnection.maximumStreams) streams.",
                nextStep: "Stop a stream with unfollow.")
        }
        let slot = try StreamSlot(limits.streams, context.holder, count: slotCount)
        let stop = OneShot<Void>()
        try await send(Frame(type: .result, id: id, data: result))
        streams.withLock { $0[id] = stop }
        return {
            defer { withExtendedLifetime(slot) {} }
            let failure = await self.forward(stream, id: id, until: stop)
            self.streams.withLock { $0[id] = nil }
            // Sending fails only if the connection has ended.
            try? await self.send(Frame(type: failure == nil ? .end : .error, id: id, error: failure.map(self.describe)))
        }
    }

    /// Sends a stream's events until it ends or is stopped, and returns its error if it failed.
    private func forward(_ stream: @escaping SocketStream, id: String, until stop: OneShot<Void>) async -> (any Error)?
    {
        await withTaskGroup(of: (any Error)?.self) { group in
            group.addTask {
                do {
                    try await stream { event in
                        try Task.checkCancellation()
                        try await self.send(
                            Frame(type: .event, id: id, event: event.name, cursor: event.cursor, data: event.data))
                    }
                    return nil
                } catch {
                    return error
                }
            }
            group.addTask {
                await stop.value(ifCancelled: ())
                return nil
            }
            defer { group.cancelAll() }
            return await group.next() ?? nil
        }
    }

    private func send(_ frame: Frame) async throws {
        guard await checkCredential() else { throw CancellationError() }
        let text = frame.json.jsonText
        guard limits.unsentBytes.acquire(text.utf8.count, for: context.holder) else {
            await socket.close(code: 1_013, reason: "Too much data is unread. Reconnect and resume from your cursors.")
            throw CancellationError()
        }
        defer { limits.unsentBytes.release(text.utf8.count, for: context.holder) }
        try await socket.send(.text(text))
    }

    private func describe(_ error: any Error) -> API.Socket.Failure {
        var problem =
            error as? Problem ?? (error as? OrchestraError).map { Problem($0) }
            ?? Problem(
                .internalServerError, code: "internalError", detail: "The request failed because of an internal error.")
        if problem.isInternal, !services.access.isOpen {
            services.logger.debug("A WebSocket request failed", metadata: ["error": "\(problem.detail)"])
            problem.detail = "The cluster cannot handle this request right now."
            problem.nextStep = "Retry in a moment."
        }
        return API.Socket.Failure(code: problem.code, message: problem.shownDetail, nextStep: problem.nextStep)
    }
}

extension WebSocket.Message {
    /// The size of the payload, in bytes.
    fileprivate var size: Int {
        switch self {
        case .text(let text): text.utf8.count
        case .binary(let bytes): bytes.count
        }
    }
}
