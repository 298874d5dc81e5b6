import Logging
import OrchestraCore

// Handlers for AlterConfigs and IncrementalAlterConfigs. They change topic settings only, because broker settings
// cannot change at run time.

extension BrokerCore {
    func alterConfigs(_ request: AlterConfigsRequest, _ context: RequestContext) {
        let results = alter(request.resources.map { ($0.type, $0.name) }, validatesOnly: request.validatesOnly) {
            index, _ throws(TopicError) in
            var values: [String: String] = [:]
            for config in request.resources[index].configs {
                guard let value = config.value else {
                    throw TopicError(error: .invalidRequest, message: "Setting '\(config.name)' has no value.")
                }
                values[config.name] = value
            }
            return values
        }
        committer.whenDurable { context.respond(AlterConfigsResponse(results: results)) }
    }

    func incrementalAlterConfigs(_ request: IncrementalAlterConfigsRequest, _ context: RequestContext) {
        let results = alter(request.resources.map { ($0.type, $0.name) }, validatesOnly: request.validatesOnly) {
            index, current throws(TopicError) in
            try current.changed(by: request.resources[index].configs)
        }
        committer.whenDurable { context.respond(AlterConfigsResponse(results: results)) }
    }

    /// Changes the settings of topics. Each topic succeeds or fails independently.
    ///
    /// - Parameter values: Returns the new settings for the resource at an index, given its current settings.
    private func alter(
        _ resources: [(type: Int8, name: String)], validatesOnly: Bool,
        to values: (Int, TopicConfiguration) throws(TopicError) -> [String: String]
    ) -> [AlterConfigsResult] {
        var counts: [String: Int] = [:]
        for resource in resources { counts["\(resource.type) \(resource.name)", default: 0] += 1 }
        return resources.enumerated().map { index, resource in
            var result = AlterConfigsResult(type: resource.type, name: resource.name)
            do throws(TopicError) {
                guard counts["\(resource.type) \(resource.name)"] == 1 else {
                    throw TopicError(error: .invalidRequest, message: "The request lists this resource twice.")
                }
                let topic = try alterableTopic(resource.type, resource.name)
                let configuration = try TopicConfiguration(checking: try values(index, topic.configuration))
                if !validatesOnly { set(configuration, of: topic) }
            } catch {
                result.error = error.error
                result.errorMessage = error.message
            }
            return result
        }
    }

    private func alterableTopic(_ type: Int8, _ name: String) throws(TopicError) -> Topic {
        switch type {
        case Self.topicResource:
            guard let topic = catalog.byName[name] else {
                throw TopicError(error: .unknownTopicOrPartition, message: "Topic '\(name)' does not exist.")
            }
            return topic
        case Self.brokerResource:
            throw TopicError(
                error: .invalidRequest,
                message: "Broker settings cannot change at run time. Restart the broker with the new settings.")
        default:
            throw TopicError(error: .invalidRequest, message: "Resource type \(type) is not supported.")
        }
    }

    private func set(_ configuration: TopicConfiguration, of topic: Topic) {
        topic.configuration = configuration
        committer.write(.setTopicConfig(topicID: topic.id, configuration.values))
        // The results of earlier maintenance rounds depend on the old settings, so discard them.
        for log in topic.partitions { log.resetMaintenanceState() }
        logger.info("Topic settings changed", metadata: ["topic": "\(topic.name)", "set": "\(configuration.values)"])
    }
}

extension TopicConfiguration {
    init(checking values: [String: String]) throws(TopicError) {
        do throws(InvalidValue) {
            try self.init(values)
        } catch {
            throw TopicError(error: .invalidConfig, message: error.message)
        }
    }

    /// Returns the explicitly set values after applying the changes of an IncrementalAlterConfigs request.
    func changed(by changes: [IncrementalConfigChange]) throws(TopicError) -> [String: String] {
        func rejection(_ message: String) -> TopicError { TopicError(error: .invalidRequest, message: message) }
        var result = values
        var seen: Set<String> = []
        for change in changes {
            guard seen.insert(change.name).inserted else {
                throw rejection("The request lists setting '\(change.name)' more than once.")
            }
            if change.operation == 1 {
                result[change.name] = nil
                continue
            }
            guard let value = change.value else { throw rejection("Setting '\(change.name)' has no value.") }
            switch change.operation {
            case 0: result[change.name] = value
            case 2, 3:
                guard let current = items(of: change.name) else {
                    throw TopicError(error: .invalidConfig, message: "Setting '\(change.name)' is not a list.")
                }
                let named = Self.items(of: value)
                let others = current.filter { !named.contains($0) }
                result[change.name] = (change.operation == 2 ? others + named : others).joined(separator: ",")
            default: throw rejection("Operation \(change.operation) is not supported.")
            }
        }
        return result
    }
}
