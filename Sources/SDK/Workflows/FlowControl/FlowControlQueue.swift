public import OrchestraCore
public import OrchestraGrains

/// The workflows that run or wait under one ``FlowControl`` key.
public struct FlowControlQueue: Codable, Sendable, Hashable {
    static let maximumListed = 100

    /// The name of the workflows' type.
    public var workflow: String
    /// The flow control key. Only its first 1,000 bytes are included.
    public var key: String
    /// The ids of the workflows that count toward the concurrency limit. It is empty if the key has no such limit.
    public var running: [String]
    /// The ids of the first 100 waiting workflows, in the order in which they will start.
    public var waiting: [String]
    /// The number of waiting workflows.
    public var waitingCount: Int
}

/// One page of flow control queues.
public struct FlowControlQueueList: Sendable, Hashable {
    /// The queues, newest first.
    public var queues: [FlowControlQueue]
    /// The cursor for the next page, or `nil` if this is the last page.
    public var next: String?
    /// Whether queues may be missing because a partition was moving between silos.
    public var isIncomplete: Bool
}

extension OrchestraClient {
    /// Lists the flow control keys that are in use, with the workflows that run and wait under each.
    ///
    /// - Parameters:
    ///   - workflow: The name of the workflow type to filter by. The default includes all types.
    ///   - limit: The maximum number of queues, 1 to 1,000. The default is 50.
    ///   - after: The ``FlowControlQueueList/next`` cursor of the previous page. The default returns the first page.
    ///   - timeout: The timeout. The default is 10 seconds.
    /// - Returns: One page of queues.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid limit or cursor.
    public func flowControlQueues(
        of workflow: String? = nil, limit: Int = 50, after: String? = nil, timeout: Duration = .seconds(10)
    ) async throws(OrchestraError) -> FlowControlQueueList {
        var wanted = GrainSearch(FlowControlGrain.type, query: FlowControlGrain.Describe.name, limit: limit)
        wanted.name = workflow
        let (queues, next, isIncomplete) = try await search(
            wanted, as: FlowControlQueue?.self, after: after, timeout: timeout)
        return FlowControlQueueList(queues: queues.compactMap(\.self), next: next, isIncomplete: isIncomplete)
    }

    /// Returns the workflows that run and wait under one flow control key.
    ///
    /// - Parameters:
    ///   - workflow: The name of the workflow type, such as `Investigation.name`.
    ///   - key: The flow control key.
    /// - Returns: The queue, or `nil` if the key is not in use.
    /// - Throws: `OrchestraError` if the cluster cannot be reached.
    public func flowControlQueue(of workflow: String, key: String) async throws(OrchestraError) -> FlowControlQueue? {
        try await grain(FlowControlGrain.self, key: FlowControlGrain.key(of: workflow, key)).query(
            FlowControlGrain.Describe()
        ).value
    }
}
