public import OrchestraCore
import OrchestraGrains

/// Progress reports and checkpoints for long activities.
extension ActivityContext {
    /// Shows a progress message on the activity's step, in the HTTP API.
    ///
    /// Each call waits for a commit, so call this method at most a few times per second.
    ///
    /// - Parameter message: The message. It is truncated to 200 bytes.
    /// - Throws: `OrchestraError` with `tooLarge` if the checkpoints and messages of all pending steps of the workflow
    ///   would exceed 256 KiB, or with `unavailable` if the workflow cannot be reached.
    public func reportProgress(_ message: String) async throws(OrchestraError) {
        try await report(message, checkpoint: nil)
    }

    /// Stores a value from which a later attempt of this step can continue, and returns once it is committed.
    ///
    /// ```swift
    /// var next = try await context.lastCheckpoint(as: Int.self) ?? 0
    /// while next < pages.count {
    ///     try await index(pages[next])
    ///     next += 1
    ///     try await context.saveCheckpoint(next, progress: "\(next) of \(pages.count) pages")
    /// }
    /// ```
    ///
    /// - Parameters:
    ///   - value: The checkpoint, which replaces the previous one.
    ///   - progress: A progress message, as in ``reportProgress(_:)``. By default, the message is unchanged.
    /// - Throws: `OrchestraError` with `tooLarge` if the checkpoints and messages of all pending steps of the workflow
    ///   would exceed 256 KiB, or with `unavailable` if the workflow cannot be reached.
    public func saveCheckpoint(_ value: some Codable & Sendable, progress: String? = nil) async throws(OrchestraError) {
        try await report(progress, checkpoint: Payload.json(value).text)
    }

    /// Returns the latest checkpoint that an attempt of this step has stored, or `nil` if there is none.
    ///
    /// - Parameter type: The type of the checkpoint.
    /// - Throws: `OrchestraError` with `invalidArgument` if the checkpoint has another type, or with `unavailable` if
    ///   the workflow cannot be reached.
    public func lastCheckpoint<Value: Codable & Sendable>(as type: Value.Type) async throws(OrchestraError) -> Value? {
        let text: String?
        do {
            text = try await cluster.grain(WorkflowGrain.self, key: workflowID)
                .query(GetCheckpoint(task: idempotencyKey)).value
        } catch {
            throw error.retryableIfTimedOut
        }
        guard let text else { return nil }
        return try MessageCoding.decode(Value.self, from: Bytes(text.utf8))
    }

    private func report(_ message: String?, checkpoint: String?) async throws(OrchestraError) {
        let report = ReportProgress(
            task: idempotencyKey, attempts: Int32(clamping: attempt - 1 + postponements),
            message: message?.truncated(toBytes: 200),
            checkpoint: checkpoint)
        do {
            _ = try await cluster.grain(WorkflowGrain.self, key: workflowID).send(report)
        } catch {
            throw error.retryableIfTimedOut
        }
    }
}

extension OrchestraError {
    /// The error with a timeout converted to `unavailable`, so that the task is retried. A silo that did not respond
    /// has probably crashed, and another silo will take over.
    package var retryableIfTimedOut: OrchestraError {
        code == .deadlineExceeded ? OrchestraError(.unavailable, message, cause: self) : self
    }
}
