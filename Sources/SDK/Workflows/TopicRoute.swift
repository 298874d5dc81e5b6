public import OrchestraCore
public import OrchestraGrains

/// A record of an `ExternalTopic`.
public struct TopicRecord<Value: Sendable>: Sendable {
    /// An id that differs for every record and is the same in every delivery of this record. It also differs
    /// between the routes of one topic.
    public let id: String
    /// The bytes of the record's key, or `nil` if it has no key.
    public let keyBytes: [UInt8]?
    /// The decoded value.
    public let value: Value
    /// The record's timestamp in Kafka.
    public let timestamp: Timestamp

    /// The record's key as text, or `nil` if it has no key or the key is not UTF-8.
    public var key: String? { keyBytes.flatMap { String(validating: $0, as: UTF8.self) } }

    package init(id: String, keyBytes: [UInt8]?, value: Value, timestamp: Timestamp) {
        self.id = id
        self.keyBytes = keyBytes
        self.value = value
        self.timestamp = timestamp
    }

    fileprivate func decoded<Decoded>(for topic: ExternalTopic<Decoded>) throws -> TopicRecord<Decoded>
    where Value == Bytes {
        TopicRecord<Decoded>(id: id, keyBytes: keyBytes, value: try topic.decode(value), timestamp: timestamp)
    }
}

/// Connects an `ExternalTopic` to an application. List the routes in the application's `topics`.
///
/// ```swift
/// static let topics: [TopicRoute] = [
///     .startWorkflow(from: tickets) { record in Triage(ticket: record.value) },
///     .publish(to: verdicts),
/// ]
/// ```
///
/// The workers of the default pool consume the topics, starting with the oldest records. Records with the same key and
/// partition are delivered in order. Delivery is at least once. A start is deduplicated by its workflow id, and a
/// command by ``TopicRecord/id`` for 24 hours.
///
/// A record goes to the dead letters if it has no value or cannot be decoded, if the route's closure throws an error or
/// crashes its worker repeatedly, or if the workflow or grain rejects it. A closure can run more than once for a
/// record, and must return the same result each time.
public struct TopicRoute: Sendable {
    /// Starts a workflow or sends a command. It is idempotent.
    package typealias Delivery = @Sendable (OrchestraClient) async throws -> Void

    package let topic: String
    /// Decodes a record and runs the application's closures. It is `nil` for a topic that the application publishes to.
    package let prepare: (@Sendable (TopicRecord<Bytes>) throws -> Delivery?)?

    /// Allows grains and workflows to publish to a topic. Silos create the topic if it does not exist.
    ///
    /// - Parameter topic: The topic.
    public static func publish<Value>(to topic: ExternalTopic<Value>) -> TopicRoute {
        TopicRoute(topic: topic.name, prepare: nil)
    }

    /// Starts one workflow for each record.
    ///
    /// - Parameters:
    ///   - topic: The topic to consume.
    ///   - id: A closure that returns the workflow's id. By default, the id is the workflow's name, a hyphen and
    ///     ``TopicRecord/id``.
    ///   - acrossTenants: Pass `true` to allow ids with a tenant's prefix. By default, such a record is rejected.
    ///   - workflow: A closure that returns the workflow to start, or `nil` to ignore the record.
    public static func startWorkflow<Value, W: Workflow>(
        from topic: ExternalTopic<Value>, id: (@Sendable (TopicRecord<Value>) throws -> String)? = nil,
        acrossTenants: Bool = false,
        workflow: @escaping @Sendable (TopicRecord<Value>) throws -> W?
    ) -> TopicRoute {
        TopicRoute(topic: topic.name) { encoded in
            let record = try encoded.decoded(for: topic)
            guard let workflow = try workflow(record) else { return nil }
            let name = try id?(record) ?? "\(W.name)-\(record.id)"
            let key = acrossTenants ? name : try Tenant.none.resolve(name)
            return { try await $0.start(workflow, id: key) }
        }
    }

    /// Sends one command to a grain for each record.
    ///
    /// - Parameters:
    ///   - topic: The topic to consume.
    ///   - grain: The type of the receiving grain.
    ///   - acrossTenants: Pass `true` to allow keys with a tenant's prefix. By default, such a record is rejected.
    ///   - command: A closure that returns the grain's key and the command, or `nil` to ignore the record.
    public static func sendCommand<Value, G: Grain, C: GrainCommand>(
        from topic: ExternalTopic<Value>, to grain: G.Type, acrossTenants: Bool = false,
        command: @escaping @Sendable (TopicRecord<Value>) throws -> (key: String, command: C)?
    ) -> TopicRoute {
        TopicRoute(topic: topic.name) { encoded in
            guard let (name, command) = try command(encoded.decoded(for: topic)) else { return nil }
            let key = acrossTenants ? name : try Tenant.none.resolve(name)
            return { _ = try await $0.grain(G.self, key: key).send(command, requestID: encoded.id) }
        }
    }
}
