import OrchestraAvro
public import OrchestraCore

/// The result of a command that a turn sent to another grain with ``Turn/tell(_:to:key:replyTo:acrossTenants:)``.
public struct TellReply<C: GrainCommand>: Sendable {
    /// The id that `tell` returned.
    ///
    /// A grain that was deleted and recreated can receive replies to commands that it sent before the deletion. Compare
    /// this id to detect them.
    public let requestID: String
    /// The grain that received the command.
    public let from: GrainID
    /// The reply, or the code and message of the error from the last attempt. A failed command has no effect.
    public let result: Result<C.Reply, OrchestraError>
}

/// An `OnReply` declaration, which handles the results of commands that were sent with its name as `replyTo`.
///
/// ```swift
/// Command(PlaceOrder.self) { order, place, turn in
///     try turn.tell(Reserve(amount: place.amount), to: Stock.type, key: place.article, replyTo: "reserved")
///     return NoReply()
/// }
/// OnReply("reserved", to: Reserve.self) { order, reply, turn in
///     switch reply.result {
///     case .success: order.status = .reserved
///     case .failure(let error): order.status = .rejected(error.message)
///     }
/// }
/// ```
///
/// Each command produces exactly one reply or failure. A reply that arrives after the sender was deleted becomes a dead
/// letter with the code `notFound`. A handler that throws is retried like an event handler.
public struct ReplyHandler<G: Grain, C: GrainCommand>: Sendable {
    package var entry: HandlerEntry<G>

    /// Creates a synchronous reply handler.
    ///
    /// - Parameters:
    ///   - name: The name to pass as `replyTo` to ``Turn/tell(_:to:key:replyTo:acrossTenants:)``. Keep it stable
    ///     across deployments, because replies can be in flight during a restart.
    ///   - command: The type of command whose replies the handler receives.
    ///   - body: The handler. It must not block its thread. Its timeout is 2 seconds, including retries.
    public init(
        _ name: String, to command: C.Type,
        _ body: @escaping @Sendable (inout G, TellReply<C>, inout Turn) throws -> Void
    ) where G.TurnContext == Turn {
        entry = HandlerEntry(
            content: .turn(
                .reply(name), command: C.name,
                .immediate { grain, payload, turn in
                    try body(&grain, tellReply(payload), &turn)
                    return nil
                }))
    }

    /// Creates an asynchronous reply handler. Its timeout is 2 seconds, including retries.
    public init(
        _ name: String, to command: C.Type,
        _ body: @escaping @Sendable (inout G, TellReply<C>, inout Turn) async throws -> Void
    ) where G.TurnContext == Turn {
        entry = HandlerEntry(
            content: .turn(
                .reply(name), command: C.name,
                .suspending { grain, payload, turn in
                    try await body(&grain, tellReply(payload), &turn)
                    return nil
                }))
    }
}

extension HandlerEntry where G.TurnContext == Turn {
    /// Returns a handler that receives the encoded replies to commands and queries of any type.
    package static func answers(
        _ name: String, _ body: @escaping @Sendable (inout G, CommandReply, inout Turn) async throws -> Void
    ) -> HandlerEntry {
        HandlerEntry(
            content: .turn(
                .reply(name), command: "",
                .suspending { grain, payload, turn in
                    guard case .reply(let answer) = payload else { return nil }
                    try await body(&grain, answer, &turn)
                    return nil
                }))
    }
}

private func tellReply<C: GrainCommand>(_ payload: TurnPayload) throws(OrchestraError) -> TellReply<C> {
    guard case .reply(let answer) = payload else {
        throw OrchestraError(.internalError, "The reply handler for \(C.name) received unexpected input: \(payload).")
    }
    let result: Result<C.Reply, OrchestraError>
    switch answer.outcome {
    case .success(let bytes): result = .success(try MessageCoding.decodeReply(C.Reply.self, to: C.name, from: bytes))
    case .failure(let error): result = .failure(error)
    }
    return TellReply(requestID: answer.requestID, from: answer.from, result: result)
}
