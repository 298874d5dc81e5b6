import OrchestraCore
package import OrchestraRecords

/// The topics of a cluster.
package enum Topics {
    package static let workflowStartEvents = "workflow-start-events"
    package static let agentTasks = AgentPool.defaultTopic
    package static let agentResults = "agent-results"
    /// Durable commands from grain to grain.
    package static let commands = "orchestra.commands"
    /// The compacted changelog of all grains.
    package static let state = "orchestra.state"
    /// Records that could not be processed.
    package static let deadLetters = "orchestra.dead-letters"

    /// The `max.message.bytes` of the topics that carry API input, which limits the size of a record batch.
    package static let maximumMessageSize = 4 << 20

    /// The code of the dead letter for a task that has failed and will not be retried.
    package static let failedTaskCode = "agentFailed"
    /// The code of the dead letter for a record of an external topic.
    package static let undeliverableCode = "undeliverable"
}

extension DeadLetter {
    /// Whether this is the dead letter of a task whose workflow records the failure. Such a task cannot be replayed.
    package var isOfFailedTask: Bool {
        AgentPool.isTaskTopic(topic)
            && (code == Topics.failedTaskCode || code == OrchestraError.Code.poisonMessage.rawValue)
    }
}
