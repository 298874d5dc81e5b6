package import Logging
package import OrchestraCore
package import OrchestraGrains

/// The workflows that a silo can run, and the settings that they share.
package final class WorkflowCatalog: Sendable {
    /// The versions of each workflow in ascending order, by name.
    private let functions: [String: [WorkflowFunction]]
    /// The routes of the task handlers, by name.
    let routes: [String: TaskRoute]
    let publicAgents: PublicAgents
    /// The time for which a finished workflow can still be queried.
    package let retention: Duration
    /// The time after which a workflow that waits for its next message is removed, by workflow name.
    let idleRetention: [String: Duration]
    let logger: Logger
    /// Receives the spans of traced workflows, or `nil` if tracing is off.
    let spans: SpanSink?
    /// Whether functions run on ``WorkflowThreads``. Otherwise a function runs on the thread of its turn.
    let hasThreads: Bool
    let watchdog: WorkflowWatchdog
    /// Whether every history event causes a full replay, as if the silo had just started.
    let alwaysReplays: Bool
    package let blobs: SiloBlobs
    let observer: (any WorkflowObserver)?
    let taskWindow = TaskWindow()
    let runCache = RunCache()

    /// Creates a catalog.
    ///
    /// - Parameters:
    ///   - workflows: The workflow types, including all versions that are still in use.
    ///   - routes: The routes of the task handlers, by name. Tasks for other names go to the default pool.
    ///   - publicAgents: The agents and tools that users may run. The default is none.
    ///   - retention: The time for which finished workflows are kept.
    ///   - idleRetention: The time for which workflows that wait for their next message are kept, by name. By
    ///     default, they remain.
    ///   - logger: The logger for workflows.
    ///   - spans: Receives the spans of traced workflows.
    ///   - hasThreads: Whether functions run on dedicated threads, so that a blocking function does not delay other
    ///     grains.
    ///   - watchdog: Determines when a turn stops waiting for a function.
    ///   - alwaysReplays: Whether every history event causes a full replay. Tests use this to check determinism.
    ///   - blobs: The silo's access to the blob store.
    ///   - observer: The connection to user sessions. By default, no built-in notifications are published.
    /// - Throws: ``OrchestraError`` with `badConfiguration` for an empty name, or a duplicate or invalid version.
    package init(
        _ workflows: [any Workflow.Type], routes: [String: TaskRoute] = [:],
        publicAgents: PublicAgents = PublicAgents(), retention: Duration = .days(7),
        idleRetention: [String: Duration] = [:],
        logger: Logger = Logger(label: "orchestra.workflows"), spans: SpanSink? = nil, hasThreads: Bool = true,
        watchdog: WorkflowWatchdog = .realTime, alwaysReplays: Bool = false, blobs: SiloBlobs = SiloBlobs(),
        observer: (any WorkflowObserver)? = nil
    ) throws(OrchestraError) {
        self.routes = routes
        self.publicAgents = publicAgents
        self.blobs = blobs
        self.observer = observer
        self.retention = retention
        self.idleRetention = idleRetention
        self.logger = logger
        self.spans = spans
        self.hasThreads = hasThreads
        self.watchdog = watchdog
        self.alwaysReplays = alwaysReplays
        var functions: [String: [WorkflowFunction]] = [:]
        for workflow in workflows.map({ WorkflowCatalog.erased($0) }) {
            guard !workflow.name.isEmpty else {
                throw OrchestraError(.badConfiguration, "A workflow has an empty name.", nextStep: "Give it a name.")
            }
            guard workflow.version >= 1 else {
                throw OrchestraError(
                    .badConfiguration, "The workflow \"\(workflow.name)\" has version \(workflow.version).",
                    nextStep: "Use a version of 1 or higher.")
            }
            guard !functions[workflow.name, default: []].contains(where: { $0.version == workflow.version }) else {
                throw OrchestraError(
                    .badConfiguration,
                    "Two workflows are named \"\(workflow.name)\" and have version \(workflow.version).",
                    nextStep: "Give one of them the next version.")
            }
            functions[workflow.name, default: []].append(workflow)
            functions[workflow.name]?.sort { $0.version < $1.version }
        }
        self.functions = functions
    }

    /// Returns everything that a silo must run for these workflows and the given grains.
    package func hosting(_ grains: [any Grain.Type]) -> [HostedGrain] {
        let taskStreams = pools.map { StreamDescription(.agentTasks(for: $0)) }
        var options = GrainOptions()
        options.essentialCommands = [
            CancelWorkflow.name, SubmitApproval.name, ClaimTask.name, ClearCrashes.name, DeleteWorkflow.name,
        ]
        options.creatingCommands = [StartWorkflow.name]
        options.creatingTopic = Topics.workflowStartEvents
        options.boundsItsWork = true
        options.storesIdentity = true
        options.handlesPoisonMessages = true
        options.publishesToAllStreams = true
        options.additionalStreams = taskStreams
        if hasThreads { options.preferredExecutor = WorkflowThreads.pool(of: .none) }
        options.dependency = self
        var blobOptions = GrainOptions(essentialCommands: BlobRecord.essentialCommands.union([BlobUsage.Add.name]))
        blobOptions.dependency = self
        return [
            HostedGrain(WorkflowGrain.self, options: options), HostedGrain(ScheduleRegistry.self),
            HostedGrain(BlobRecord.self, options: blobOptions), HostedGrain(BlobUsage.self, options: blobOptions),
            HostedGrain(BlobTransfer.self), HostedGrain(FlowControlGrain.self),
        ]
            + grains.map { grain in
                var hosted = HostedGrain(grain)
                // A grain that schedules tasks itself may send them to every pool.
                if WorkflowCatalog.publishesTasks(grain) { hosted.options.additionalStreams = taskStreams }
                return hosted
            }
    }

    private static func publishesTasks<G: Grain>(_: G.Type) -> Bool {
        G.handlers.entries.contains {
            if case .publishes(let stream) = $0.content { stream.topic == Topics.agentTasks } else { false }
        }
    }

    private static func erased<W: Workflow>(_ workflow: W.Type) -> WorkflowFunction { WorkflowFunction(workflow) }

    /// Returns the version that new runs start with.
    func latest(_ name: String) -> WorkflowFunction? { functions[name]?.last }

    /// Returns the version that new runs start with, or throws `notFound`.
    func requireLatest(_ name: String) throws(OrchestraError) -> WorkflowFunction {
        guard let function = latest(name) else {
            throw OrchestraError(.notFound, "No workflow is named \"\(name.prefix(100))\" on this cluster.")
        }
        return function
    }

    /// Returns the catalog that ``hosting(_:)`` has made a grain's dependency.
    static func cast(_ dependency: (any AnyObject & Sendable)?) -> WorkflowCatalog {
        guard let catalog = dependency as? WorkflowCatalog else {
            preconditionFailure("The workflow grain must be registered through WorkflowCatalog.hosting(_:).")
        }
        return catalog
    }

    /// Returns a version of a workflow. Version 0 selects the latest.
    ///
    /// - Throws: ``OrchestraError`` with `missingWorkflowVersion` if this silo does not have it. Another deployment of
    ///   the application may have it.
    func function(_ name: String, version: Int) throws(OrchestraError) -> WorkflowFunction {
        if version == 0 {
            if let latest = latest(name) { return latest }
            throw OrchestraError(
                .missingWorkflowVersion, "This application has no workflow named \"\(name)\".",
                nextStep: "Deploy an application that has the workflow, or cancel this run.")
        }
        if let function = functions[name]?.first(where: { $0.version == version }) { return function }
        let known = functions[name, default: []].map { "\($0.version)" }.joined(separator: ", ")
        throw OrchestraError(
            .missingWorkflowVersion,
            "The workflow started with version \(version) of \"\(name)\", which this application does not have.",
            nextStep: known.isEmpty
                ? "Deploy an application that has the workflow."
                : "Keep that version in the application's list, next to version \(known), until its runs have ended.")
    }

    /// Returns the version and the function for a run, with its input decoded.
    ///
    /// Version 0 selects the latest version that can decode the input. After continue-as-new, the input may fit only
    /// the version that produced it.
    ///
    /// - Throws: The errors of ``function(_:version:)``, or `invalidArgument` if the input cannot be decoded.
    func begin(
        _ name: String, version: Int, with input: Payload
    ) throws(OrchestraError) -> (version: Int, body: WorkflowFunction.Body) {
        let function = try function(name, version: version)
        do throws(OrchestraError) {
            return (function.version, try function.begin(input))
        } catch {
            for earlier in functions[name, default: []].dropLast().reversed() where version == 0 {
                if let body = try? earlier.begin(input) { return (earlier.version, body) }
            }
            throw error
        }
    }

    /// The pools that run tasks for these workflows. They always include the default pool.
    package var pools: Set<AgentPool> { Set(routes.values.map(\.pool)).union([.default]) }
}

/// Describes where the steps that address one task handler run.
package struct TaskRoute: Sendable {
    package var pool: AgentPool
    /// Returns the child workflow that performs a step in place of a single task, or `nil` if one task is enough.
    package var makeChildWorkflow: (@Sendable (StepRequest) -> (any Workflow)?)?

    package init(pool: AgentPool) { self.pool = pool }
}
