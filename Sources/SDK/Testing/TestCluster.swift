@_exported public import OrchestraAgents
@_exported public import OrchestraCore
@_exported public import OrchestraEvaluations
@_exported public import OrchestraGrains
@_exported public import OrchestraKernel
@_exported public import OrchestraKnowledge
@_exported public import OrchestraModels
@_exported public import OrchestraOperations
@_exported public import OrchestraRecords
@_exported public import OrchestraSessions
@_exported public import OrchestraTeams
@_exported public import OrchestraWorkflows

/// An in-process cluster with a virtual clock, for testing an application.
///
/// ```swift
/// @Test func publishesApprovedArticle() async throws {
///     let cluster = try await TestCluster(
///         Application(workflows: [Article.self], agents: [Agent("writer") { "A text about \($0.input)." }]))
///     let article = try await cluster.client.start(Article(topic: "cats"))
///     try await article.submitApproval("approval", Approval(isApproved: true))
///     #expect(try await article.result() == "A text about cats.")
/// }
/// ```
///
/// The test cluster runs the real runtime on an in-memory log.
///
/// The clock stands still until a call waits for something that only a timer can trigger. It then jumps to the next
/// timer, so a month-long sleep takes about a millisecond. Submit approvals, send signals and publish events before you
/// wait for a result. Otherwise, the clock jumps ahead and approval requests time out. While a test streams an agent's
/// output, the clock skips only delays of up to 2 seconds. Use ``advance(by:)`` to move it further.
///
/// Workflows, turns and tasks take no virtual time, so they never time out because the machine is slow. The timeout of
/// a call counts only the real time in which the cluster is idle and the clock cannot move.
///
/// After every history event, the cluster replays the workflow from the start. A nondeterministic workflow is
/// suspended, and waiting for its result throws an error that names the step.
public final class TestCluster: Sendable {
    /// A client without an identity that reaches all tenants, like a program that connects with the cluster secret.
    public let client: OrchestraClient
    let world: TestWorld

    /// Starts a cluster and waits until it is ready.
    ///
    /// - Parameters:
    ///   - application: The application. Use `Application.replacing(agents:activities:)` for test doubles. Tools from
    ///     MCP servers are omitted, and gateway extensions do not run. The default has only the built-in features.
    ///   - model: The model that agents use, typically a ``ScriptedModel``. The default is the application's model, or
    ///     else the built-in model, which only summarizes text.
    ///   - prompts: The path of a folder of prompt functions, as in `agent.prompts`. By default, only the built-in
    ///     prompts are available.
    ///   - embeddingModel: The model for memory and knowledge, typically a ``WordEmbeddings``. The default is the
    ///     application's. Without one, they are searched by keywords only.
    ///   - vectorStore: The store for knowledge collections. The default is the application's, or else an
    ///     `EmbeddedVectorStore`.
    /// - Throws: `OrchestraError` with `badConfiguration` if the application would also fail to start in a real
    ///   cluster.
    public convenience init(
        _ application: Application = Application(), model: (any ChatCompletion)? = nil, prompts: String? = nil,
        embeddingModel: (any EmbeddingModel)? = nil, vectorStore: (any VectorStore)? = nil
    ) async throws {
        try await self.init(
            application, model: model, prompts: prompts, embeddingModel: embeddingModel, vectorStore: vectorStore,
            limits: GrainLimits())
    }

    package init(
        _ application: Application = Application(), model: (any ChatCompletion)? = nil, prompts: String? = nil,
        embeddingModel: (any EmbeddingModel)? = nil, vectorStore: (any VectorStore)? = nil, limits: GrainLimits
    ) async throws {
        world = try TestWorld(
            model: model ?? application.model ?? ExtractiveSummaryModel(), prompts: prompts,
            embeddingModel: embeddingModel ?? application.embeddingModel,
            vectorStore: vectorStore ?? application.vectorStore, limits: limits)
        client = world.makeClient(handler: Owner(world))
        try await world.start(application)
    }

    /// Stops the cluster when the test has released it and all clients, handles and conversations that it provided.
    private final class Owner: GrainCallHandler {
        private let world: TestWorld

        init(_ world: TestWorld) { self.world = world }
        deinit { world.stop() }

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            try await world.handle(request)
        }
    }

    /// Returns a client that acts like a user who calls a gateway with a token.
    ///
    /// The client is restricted to the caller's tenant. It can start workflows, change the caller's workflows, and read
    /// all of the tenant's workflows. It can also decide the approval requests of the caller's groups. Tools, agents
    /// and grains see the identity as their `caller`.
    ///
    /// ```swift
    /// let ada = try cluster.client(as: Caller(tenant: "acme", user: "ada"))
    /// let answer = try await ada.conversation("chat", with: "desk").send("Where is my order?")
    /// ```
    ///
    /// - Parameters:
    ///   - caller: The identity.
    ///   - canManage: Whether the caller also has the scope `workflows:manage`. The default is `false`.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid tenant name.
    public func client(as caller: Caller, canManage: Bool = false) throws(OrchestraError) -> OrchestraClient {
        let named: Tenant? = if let name = caller.tenant { Tenant(name) } else { Tenant.none }
        guard let tenant = named else {
            throw OrchestraError(
                .invalidArgument, "\"\(caller.tenant ?? "")\" is not a valid tenant name.",
                nextStep: "Use 1 to 40 of the characters a-z 0-9 -.")
        }
        guard caller.isRestricted else { return client.acting(as: caller, in: tenant) }
        let user = caller.changing {
            $0.permissions = canManage ? [.run, .read, .decide, .manage] : [.run, .read, .decide]
        }
        return client.acting(as: user.asUser, in: tenant)
    }

    /// Returns a user's session, with which a test can subscribe to notifications and read them.
    ///
    /// - Parameter caller: The user, who has the scope `workflows:read`. The default is the anonymous caller, who may
    ///   read every notification that belongs to no tenant.
    /// - Throws: `OrchestraError` if the session's key is invalid.
    public func session(of caller: Caller = .anonymous) throws(OrchestraError) -> UserSession {
        let user = caller.isRestricted ? caller.changing { $0.permissions = [.read] }.asUser : caller
        return try UserSession(cluster: client.acting(as: user, in: nil))
    }

    /// The current time on the virtual clock.
    public var now: Timestamp { world.now }

    /// Advances the virtual clock and runs all work that becomes due.
    ///
    /// This method waits for as long as the application is busy. Give your tests a time limit, which cancels them if an
    /// agent never returns.
    ///
    /// - Throws: `CancellationError` if the task is cancelled, or `OrchestraError` if the silo has failed.
    public func advance(by duration: Duration) async throws { try await world.clock.advance(by: duration) }

    /// Stops the cluster and starts it again with the same data, to simulate a crash or a deployment.
    ///
    /// - Parameter application: The application that the restarted cluster runs. The cluster keeps its models and its
    ///   vector store.
    public func restart(with application: Application) async throws {
        await world.stopAndWait()
        try await world.start(application)
    }

    /// Aborts the next `count` Kafka transactions, so that their work is retried. The default is one transaction.
    public func failCommits(_ count: Int = 1) { world.faultInjector.abortCommits(count) }

    /// Publishes an event as an external producer would.
    ///
    /// - Parameters:
    ///   - event: The record to publish.
    ///   - stream: A stream that one of the application's grains handles.
    ///   - key: The key of the grain that receives the event.
    public func publish<Event: StreamRecord>(_ event: Event, to stream: StreamName<Event>, key: String) throws {
        try world.publish(event, to: stream.topic, key: key)
    }

    /// Returns all events of a stream, in order.
    public func events<Event: StreamRecord>(of stream: StreamName<Event>) throws -> [Event] {
        try world.events(of: stream.topic)
    }

    /// Delivers a record of an external topic through a route, as a worker would.
    ///
    /// - Parameters:
    ///   - value: The record's value as text, such as JSON.
    ///   - key: The record's key. The default is none.
    ///   - route: A route that consumes a topic.
    /// - Throws: The error for which a worker would send the record to the dead letters.
    public func deliver(_ value: String, key: String? = nil, through route: TopicRoute) async throws {
        let record = TopicRecord(
            id: "\(route.topic.prefix(70))-\(UInt64.random(in: 0 ... .max))", keyBytes: key.map { Array($0.utf8) },
            value: Bytes(value.utf8), timestamp: now)
        guard let prepare = route.prepare else {
            throw OrchestraError(.invalidArgument, "The route publishes to \(route.topic) and does not consume it.")
        }
        try await prepare(record)?(client)
    }

    /// Returns all values that the application has published to an external topic, in order.
    ///
    /// - Parameter topic: The topic to read.
    /// - Throws: An error if a value cannot be decoded.
    public func values<Value>(of topic: ExternalTopic<Value>) throws -> [Value] {
        try world.values(of: topic.name).map(topic.decode)
    }

    /// The number of blobs in the cluster's in-memory blob store.
    public var blobCount: Int { world.blobStore.count }

    /// The records that could not be processed, with the reason for each.
    public var deadLetters: [DeadLetter] { get throws { try world.events(of: Topics.deadLetters) } }
}
