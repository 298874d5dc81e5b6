package import OrchestraAgents
package import OrchestraCore
package import OrchestraGrains
package import OrchestraKafka
package import OrchestraKernel
import OrchestraModels
package import OrchestraRecords
package import OrchestraWorkflows

/// The settings of an ``AgentWorker``.
package struct AgentWorkerConfiguration: Sendable {
    /// The default number of concurrent tasks per agent. It is high because tasks spend most of their time waiting for
    /// a model.
    package static let defaultConcurrency = 4_096
    /// The default number of concurrent tasks per activity. It is lower because activities often use a database.
    package static let defaultActivityConcurrency = 256

    /// The name of this worker in results and dead letters.
    package var nodeID: String
    package var kafka: KafkaConfiguration
    /// The pool whose tasks this worker runs.
    package var pool = AgentPool.default
    /// Returns whether a task's workflow still needs the result, or `nil` if the workflow cannot be reached.
    ///
    /// The worker calls this closure for tasks that may be redeliveries or have waited long. The default always returns
    /// `true`.
    package var isAwaited: @Sendable (AgentTask) async -> Bool? = { _ in true }
    /// The functions, prompts and model that all agents use.
    package var kernel: Kernel
    /// The MCP servers whose tools agents may use, by name.
    package var servers: [String: MCPServer] = [:]
    /// The client through which agents reach grains and workflows. The default is not connected.
    package var cluster = OrchestraClient.unconnected
    /// The maximum number of concurrent tasks for agents and activities that declare none, or `nil` for the defaults.
    package var concurrency: Int?
    /// The leases that keep two workers from running one task. Without them, a task can repeat after a rebalance.
    package var leases: TaskLeases?
    /// Whether the worker may add partitions to its pool's topic. It must not if a grain consumes that topic.
    package var mayAddPartitions = true
    /// The routes of the external topics that this worker consumes.
    package var routes: [TopicRoute] = []
    /// The identity under which the records of external topics are delivered.
    package var serviceIdentity = Caller.anonymous
    /// The id for static membership in the pool's consumer group. The default is the node id. It must be unique among
    /// live workers.
    ///
    /// A worker that crashes and restarts with the same id regains its partitions immediately. A worker that stops
    /// gracefully leaves the group.
    package var instanceID: String
    /// The time without heartbeats after which the group reassigns a worker's partitions. The default is 10 seconds.
    package var sessionTimeout: Duration
    /// The time that running tasks have to finish during graceful shutdown. The default is 10 seconds.
    package var drainTimeout: Duration
    /// The time that running tasks have to finish when their partition is revoked. The default is 1 second.
    package var revocationGrace: Duration
    /// The minimum interval between offset commits. After a crash, tasks since the last commit are redelivered. The
    /// default is 500 milliseconds.
    package var commitInterval: Duration
    package var limits: TaskBoard.Limits
    /// The maximum size of an encoded result, in bytes. A larger result is replaced with a failure. The default is 768
    /// KiB, which fits in a workflow's state.
    package var maximumResultSize: Int
    package var resultsTopic = "agent-results"
    package var deadLettersTopic = "orchestra.dead-letters"

    package init(
        nodeID: String, kafka: KafkaConfiguration, kernel: Kernel, concurrency: Int? = nil,
        instanceID: String? = nil,
        sessionTimeout: Duration = .seconds(10), drainTimeout: Duration = .seconds(10),
        revocationGrace: Duration = .seconds(1), commitInterval: Duration = .milliseconds(500),
        limits: TaskBoard.Limits = TaskBoard.Limits(), maximumResultSize: Int = 768 << 10
    ) {
        self.nodeID = nodeID
        self.kafka = kafka
        self.kernel = kernel
        self.concurrency = concurrency
        self.instanceID = instanceID ?? nodeID
        self.sessionTimeout = sessionTimeout
        self.drainTimeout = drainTimeout
        self.revocationGrace = revocationGrace
        self.commitInterval = commitInterval
        self.limits = limits
        self.maximumResultSize = maximumResultSize
    }

    /// Returns the maximum number of concurrent tasks of an agent or activity.
    ///
    /// - Parameter configured: The value of ``concurrency``.
    package static func concurrency(of handler: TaskHandler, configured: Int?) -> Int {
        handler.concurrency ?? configured
            ?? (handler.source == .activity ? defaultActivityConcurrency : defaultConcurrency)
    }
}
