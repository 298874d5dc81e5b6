import OrchestraAvro
package import OrchestraCore

/// The replies and errors that a partition has to deliver to its callers.
package struct PendingReplies: Sendable {
    package var replies: [(call: PendingCall, reply: GrainCallReply)] = []
    package var rejections: [(call: PendingCall, error: OrchestraError)] = []
    /// The queries to evaluate again.
    package var queries: [QueryWait] = []
    package var lostQueries: [(query: QueryWait, error: OrchestraError)] = []
    /// The tasks of abandoned turns, which must be cancelled.
    package var abandoned: [Task<Void, Never>] = []

    package mutating func reject(_ calls: some Sequence<PendingCall>, _ error: (GrainCallRequest) -> OrchestraError) {
        for call in calls { rejections.append((call, error(call.request))) }
    }

    /// Cancels the abandoned turns and delivers all replies and errors.
    package func send() {
        for task in abandoned { task.cancel() }
        for (call, reply) in replies { call.succeed(reply) }
        for (call, error) in rejections { call.fail(error) }
        for query in queries { query.wake() }
        for (query, error) in lostQueries { query.fail(error) }
    }
}

extension OrchestraError {
    /// Returns the error for a call that this silo did not start because the partition is moving.
    package static func moved(_ partition: Int32) -> OrchestraError {
        OrchestraError(
            .notOwner, "Partition \(partition) is moving to another silo.", nextStep: "Retry with its new owner.")
    }

    /// Returns the error for an in-memory grain's turn that was running when the silo lost the partition.
    package static func lost(_ request: GrainCallRequest) -> OrchestraError {
        OrchestraError(
            .outcomeUnknown, "\(request.grain) was lost with its partition while \(request.method) was running.",
            nextStep: "Retry the call if it is idempotent.")
    }

    package static func late(_ request: GrainCallRequest) -> OrchestraError {
        OrchestraError(.deadlineExceeded, "\(request.method) of \(request.grain) timed out.")
    }

    /// Converts an error that a handler threw to the form that callers and dead letters receive.
    static func ofHandler(_ error: any Error, grain: GrainID) -> OrchestraError {
        if let error = error as? AvroError { return error.orchestraError }
        var result = error as? OrchestraError ?? OrchestraError(.handlerFailed, "\(grain): \(error)", cause: error)
        result.message = Secrets.shared.redacting(result.message)
        return result
    }

    /// Returns the error for a command or query that a grain type does not have.
    ///
    /// - Parameters:
    ///   - kind: Either "command" or "query".
    ///   - method: The requested name.
    ///   - grain: A phrase that identifies the type, such as "grain type counter".
    ///   - known: The names that the grain type does have.
    static func noHandler(_ kind: String, _ method: String, of grain: String, has known: [String]) -> OrchestraError {
        OrchestraError(
            .unimplemented, "The \(grain) has no \(kind) \"\(method)\".",
            nextStep: "Use one of these: \(known.joined(separator: ", ")).")
    }
}
