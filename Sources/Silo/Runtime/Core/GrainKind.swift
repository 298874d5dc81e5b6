package import OrchestraAvro
package import OrchestraCore
package import OrchestraGrains
package import OrchestraRecords

/// A type-erased grain type and its handlers.
package protocol GrainKind: Sendable {
    var type: GrainType { get }
    var commands: [String] { get }
    var queries: [String] { get }
    var gate: AccessGate { get }

    func initial() -> any Grain
    /// Returns whether the handler runs without suspending, or `nil` if there is no such handler.
    func runsImmediately(_ handler: HandlerName) -> Bool?
    func hasQuery(_ name: String) -> Bool
    func answer(_ query: String, _ payload: Bytes, from grain: any Grain, context: QueryContext) throws -> Bytes
}

/// A grain type whose state is stored in the changelog.
package protocol DurableKind: GrainKind {
    var environment: TurnEnvironment { get }
    /// The streams whose records become turns, by topic.
    var streams: [String: StreamDescription] { get }
    /// The streams that turns may publish to but that this type does not handle.
    var publishedStreams: [String: StreamDescription] { get }

    /// Encodes a grain's state. `previous` returns the state that was stored before.
    func encode(_ grain: any Grain, over previous: () throws -> EncodedState?) throws -> EncodedState
    /// Decodes a state, or returns `nil` if the writer's schema must be fetched first.
    func decode(_ state: EncodedState) throws -> (any Grain)?
    func decodeSuspending(_ state: EncodedState) async throws -> any Grain
    /// The codec of the states that this type writes and reads.
    var stateCodec: StateCodec { get }
    func registerState() async throws
    /// Checks that a caller may read a page of a list.
    func authorizeRead(ofList list: String, from grain: any Grain, context: QueryContext) throws

    /// Returns the name of the list that a query reads.
    func list(of query: String) -> String?
    /// Returns whether the command is accepted even when the silo is full or the tenant is over its quota.
    func isEssential(_ command: GrainCallRequest) -> Bool

    func runImmediately(
        _ handler: HandlerName, _ payload: TurnPayload, on grain: any Grain, turn: inout Turn
    ) throws -> HandlerResult
    /// Runs any handler, whether it suspends or not.
    func run(
        _ handler: HandlerName, _ payload: TurnPayload, on grain: any Grain, turn: inout Turn
    ) async throws -> HandlerResult
}

/// A grain type whose state is kept only in memory.
package protocol InMemoryKind: GrainKind {
    var latency: HandlerLatencyTracker { get }

    func runImmediately(
        _ handler: HandlerName, _ payload: TurnPayload, on grain: any Grain, turn: inout InMemoryTurn
    ) throws -> HandlerResult
    /// Runs any handler, whether it suspends or not.
    func run(
        _ handler: HandlerName, _ payload: TurnPayload, on grain: any Grain, turn: inout InMemoryTurn
    ) async throws -> HandlerResult
}

/// The result of running a handler.
package struct HandlerResult: Sendable {
    package var grain: any Grain
    /// A command's encoded reply.
    package var reply: Bytes?
}

/// The ``GrainKind`` of one Swift type, with its handlers indexed by name.
package struct TypedKind<G: Grain>: GrainKind {
    package private(set) var streams: [String: StreamDescription] = [:]
    package private(set) var publishedStreams: [String: StreamDescription]
    package let latency = HandlerLatencyTracker()
    package let environment: TurnEnvironment
    package let gate: AccessGate
    private let format = G.stateFormat
    /// The list that each query reads, by query name.
    private var listsOfQueries: [String: String] = [:]
    private var bodies: [HandlerName: HandlerEntry<G>.Body] = [:]
    /// Whether each handler runs without suspending. Every call needs this, and a lookup in the generic `bodies` is
    /// slower.
    private var areImmediate: [HandlerName: Bool] = [:]
    private var answers: [String: HandlerEntry<G>.Answer] = [:]

    package var type: GrainType { G.type }
    package var commands: [String] {
        bodies.keys.compactMap { if case .command(let name) = $0 { name } else { nil } }.sorted()
    }
    package var queries: [String] { answers.keys.sorted() }

    /// Indexes the handlers of a grain type.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration` if two handlers have the same name, or if a topic or list
    ///   name is invalid.
    package init(
        _: G.Type, codec: any RecordCoding, limits: GrainLimits, options: GrainOptions = GrainOptions()
    ) throws(OrchestraError) {
        var timers = Set<String>()
        var lists = Set<String>()
        var replies = [String: String]()
        publishedStreams = Dictionary(options.additionalStreams.map { ($0.topic, $0) }) { first, _ in first }
        for entry in G.handlers.entries {
            switch entry.content {
            case .turn(let name, let stream, let command, let body):
                if let stream {
                    try Topics.checkName(stream.topic)
                    streams[stream.topic] = stream
                }
                if case .reply(let name) = name { replies[name] = command }
                if case .timer(let name) = name { timers.insert(name) }
                guard bodies.updateValue(body, forKey: name) == nil else { throw TypedKind.duplicateError("\(name)") }
                areImmediate[name] = if case .immediate = body { true } else { false }
            case .query(let name, let list, let answer):
                listsOfQueries[name] = list
                guard answers.updateValue(answer, forKey: name) == nil else {
                    throw TypedKind.duplicateError("Query(\(name))")
                }
            case .publishes(let stream):
                try Topics.checkName(stream.topic)
                publishedStreams[stream.topic] = stream
            case .keeps(let list):
                // List names follow the same rules as grain type names.
                _ = try GrainType(list)
                guard lists.insert(list).inserted else { throw TypedKind.duplicateError("DurableList(\(list))") }
            }
        }
        gate = AccessGate(type: G.type, rules: options.access)
        environment = TurnEnvironment(
            codec: codec, publishable: Set(streams.keys).union(publishedStreams.keys), timers: timers,
            replies: replies, lists: lists, limits: limits, options: options)
    }

    private static func duplicateError(_ handler: String) -> OrchestraError {
        OrchestraError(.badConfiguration, "The grain \(G.self) declares the handler \(handler) twice.")
    }

    package func initial() -> any Grain { G() }

    package func runsImmediately(_ handler: HandlerName) -> Bool? {
        if let isImmediate = areImmediate[handler] { return isImmediate }
        return if case .query(let name) = handler, answers[name] != nil { true } else { nil }
    }

    /// Runs a synchronous handler whose call has passed the gate.
    fileprivate func dispatchImmediately(
        _ handler: HandlerName, _ payload: TurnPayload, on grain: any Grain, turn: inout G.TurnContext
    ) throws -> HandlerResult {
        if case .query(let name) = handler, case .command(let query) = payload, let turn = turn as? Turn {
            let context = QueryContext(grain: turn.grain, version: UInt64(clamping: turn.sequence), caller: turn.caller)
            return HandlerResult(grain: grain, reply: try answer(name, query, from: grain, context: context))
        }
        guard case .immediate(let body) = bodies[handler] else {
            throw OrchestraError(.unimplemented, "Grain type \(type) has no handler \(handler).")
        }
        var copy = try unwrapped(grain, G.self)
        let reply = try body(&copy, payload, &turn)
        return HandlerResult(grain: copy, reply: reply)
    }

    /// Runs any handler whose call has passed the gate.
    fileprivate func dispatch(
        _ handler: HandlerName, _ payload: TurnPayload, on grain: any Grain, turn: inout G.TurnContext
    ) async throws -> HandlerResult {
        guard case .suspending(let body) = bodies[handler] else {
            return try dispatchImmediately(handler, payload, on: grain, turn: &turn)
        }
        var copy = try unwrapped(grain, G.self)
        let reply = try await body(&copy, payload, &turn)
        return HandlerResult(grain: copy, reply: reply)
    }

    package func hasQuery(_ name: String) -> Bool {
        answers[name] != nil || name == ReadElements.name && !environment.lists.isEmpty
    }

    package func answer(
        _ query: String, _ payload: Bytes, from grain: any Grain, context: QueryContext
    ) throws -> Bytes {
        guard let answer = answers[query] else {
            throw OrchestraError.noHandler("query", query, of: "grain type \(type)", has: queries)
        }
        try gate.authorize(.query(query), payload: payload, from: context.caller, on: grain) {
            AccessRequest(caller: context.caller, grain: context.grain, dependency: environment.options.dependency) {
                list, index in
                list == listsOfQueries[query] && context.elements.indices.contains(index)
                    ? context.elements[index] : nil
            }
        }
        return try answer(unwrapped(grain, G.self), payload, context)
    }

    /// Passes a command through the gate. Events, reminders and replies never have the authority of a user.
    fileprivate func authorize(
        _ handler: HandlerName, _ payload: TurnPayload, from caller: Caller, on grain: any Grain,
        request: () -> AccessRequest
    ) throws {
        guard case .command(let name) = handler, case .command(let bytes) = payload else { return }
        try gate.authorize(.command(name), payload: bytes, from: caller, on: grain, request: request)
    }
}

extension TypedKind: InMemoryKind where G.TurnContext == InMemoryTurn {
    package func runImmediately(
        _ handler: HandlerName, _ payload: TurnPayload, on grain: any Grain, turn: inout InMemoryTurn
    ) throws -> HandlerResult {
        try authorize(handler, payload, on: grain, in: turn)
        return try dispatchImmediately(handler, payload, on: grain, turn: &turn)
    }

    package func run(_ handler: HandlerName, _ payload: TurnPayload, on grain: any Grain, turn: inout InMemoryTurn)
        async throws -> HandlerResult
    {
        try authorize(handler, payload, on: grain, in: turn)
        return try await dispatch(handler, payload, on: grain, turn: &turn)
    }

    private func authorize(_ handler: HandlerName, _ payload: TurnPayload, on grain: any Grain, in turn: InMemoryTurn)
        throws
    {
        try authorize(handler, payload, from: turn.caller, on: grain) {
            AccessRequest(caller: turn.caller, grain: turn.grain, dependency: environment.options.dependency)
        }
    }
}

extension TypedKind: DurableKind where G.TurnContext == Turn {
    package func runImmediately(_ handler: HandlerName, _ payload: TurnPayload, on grain: any Grain, turn: inout Turn)
        throws -> HandlerResult
    {
        try authorize(handler, payload, on: grain, in: turn)
        return try dispatchImmediately(handler, payload, on: grain, turn: &turn)
    }

    package func run(_ handler: HandlerName, _ payload: TurnPayload, on grain: any Grain, turn: inout Turn) async throws
        -> HandlerResult
    {
        try authorize(handler, payload, on: grain, in: turn)
        return try await dispatch(handler, payload, on: grain, turn: &turn)
    }

    private func authorize(_ handler: HandlerName, _ payload: TurnPayload, on grain: any Grain, in turn: Turn) throws {
        try authorize(handler, payload, from: turn.identity, on: grain) {
            AccessRequest(caller: turn.identity, grain: turn.grain, dependency: environment.options.dependency) {
                list, index in
                turn.readElements(ofList: list, from: index, limit: 1).elements.first
            }
        }
    }

    package func authorizeRead(ofList list: String, from grain: any Grain, context: QueryContext) throws {
        try gate.authorize(.list(list), payload: [], from: context.caller, on: grain) {
            AccessRequest(caller: context.caller, grain: context.grain, dependency: environment.options.dependency)
        }
    }

    package func list(of query: String) -> String? { listsOfQueries[query] }

    package func isEssential(_ command: GrainCallRequest) -> Bool {
        environment.options.essentialCommands.contains(command.method)
            && (command.caller.authority != .user || command.payload.count <= GrainLimits.maximumEssentialPayload)
    }

    package var stateCodec: StateCodec { format.codec }

    package func encode(_ grain: any Grain, over previous: () throws -> EncodedState?) throws -> EncodedState {
        try format.encode(unwrapped(grain, G.self), previous, environment.codec)
    }

    package func decode(_ state: EncodedState) throws -> (any Grain)? {
        try format.decode(state, environment.codec)
    }

    package func decodeSuspending(_ state: EncodedState) async throws -> any Grain {
        try await format.decodeSuspending(state, environment.codec)
    }

    package func registerState() async throws {
        try await format.register(environment.codec, Topics.state)
    }
}
