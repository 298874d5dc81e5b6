import Logging
import OrchestraCore
import OrchestraGateway
import OrchestraWebSocket
import Synchronization

/// The connection to Discord's Gateway API, version 10. It reconnects, and resumes its session whenever it can.
///
/// Discord resets a bot's token after 1,000 new sessions in a day, so the connection never closes with code 1000 or
/// 1001, which would end the session.
final class DiscordConnection: Sendable {
    /// An event, and the session as it was when the event arrived.
    struct Dispatch: Sendable {
        var name: String
        var data: JSONValue
        var session: DiscordSession
    }

    private enum Opcode: Int {
        case dispatch = 0
        case heartbeat = 1
        case identify = 2
        case resume = 6
        case reconnect = 7
        case invalidSession = 9
        case hello = 10
        case heartbeatAcknowledgement = 11
    }

    private struct State {
        var session: DiscordSession?
        var awaitsAcknowledgement = false
        /// The number of connection attempts since Discord last confirmed a session.
        var failures = 0
        var nextIdentify = ContinuousClock.now
    }

    /// The intents for servers, their messages, and direct messages.
    private static let intents = 1 << 0 | 1 << 9 | 1 << 12
    private static let contentIntent = 1 << 15
    private static let resumableCloseCode = 4_000
    /// The number of failed attempts after which the session's server is presumed to be gone.
    private static let maximumResumeAttempts = 10
    /// The number of a day's sessions that are left unused, as a margin against a reset of the token.
    private static let reservedSessions = 20

    private let bot: Bot
    private let dispatches: DispatchBuffer
    private let state: Mutex<State>

    init(_ bot: Bot, resuming session: DiscordSession?, into dispatches: DispatchBuffer) {
        self.bot = bot
        self.dispatches = dispatches
        state = Mutex(State(session: session))
    }

    /// Stays connected until the task is cancelled.
    ///
    /// - Throws: `OrchestraError` with `badConfiguration` if Discord rejects the token or the intents.
    func run() async throws {
        while true {
            do {
                try await connect()
            } catch let closed as WebSocket.Closed {
                try Task.checkCancellation()
                try handle(closed)
            } catch let error as OrchestraError where error.code != .badConfiguration {
                bot.logger.warning("Cannot connect to Discord", metadata: ["error": "\(error)"])
            }
            let failures = state.withLock { state in
                state.failures += 1
                return state.failures
            }
            if failures > DiscordConnection.maximumResumeAttempts { discardSession() }
            var backoff = Backoff(minimum: .milliseconds(125), maximum: .seconds(64), failures: failures)
            try await Task.sleep(for: backoff.next())
        }
    }

    private func handle(_ closed: WebSocket.Closed) throws {
        switch closed.code {
        case 4_004: throw DiscordAPI.rejectedToken
        case 4_014:
            throw OrchestraError(
                .badConfiguration, "Discord does not allow this bot to read message content.",
                nextStep:
                    "Enable the Message Content intent in the Developer Portal, or unset extension.discord.content.intent."
            )
        case 4_010...4_013:
            throw OrchestraError(
                .badConfiguration, "Discord refused the connection with code \(closed.code): \(closed.reason)",
                nextStep: "Orchestra uses one shard of API version 10, which serves up to 2,500 servers.")
        case 4_003, 4_007, 4_009: discardSession()
        default: break
        }
        bot.logger.info("Reconnecting to Discord", metadata: ["code": "\(closed.code)", "reason": "\(closed.reason)"])
    }

    private func discardSession() {
        guard state.withLock({ $0.session.take() }) != nil else { return }
        bot.logger.warning("Cannot resume the Discord session. Messages sent before the next session starts are lost")
    }

    private func connect() async throws {
        let session = state.withLock { $0.session }
        let url = if let session { session.resumeURL } else { try await urlForNewSession() }
        guard bot.leadership.isCurrent else { return }
        let socket = try await WebSocket.connect(to: url + (url.hasSuffix("/") ? "" : "/") + "?v=10&encoding=json")
        try await withThrowingTaskGroup(of: Void.self) { group in
            defer { group.cancelAll() }
            while true {
                guard case .text(let text) = try await socket.receive(), let frame = try? JSONValue(parsing: text)
                else {
                    await close(socket, "The frame is not JSON.")
                    continue
                }
                switch frame["op"]?.integerValue.flatMap(Opcode.init) {
                case .hello:
                    let interval = max(frame["d"]?["heartbeat_interval"]?.integerValue ?? 41_250, 10)
                    group.addTask { try await self.sendHeartbeats(on: socket, every: .milliseconds(interval)) }
                    try await authenticate(on: socket, resuming: session)
                case .dispatch: if !accept(frame) { await close(socket, "Too many events are waiting.") }
                case .heartbeat: try await sendHeartbeat(on: socket)
                case .heartbeatAcknowledgement: state.withLock { $0.awaitsAcknowledgement = false }
                case .reconnect: await close(socket, "Discord asked for a new connection.")
                case .invalidSession:
                    if frame["d"] != true { discardSession() }
                    await close(socket, "The session is invalid.")
                case .identify, .resume, nil: break
                }
            }
        }
    }

    /// Waits until Discord allows a new session, and returns the URL to connect to.
    private func urlForNewSession() async throws -> String {
        // Discord allows one new session every five seconds.
        try await Task.sleep(until: state.withLock { $0.nextIdentify })
        let gateway = try await bot.api.send("GET /gateway/bot")
        if let limit = gateway["session_start_limit"], let remaining = limit["remaining"]?.integerValue,
            remaining <= DiscordConnection.reservedSessions
        {
            let delay = Duration.milliseconds(limit["reset_after"]?.integerValue ?? 0)
            bot.logger.error("The bot has nearly used its sessions for the day. Waiting for \(delay)")
            try await Task.sleep(for: delay)
        }
        return gateway["url"]?.stringValue ?? ""
    }

    private func authenticate(on socket: WebSocket, resuming session: DiscordSession?) async throws {
        let token = JSONValue.string(bot.settings.token)
        if let session {
            let data: JSONValue = [
                "token": token, "session_id": .string(session.id), "seq": .integer(session.sequence),
            ]
            return try await send(.resume, data, on: socket)
        }
        // Discord allows one new session every five seconds.
        state.withLock { $0.nextIdentify = .now + .seconds(5) }
        let intents = DiscordConnection.intents | (bot.settings.readsContent ? DiscordConnection.contentIntent : 0)
        let properties: JSONValue = ["os": "linux", "browser": "orchestra", "device": "orchestra"]
        try await send(.identify, ["token": token, "intents": .integer(intents), "properties": properties], on: socket)
    }

    /// Passes an event on. Returns `false` if there is no room for it, in which case resuming will replay it.
    private func accept(_ frame: JSONValue) -> Bool {
        let name = frame["t"]?.stringValue ?? ""
        let data = frame["d"] ?? .null
        var session = state.withLock { $0.session }
        if name == "READY" {
            session = DiscordSession(
                id: data["session_id"]?.stringValue ?? "", resumeURL: data["resume_gateway_url"]?.stringValue ?? "",
                botID: data["user"]?["id"]?.stringValue ?? "",
                applicationID: data["application"]?["id"]?.stringValue ?? "", sequence: 0)
        }
        guard var session else { return true }
        session.sequence = max(session.sequence, frame["s"]?.integerValue ?? 0)
        guard dispatches.append(Dispatch(name: name, data: data, session: session)) else { return false }
        state.withLock { $0.session = session }
        if name == "READY" || name == "RESUMED" {
            state.withLock { $0.failures = 0 }
            bot.logger.info(name == "READY" ? "Connected to Discord" : "Resumed the Discord session")
        }
        return true
    }

    private func sendHeartbeats(on socket: WebSocket, every interval: Duration) async throws {
        state.withLock { $0.awaitsAcknowledgement = false }
        // Discord requires a random delay before the first heartbeat.
        try await Task.sleep(for: interval * Double.random(in: 0...1))
        while !state.withLock({ $0.awaitsAcknowledgement }) {
            state.withLock { $0.awaitsAcknowledgement = true }
            try await sendHeartbeat(on: socket)
            // Discord must acknowledge the heartbeat before the next one is due.
            try await Task.sleep(for: interval)
        }
        await close(socket, "Discord did not acknowledge a heartbeat.")
    }

    private func sendHeartbeat(on socket: WebSocket) async throws {
        try await send(.heartbeat, state.withLock { $0.session.map { .integer($0.sequence) } } ?? .null, on: socket)
    }

    private func send(_ opcode: Opcode, _ data: JSONValue, on socket: WebSocket) async throws {
        let frame: JSONValue = ["op": .integer(opcode.rawValue), "d": data]
        try await socket.send(.text(frame.jsonText))
    }

    private func close(_ socket: WebSocket, _ reason: String) async {
        await socket.close(code: DiscordConnection.resumableCloseCode, reason: reason)
    }
}
