public import OrchestraAvro
public import OrchestraCore
public import OrchestraRecords

/// A record that a stream can carry. Record types are generated from Avro schemas.
public typealias StreamRecord = AvroRecord

/// A Kafka topic typed by the Avro record that it carries.
///
/// Declare a stream next to its record type:
///
/// ```swift
/// extension StreamName where Event == OrderPlaced {
///     static var ordersPlaced: StreamName<OrderPlaced> { StreamName(topic: "orders-placed") }
/// }
/// ```
///
/// The topic has the cluster's partition count. The key of each record is the key of the grain that handles it.
public struct StreamName<Event: StreamRecord>: Sendable, Hashable {
    /// The topic's name.
    public let topic: String

    /// Creates a stream name.
    ///
    /// - Parameter topic: A valid Kafka topic name, which is 1 to 249 of the characters `A-Z a-z 0-9 . _ -`. The silo
    ///   checks it at startup.
    public init(topic: String) {
        self.topic = topic
    }
}

extension StreamName where Event == WorkflowStartEvent {
    /// The stream of accepted workflow start requests, keyed by workflow id.
    public static var workflowStartEvents: StreamName<WorkflowStartEvent> {
        StreamName(topic: Topics.workflowStartEvents)
    }
}

extension StreamName where Event == AgentTask {
    /// The stream of tasks for the default pool, keyed by workflow id.
    public static var agentTasks: StreamName<AgentTask> { agentTasks(for: .default) }

    /// Returns the stream of tasks for a pool.
    ///
    /// A grain that declares ``agentTasks`` may publish to the task stream of every pool that the workflows use.
    public static func agentTasks(for pool: AgentPool) -> StreamName<AgentTask> { StreamName(topic: pool.topic) }
}

extension StreamName where Event == AgentResult {
    /// The stream of task results, keyed by workflow id.
    public static var agentResults: StreamName<AgentResult> { StreamName(topic: Topics.agentResults) }
}
