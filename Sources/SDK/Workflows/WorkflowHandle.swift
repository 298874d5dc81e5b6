import Foundation
public import OrchestraCore
public import OrchestraGrains
import OrchestraRecords

extension OrchestraClient {
    /// Starts a workflow and returns once the start is committed.
    ///
    /// ```swift
    /// let article = try await cluster.start(Article(topic: "cats"))
    /// let text = try await article.result()
    /// ```
    ///
    /// - Parameters:
    ///   - workflow: The workflow to run.
    ///   - id: The workflow's id, 1 to 512 bytes. Starting the same workflow with the same id, input and time again has
    ///     no effect while the workflow is retained. The default is a random id.
    ///   - instant: The start time. The default is immediately.
    ///   - timeout: The timeout for the commit. The default is 10 seconds.
    /// - Returns: A handle to the workflow.
    /// - Throws: `OrchestraError` with `notFound` if the cluster does not have the workflow, or with `conflict` if the
    ///   id belongs to another workflow, input, time or user, or to a cancelled schedule. After `outcomeUnknown`, retry
    ///   with the same id.
    @discardableResult
    public func start<W: Workflow>(
        _ workflow: W, id: String? = nil, at instant: Timestamp? = nil, timeout: Duration = .seconds(10)
    ) async throws(OrchestraError) -> WorkflowHandle<W> {
        try await start(workflow, id: id, at: instant, lifetime: nil, requesters: nil, timeout: timeout)
    }

    /// Starts a workflow with options that only the runtime uses.
    ///
    /// - Parameters:
    ///   - lifetime: The time after which the workflow is deleted, or `nil` to keep it.
    ///   - requesters: The users who have contributed to earlier work from which the input was copied.
    package func start<W: Workflow>(
        _ workflow: W, id: String?, at instant: Timestamp?, lifetime: Duration?, requesters: Set<String>?,
        timeout: Duration
    ) async throws(OrchestraError) -> WorkflowHandle<W> {
        let reference = try self.workflow(W.self, id: id ?? UUID().uuidString.lowercased())
        var start = try await StartWorkflow(workflow, blobs: reference.blobs)
        start.startAt = instant
        start.lifetime = lifetime
        start.requesters = requesters
        _ = try await reference.grain.send(start, timeout: timeout)
        return reference
    }

    /// Sends a signal to a workflow, and first starts the workflow if it is not running.
    ///
    /// Both happen in one transaction, so concurrent callers start only one workflow. If the workflow with this id has
    /// ended, a new run replaces it and its result. A run discards the signals that it has not read when it ends. To
    /// lose none, let it return immediately after ``WorkflowContext/pollSignal(_:as:step:)`` has returned `nil`.
    ///
    /// - Parameters:
    ///   - workflow: The workflow to start. Its input is ignored if the workflow is already running.
    ///   - id: The workflow's id, 1 to 512 bytes.
    ///   - name: The signal's name.
    ///   - value: The signal's value.
    ///   - requestID: An idempotency key of 1 to 128 bytes. For 24 hours, a call with the same key has no further
    ///     effect. By default, only the retries within this call are deduplicated.
    /// - Returns: A handle to the workflow.
    /// - Throws: `OrchestraError` with `notFound` if the cluster does not have the workflow, or with `conflict` if the
    ///   id belongs to another type of workflow, to another user, or to a finished conversation, or if the workflow is
    ///   being cancelled.
    @discardableResult
    public func signalWithStart<W: Workflow>(
        _ workflow: W, id: String, signal name: String, _ value: some Codable & Sendable, requestID: String? = nil
    ) async throws(OrchestraError) -> WorkflowHandle<W> {
        let handle = try self.workflow(W.self, id: id)
        var start = try await StartWorkflow(workflow, blobs: handle.blobs)
        start.signal = DeliverSignal(name, text: try await handle.blobs.offload(Payload(value)))
        _ = try await handle.grain.send(start, requestID: requestID)
        return handle
    }

    /// Returns a handle to an existing workflow. It does not check that the workflow exists.
    ///
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid id.
    public func workflow<W: Workflow>(_: W.Type, id: String) throws(OrchestraError) -> WorkflowHandle<W> {
        let grain = try grain(WorkflowGrain.self, key: id)
        return WorkflowHandle(id: grain.id.key, grain: grain, blobs: blobs(of: grain.id.key))
    }
}

/// A handle with which a client observes and controls a running or finished workflow.
///
/// ```swift
/// let order = try cluster.workflow(Order.self, id: "order-7")
/// try await order.signal("paid", "card")
/// let receipt = try await order.result()
/// ```
public struct WorkflowHandle<W: Workflow>: Sendable {
    /// The workflow's id.
    public let id: String
    let grain: GrainReference<WorkflowGrain>
    let blobs: TenantBlobs

    /// The timeout of each long poll for the result.
    private static var pollTimeout: Duration { .seconds(30) }

    /// Waits for the workflow's output.
    ///
    /// - Parameter time: The timeout, at most one year. The default is one day.
    /// - Returns: The workflow's output.
    /// - Throws: `OrchestraError` with `workflowFailed`, `workflowCancelled`, `workflowSuspended`, `notFound` or
    ///   `deadlineExceeded`. A suspended workflow can continue after the cause in the error has been fixed.
    public func result(timeout time: Duration = .seconds(86_400)) async throws(OrchestraError) -> W.Output {
        let end = ContinuousClock.now + min(time, .seconds(365 * 86_400))
        while true {
            let timeLeft = end - .now
            let snapshot: WorkflowSnapshot
            do throws(OrchestraError) {
                snapshot = try await grain.query(
                    GetStatus(untilFinished: true), timeout: min(timeLeft, WorkflowHandle.pollTimeout)
                ).value
            } catch {
                guard error.code == .deadlineExceeded, timeLeft > WorkflowHandle.pollTimeout else { throw error }
                continue
            }
            return try await output(of: snapshot)
        }
    }

    private func output(of snapshot: WorkflowSnapshot) async throws(OrchestraError) -> W.Output {
        let reason = snapshot.error ?? "No reason was given."
        switch snapshot.status {
        case .completed:
            return try Payload(text: await blobs.resolve(snapshot.output ?? ""), isJSON: snapshot.outputIsJSON == true)
                .decode(W.Output.self)
        case .suspended:
            throw OrchestraError(
                .workflowSuspended, "The workflow \"\(id)\" is suspended: \(reason)",
                causeCode: snapshot.errorCode?.rawValue)
        case .cancelled: throw OrchestraError(.workflowCancelled, "The workflow \"\(id)\" was cancelled: \(reason)")
        case .failed, .scheduled, .running:
            throw OrchestraError(
                .workflowFailed, "The workflow \"\(id)\" failed: \(reason)", causeCode: snapshot.errorCode?.rawValue)
        }
    }

    /// Returns the workflow's current status.
    ///
    /// - Throws: `OrchestraError` with `notFound` if the workflow does not exist or was deleted after its retention
    ///   period.
    public func status() async throws(OrchestraError) -> WorkflowSnapshot { try await grain.query(GetStatus()).value }

    /// Returns the latest value that the function has set with ``WorkflowContext/setQueryValue(_:for:)``.
    ///
    /// - Parameters:
    ///   - name: The value's name.
    ///   - type: The value's type.
    /// - Returns: The value, or `nil` if the function has not set it.
    /// - Throws: `OrchestraError` with `notFound` if the workflow does not exist, or with `invalidArgument` if the
    ///   value has another type.
    public func query<Value: Codable & Sendable>(
        _ name: String, as type: Value.Type
    ) async throws(OrchestraError) -> Value? {
        guard let json = try await grain.query(GetQueryValue(name: name)).value else { return nil }
        return try MessageCoding.decode(Value.self, from: Bytes(json.utf8))
    }

    /// A sequence that yields the workflow's status after each change, until the workflow ends.
    ///
    /// Use it for user interfaces and progress bars. Changes in quick succession are coalesced.
    ///
    /// ```swift
    /// for try await snapshot in article.changes { print(snapshot.status, snapshot.customStatus ?? "") }
    /// ```
    public var changes: WorkflowChanges<W> { WorkflowChanges(reference: self) }

    /// Sends a signal to the workflow. The signal is stored until a step waits for it.
    ///
    /// See ``WorkflowContext/waitForSignal(_:as:timeout:step:)``.
    ///
    /// - Parameters:
    ///   - name: The signal's name.
    ///   - value: The signal's value.
    /// - Throws: `OrchestraError` with `conflict` if the workflow has ended, or with `tooLarge` if the value exceeds
    ///   100 MiB.
    public func signal(_ name: String, _ value: some Codable & Sendable) async throws(OrchestraError) {
        _ = try await grain.send(DeliverSignal(name, text: blobs.offload(Payload(value))))
    }

    /// Decides the approval request of a step, and waits for the request if necessary.
    ///
    /// See
    /// ``WorkflowContext/requestApproval(_:details:approvers:timeout:onTimeout:allowsSelfApproval:authorizes:step:)``.
    ///
    /// - Parameters:
    ///   - step: The step's name.
    ///   - approval: The decision.
    ///   - time: The maximum time to wait for the request. The default is 10 seconds.
    /// - Throws: `OrchestraError` with `conflict` if the request has been decided, or if it replaces an earlier request
    ///   with the same step name. Use `OrchestraClient.submitApproval(_:_:timeout:)` for such a request. The code is
    ///   `forbidden` if the caller may not decide the request.
    public func submitApproval(
        _ step: String, _ approval: Approval, timeout time: Duration = .seconds(10)
    ) async throws(OrchestraError) {
        let number = try await grain.query(FindApproval(step: step), timeout: time).value
        _ = try await grain.send(SubmitApproval(step: number, approval))
    }

    /// Returns the decisions on the approval requests of the workflow and its descendants, oldest first.
    ///
    /// They outlast continue-as-new and resets, and remain for as long as the workflow is retained.
    ///
    /// - Throws: `OrchestraError` with `notFound` if the workflow does not exist.
    public func decisions() async throws(OrchestraError) -> [PastDecision] {
        // The log of an unknown workflow is empty, but this query fails with `notFound`.
        _ = try await grain.query(GetSummary())
        return try await grain.decisions()
    }

    /// Cancels the workflow, so that its pending steps throw `CancellationError`. A finished workflow is left
    /// unchanged.
    ///
    /// - Parameter reason: The reason, at most 4,096 bytes. It is stored as the workflow's error. The default is
    ///   "cancelled".
    public func cancel(_ reason: String? = nil) async throws(OrchestraError) {
        _ = try await grain.send(CancelWorkflow(reason: reason))
    }

    /// Deletes the workflow with its children, the memories that came from it, and the arguments and results of its
    /// effects. A running workflow ends at once, without compensation steps.
    ///
    /// - Throws: `OrchestraError` with `notFound` if the workflow does not exist or was already deleted, or with
    ///   `forbidden` for a user without `workflows:manage`.
    public func delete() async throws(OrchestraError) { _ = try await grain.send(DeleteWorkflow()) }

    /// Retries a suspended workflow immediately. A workflow that is not suspended is left unchanged.
    public func resume() async throws(OrchestraError) { _ = try await grain.send(ResumeWorkflow()) }

    /// Runs the workflow again from one of its steps, even after it has completed or failed.
    ///
    /// The function runs in its latest version and repeats this step and all later ones. An earlier step keeps its
    /// result if its kind, target and input are unchanged. An approval whose action could be repeated is requested
    /// again.
    ///
    /// - Parameter step: The name of the first step to repeat.
    /// - Throws: ``OrchestraError`` with `notFound` if the workflow has not reached the step, or with `conflict` if it
    ///   was cancelled.
    public func reset(to step: String) async throws(OrchestraError) {
        _ = try await grain.send(ResetWorkflow(to: step))
    }

    /// Starts a copy of the workflow that runs a given step and all later ones.
    ///
    /// An earlier step inherits its result if its kind, target and input are unchanged, and runs again otherwise. Every
    /// approval is requested again. The copy runs as the caller who forks.
    ///
    /// - Parameters:
    ///   - step: The name of the first step that the copy runs. This workflow must have reached it.
    ///   - workflow: The copy's input. The default is this workflow's input.
    ///   - id: The copy's id. The default is a random id.
    /// - Returns: A handle to the copy.
    /// - Throws: `OrchestraError` with `notFound` if the workflow has not reached the step, with `conflict` if the id
    ///   belongs to another workflow or fork, or with `tooLarge` if the inherited results exceed the size limit of a
    ///   command.
    public func fork(
        from step: String, with workflow: W? = nil, id: String? = nil
    ) async throws(OrchestraError) -> WorkflowHandle<W> {
        let changed: StartWorkflow? = if let workflow { try await StartWorkflow(workflow, blobs: blobs) } else { nil }
        let forked = try await grain.fork(
            from: step, changed?.input, checkedType: changed?.workflow, target: changed?.target, id: id)
        return WorkflowHandle(id: forked.id.key, grain: forked, blobs: blobs)
    }
}

/// An asynchronous sequence of a workflow's status changes. See ``WorkflowHandle/changes``.
public struct WorkflowChanges<W: Workflow>: AsyncSequence, Sendable {
    fileprivate let reference: WorkflowHandle<W>

    /// Creates an iterator that starts with the workflow's current status.
    public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(reference: reference) }

    /// An iterator over a workflow's status changes.
    public struct AsyncIterator: AsyncIteratorProtocol {
        fileprivate let reference: WorkflowHandle<W>
        private var version: UInt64?
        private var isOver = false

        fileprivate init(reference: WorkflowHandle<W>) { self.reference = reference }

        /// Waits for the next change.
        ///
        /// - Returns: The new status, or `nil` after the workflow's final status has been returned.
        /// - Throws: `OrchestraError` with `notFound` if the workflow does not exist, or the error that prevents the
        ///   cluster from responding.
        public mutating func next() async throws -> WorkflowSnapshot? {
            while !isOver {
                do throws(OrchestraError) {
                    let (status, version) = try await reference.grain.query(
                        GetStatus(), timeout: .seconds(30), newerThan: version)
                    self.version = version
                    isOver = status.isFinished
                    return status
                } catch {
                    // Poll again after a timeout: nothing has changed, or the workflow's silo is unavailable.
                    guard error.code == .deadlineExceeded, !Task.isCancelled else { throw error }
                }
            }
            return nil
        }
    }
}

extension GrainReference<WorkflowGrain> {
    /// Starts a copy of the workflow in the same tenant.
    ///
    /// If `input` is `nil`, the copy has the same input. If `id` is `nil`, it gets a random id. `checkedType` is the
    /// name of the workflow type for which the caller has checked the input.
    ///
    /// - Throws: ``OrchestraError`` with `conflict` if another workflow has taken the id in the meantime. The copy
    ///   would otherwise combine the checks of one workflow with the input of another.
    package func fork(
        from step: String, _ input: Payload?, checkedType: String? = nil, target: WorkflowTarget? = nil, id: String?,
        timeout: Duration = .seconds(10)
    ) async throws(OrchestraError) -> GrainReference<WorkflowGrain> {
        let original = try await self.query(GetForkOrigin(), timeout: timeout).value
        let owner = try Caller(encoded: original.owner)
        var entries = try await journal(from: 0, timeout: timeout)
        // The provenance is read after the journal, so that it includes the author of every entry.
        let provenance = try await self.query(GetProvenance(), timeout: timeout).value
        let loggedDecisions = try await latestDecisions()
        try await checkRun(is: original.runID, timeout: timeout)
        guard original.workflow == checkedType ?? original.workflow else { throw .replacedRun(of: self.id.key) }
        // Entries before the last start entry belong to earlier executions.
        entries.removeFirst(entries.lastIndex { $0.input != nil } ?? 0)
        // An approval authorizes one execution, and the new workflow has no written entries yet.
        let reusable = try InheritedResults.results(before: step, entries).filter {
            ![.approval, .entries].contains($0.request.kind)
        }
        let known = reusable.map { earlier in
            var result = earlier.completion
            result.fingerprint = earlier.request.fingerprint
            // The fork must not run under the identity of a user who sent a message to the original.
            result.caller = nil
            result.sender = nil
            return result
        }
        let decisions = PastDecision.all(
            in: entries, of: self.id.key, logged: loggedDecisions, since: original.startedAt)
        let start = StartWorkflow(
            workflow: original.workflow, input: input ?? entries.first?.input ?? .empty,
            known: known, inputIsStored: input == nil, origin: "\(self.id.key)/\(step)",
            originalOwnerID: owner.ownerID, decisions: decisions, requesters: provenance.requesters,
            hasForeignInput: provenance.hasForeignInput,
            copiedUsers: Set(original.copiedUsers + [owner.requesterID].compactMap(\.self)), target: target)
        let key = try Tenant(owning: self.id.key).resolve(id ?? UUID().uuidString.lowercased())
        let new = GrainReference(id: try GrainID(type: WorkflowGrain.type, key: key), handler: handler)
        _ = try await new.send(start, timeout: timeout)
        return new
    }
}
