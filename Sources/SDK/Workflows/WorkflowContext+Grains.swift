public import OrchestraAvro
import OrchestraCore
public import OrchestraGrains
import OrchestraRecords

/// Steps that use grains and streams.
///
/// Keys often come from a caller's input, so each key gets the prefix of the workflow's tenant unless the step sets
/// `acrossTenants`.
extension WorkflowContext {
    /// Sends a command to a grain and waits for its reply. The command runs exactly once.
    ///
    /// - Parameters:
    ///   - grain: The grain's type.
    ///   - key: The grain's key, 1 to 512 bytes.
    ///   - command: The command to send.
    ///   - step: The step's name.
    ///   - time: The timeout for the reply. The command may still run after it. The default is 5 minutes.
    ///   - acrossTenants: Pass `true` to use the key unchanged. By default, the key gets the tenant's prefix.
    /// - Returns: The grain's reply.
    /// - Throws: `OrchestraError` with the error of the handler's last attempt, or with `stepTimedOut` at the timeout.
    public func send<G: Grain, C: GrainCommand>(
        _ grain: G.Type, key: String, _ command: C, step: String, timeout time: Duration = .seconds(300),
        acrossTenants: Bool = false
    ) async throws -> C.Reply {
        let request = StepRequest(step, kind: .command, target: "\(G.type)/\(key) \(C.name)", timeout: time)
        return try await value(
            tell(
                command, name: C.name, type: G.type, key: key, acrossTenants: acrossTenants, request: request,
                wantsReply: true))
    }

    /// Sends a command to a grain without waiting for a reply. The command runs exactly once.
    ///
    /// - Parameters:
    ///   - grain: The grain's type.
    ///   - key: The grain's key, 1 to 512 bytes.
    ///   - command: The command to send.
    ///   - step: The step's name.
    ///   - acrossTenants: Pass `true` to use the key unchanged. By default, the key gets the tenant's prefix.
    public func tell<G: Grain, C: GrainCommand>(
        _ grain: G.Type, key: String, _ command: C, step: String, acrossTenants: Bool = false
    ) async throws {
        let request = StepRequest(step, kind: .message, target: "\(G.type)/\(key) \(C.name)")
        _ = try await perform(
            tell(
                command, name: C.name, type: G.type, key: key, acrossTenants: acrossTenants, request: request,
                wantsReply: false))
    }

    /// Queries a grain's committed state.
    ///
    /// - Parameters:
    ///   - grain: The grain's type.
    ///   - key: The grain's key, 1 to 512 bytes.
    ///   - query: The query to send.
    ///   - step: The step's name.
    ///   - time: The timeout. The default is 5 minutes.
    ///   - acrossTenants: Pass `true` to use the key unchanged. By default, the key gets the tenant's prefix.
    /// - Returns: The grain's reply.
    /// - Throws: `OrchestraError` with the handler's error, or with `stepTimedOut` at the timeout.
    public func query<G: Grain, Q: GrainQuery>(
        _ grain: G.Type, key: String, _ query: Q, step: String, timeout time: Duration = .seconds(300),
        acrossTenants: Bool = false
    ) async throws -> Q.Reply {
        let request = StepRequest(step, kind: .query, target: "\(G.type)/\(key) \(Q.name)", timeout: time)
        return try await value(
            tell(
                query, name: Q.name, type: G.type, key: key, acrossTenants: acrossTenants, request: request,
                wantsReply: true))
    }

    /// Publishes an event to a stream.
    ///
    /// - Parameters:
    ///   - event: The event to publish.
    ///   - stream: A stream that a grain of the application handles with `On` or declares with `Publishes`.
    ///   - key: The key of the grain that the event concerns, 1 to 512 bytes.
    ///   - step: The step's name.
    ///   - acrossTenants: Pass `true` to use the key unchanged. By default, the key gets the tenant's prefix.
    public func publish<Event: StreamRecord>(
        _ event: Event, to stream: StreamName<Event>, key: String, step: String, acrossTenants: Bool = false
    ) async throws {
        var writer = AvroWriter()
        event.write(to: &writer)
        let request = StepRequest(
            step, kind: .event, target: "\(stream.topic)/\(key)", input: StepRequest.digest(of: writer.bytes))
        _ = try await perform(
            StepCommand(
                // A new schema version encodes the same event differently, so only forks and resets compare it.
                request, isSame: { _ in true },
                act: { turn, _ in
                    try turn.publish(event, to: stream, key: key, acrossTenants: acrossTenants)
                    return ""
                }))
    }

    /// Publishes a value to an external topic, in the transaction that journals the step.
    ///
    /// - Parameters:
    ///   - value: The record's value.
    ///   - topic: The topic. The application must list `.publish(to:)` for it in its `topics`.
    ///   - key: The record's key, which selects the partition. It does not get the tenant's prefix.
    ///   - step: The step's name.
    /// - Throws: `OrchestraError` with `badConfiguration` if the application does not list the topic, or with
    ///   `tooLarge` if the record exceeds 900 KiB.
    public func publish<Value>(_ value: Value, to topic: ExternalTopic<Value>, key: String, step: String) async throws {
        let name = topic.name
        let bytes = try topic.encode(value)
        let request = StepRequest(step, kind: .event, target: "\(name)/\(key)", input: StepRequest.digest(of: bytes))
        _ = try await perform(
            StepCommand(
                request, isSame: { _ in true },
                act: { turn, _ in
                    try turn.publish(bytes, toExternalTopic: name, key: key)
                    return ""
                }))
    }

    private func tell(
        _ message: some Codable & Sendable, name: String, type: GrainType, key: String, acrossTenants: Bool,
        request: StepRequest,
        wantsReply: Bool
    ) throws -> StepCommand {
        let payload = try CanonicalJSON.encode(message)
        let request = request.with(String(decoding: payload, as: UTF8.self))
        return StepCommand(request, sameAs: message) { turn, number in
            try turn.tell(
                name, payload, to: GrainID(type: type, key: turn.resolve(key, acrossTenants: acrossTenants)),
                requestID: "\(turn.grain)#\(number)",
                replyTo: wantsReply ? WorkflowGrain.stepReply : nil)
            return wantsReply ? nil : ""
        }
    }
}
