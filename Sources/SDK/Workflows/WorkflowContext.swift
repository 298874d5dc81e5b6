public import Logging
public import OrchestraCore
import OrchestraGrains
import OrchestraRecords
package import ServiceContextModule

/// The interface through which a ``Workflow`` runs activities, waits, and performs all other side effects.
///
/// Each call is a *step*. A step's name must be unique within the run. The name identifies the step in the journal and
/// the web UI. Steps can run concurrently with `async let` or task groups.
///
/// A failed step throws `OrchestraError`, so you can write a saga with `do` and `catch`:
///
/// ```swift
/// try await context.executeActivity(charge, order, step: "charge")
/// do {
///     try await context.executeActivity(ship, order, step: "ship")
/// } catch {
///     try await context.executeActivity(refund, order, step: "refund")
///     throw error
/// }
/// ```
///
/// When the workflow is cancelled, its pending steps throw `CancellationError` once. The function can then run further
/// steps to compensate.
public struct WorkflowContext: Sendable {
    let run: WorkflowRun
    /// The services of the workflow that runs this function inline, or `nil` if the function is the workflow's own.
    package private(set) var hostServices: ServiceContext?
    /// The action that this context's steps are a part of.
    var action: String?

    init(run: WorkflowRun) { self.run = run }

    /// The workflow's id.
    public var id: String { run.environment.id }

    /// The identity that started the workflow. Its steps, tasks and child workflows inherit it.
    public var caller: Caller { run.environment.caller }

    /// The time of the latest history event that the function has received. It is the same in every replay.
    public var now: Timestamp { run.now }

    /// A random number generator that produces the same numbers in every replay.
    ///
    /// ```swift
    /// var random = context.random
    /// let roll = Int.random(in: 1...6, using: &random)
    /// ```
    ///
    /// All copies share one sequence. Use the generator in the function itself, not in its child tasks.
    public var random: WorkflowRandomNumberGenerator { WorkflowRandomNumberGenerator(run: run) }

    /// The workflow's logger. It discards messages during a replay and after the run has been evicted from memory.
    public var logger: Logger { run.isSilent ? WorkflowEnvironment.silence : run.environment.logger }

    /// Sets a progress message for people who watch the workflow. It replaces the previous message.
    ///
    /// - Parameter text: The message. It is truncated to 1,000 bytes.
    public func setCustomStatus(_ text: String) { run.updateMetadata { $0.customStatus = text } }

    /// Sets a value that callers can read with ``WorkflowHandle/query(_:as:)``, also after the workflow has ended.
    ///
    /// This method is not a step, so you can add calls to it without a new version. Callers see the value when the
    /// function next waits.
    ///
    /// - Parameters:
    ///   - value: The value. It replaces the previous value with the same name.
    ///   - name: The name by which callers query the value.
    /// - Throws: `OrchestraError` with `tooLarge` if all values together would exceed 64 KiB of JSON.
    public func setQueryValue(_ value: some Codable & Sendable, for name: String) throws(OrchestraError) {
        try run.setQueryValue(Payload.json(value).text, for: name)
    }

    /// Sets a value by which lists and batch operations can find this workflow. See ``WorkflowFilter``.
    ///
    /// This method is not a step. The value takes effect when the function next waits. After continue-as-new, the
    /// attributes remain until the new execution sets its first one.
    ///
    /// - Parameters:
    ///   - value: The value, of at most 200 bytes, or `nil` to remove the attribute.
    ///   - name: The attribute's name, with 1 to 100 of the characters `A-Z a-z 0-9 . _ -`.
    /// - Throws: `OrchestraError` with `invalidArgument` for an invalid name or value, or for a 21st attribute.
    public func setSearchAttribute(_ value: String?, for name: String) throws(OrchestraError) {
        try run.setSearchAttribute(value, for: name)
    }

    /// Appends entries to the grain's `written` list, where other readers see them immediately.
    ///
    /// The list is kept as long as the workflow, including across resets and continue-as-new.
    ///
    /// - Parameters:
    ///   - entries: The entries to append.
    ///   - count: The expected length of the list. After a reset the list is longer, because it has the entries of the
    ///     earlier execution.
    ///   - isEnd: A predicate that identifies the last entry before this write. It is used only if `count` is `nil`. If
    ///     the same entries already follow that entry, they are not written again.
    ///   - discard: A closure that creates an entry to invalidate a range of earlier entries. If the list is longer
    ///     than expected, that entry is written before `entries`.
    ///   - step: The step's name.
    /// - Returns: The new length of the list.
    package func write<Entry: Codable & Sendable>(
        _ entries: [Entry], after count: Int? = nil, following isEnd: (@Sendable (Entry) -> Bool)? = nil,
        discarding discard: (@Sendable (Range<Int>) -> Entry)? = nil, step: String
    ) async throws -> Int {
        let encoded = try entries.map { entry throws(OrchestraError) in try MessageCoding.encode(entry) }
        // A turn can write 16 MiB, and earlier steps of the same turn may have used 5 MiB of that.
        let size = encoded.reduce(0) { $0 + $1.count }
        let limit = 10 << 20
        guard size <= limit else {
            throw OrchestraError(
                .tooLarge, "The messages of the step \"\(step)\" have \(size) bytes, and the limit is \(limit).",
                nextStep: "Send a shorter history, or return less data from tools.")
        }
        let list = DurableList<JSONDocument>.written
        let command = StepCommand(
            StepRequest(step, kind: .entries, input: StepRequest.digest(of: encoded.reduce(into: [], +=))),
            isSame: { _ in true },
            act: { turn, _ in
                let present = turn.count(of: list)
                var count = count
                var new = encoded
                if count == nil, let isEnd {
                    var place = try turn.count(of: list, upTo: isEnd)
                    if turn.readElements(ofList: list.name, from: place, limit: new.count).elements == new {
                        place += new.count
                        new = []
                    }
                    count = place
                }
                if let count, let discard, present > count {
                    try turn.append(MessageCoding.encode(discard(count..<present)), toList: list.name)
                }
                for entry in new {
                    try turn.holdBlobs(in: entry)
                    try turn.append(entry, toList: list.name)
                }
                return "\(turn.count(of: list))"
            })
        return try await value(command)
    }

    // MARK: Time

    /// Waits for a duration. The wait is durable, so it survives restarts and can last for months.
    ///
    /// - Parameters:
    ///   - time: The duration to wait.
    ///   - step: The step's name.
    /// - Throws: `CancellationError` if the workflow is cancelled.
    public func sleep(for time: Duration, step: String) async throws {
        _ = try await perform(
            StepCommand(StepRequest(step, kind: .timer, timeout: max(time, .zero)), isSame: { _ in true }))
    }

    /// Waits durably until an instant. If the instant has passed, the step completes without a delay.
    ///
    /// - Parameters:
    ///   - instant: The time at which the wait ends.
    ///   - step: The step's name.
    /// - Throws: `CancellationError` if the workflow is cancelled.
    public func sleep(until instant: Timestamp, step: String) async throws {
        var request = StepRequest(step, kind: .timer)
        request.until = instant.millisecondsSinceEpoch
        _ = try await perform(StepCommand(request, isSame: { _ in true }))
    }

    // MARK: Signals

    /// Waits for a signal and returns its value. A signal that has already arrived is returned immediately.
    ///
    /// - Parameters:
    ///   - name: The signal's name. Signals with the same name are received in the order of their arrival.
    ///   - type: The type of the value. The default, `String`, accepts any value: a number becomes its text, and a
    ///     missing value becomes an empty string.
    ///   - time: The timeout. The default is 365 days.
    ///   - step: The step's name. The default is the signal's name.
    /// - Returns: The signal's value.
    /// - Throws: `OrchestraError` with `stepTimedOut` at the timeout, or with `invalidArgument` if the value has
    ///   another type.
    public func waitForSignal<Value: Codable & Sendable>(
        _ name: String, as type: Value.Type = String.self, timeout time: Duration = .seconds(365 * 86_400),
        step: String? = nil
    ) async throws -> Value {
        try await value(StepCommand(StepRequest(step ?? name, kind: .signal, target: name, timeout: time)))
    }

    /// Returns the value of a signal that has already arrived, without waiting for one.
    ///
    /// ```swift
    /// if try await context.pollSignal("stop", step: "stop \(round)") != nil { return draft }
    /// ```
    ///
    /// - Parameters:
    ///   - name: The signal's name.
    ///   - type: The type of the value. The default, `String`, accepts any value.
    ///   - step: The step's name.
    /// - Returns: The value of the oldest unread signal with this name, or `nil` if there is none.
    /// - Throws: `OrchestraError` with `invalidArgument` if the value has another type.
    public func pollSignal<Value: Codable & Sendable>(
        _ name: String, as type: Value.Type = String.self, step: String
    ) async throws -> Value? {
        guard try await value(StepCommand(StepRequest(step, kind: .signalCheck, target: name))) else { return nil }
        do {
            return try await waitForSignal(name, as: type, timeout: .zero, step: "\(step) (received)")
        } catch let error as OrchestraError where error.code == .stepTimedOut {
            // A concurrent step has received the signal.
            return nil
        }
    }

    /// Waits for a signal, and runs all later steps under the identity of its sender.
    package func message<Value: Codable & Sendable>(_ name: String, as _: Value.Type) async throws -> Value {
        var request = StepRequest(name, kind: .signal, target: name, timeout: .days(365))
        request.adoptsCaller = true
        return try await value(StepCommand(request))
    }

    // MARK: Workflows

    /// Runs a child workflow and waits for its output. Cancelling this workflow also cancels the child.
    ///
    /// - Parameters:
    ///   - child: The workflow to run.
    ///   - step: The step's name.
    ///   - time: The timeout, after which the child is cancelled. The default is 365 days.
    /// - Returns: The child's output.
    /// - Throws: `OrchestraError` with `childWorkflowFailed` or `stepTimedOut`, or `CancellationError` if this workflow
    ///   is cancelled.
    public func executeChildWorkflow<Child: Workflow>(
        _ child: Child, step: String, timeout time: Duration = .seconds(365 * 86_400)
    ) async throws -> Child.Output {
        let input = try offload(Payload(child))
        let request = StepRequest(step, kind: .workflow, target: Child.name, input: input.text, timeout: time)
        return try await value(
            StepCommand(request, sameAs: child) { turn, number in
                try turn.startChild(Child.name, input, step: number)
                return nil
            })
    }

    /// Runs a child workflow, and appends an entry with the child's id to the `written` list in the same turn.
    package func executeChildWorkflow<Child: Workflow, Entry: Codable & Sendable>(
        _ child: Child, step: String, announcing entry: @escaping @Sendable (_ id: String) -> Entry?
    ) async throws -> Child.Output {
        let input = try offload(Payload(child))
        let request = StepRequest(step, kind: .workflow, target: Child.name, input: input.text, timeout: .days(365))
        return try await value(
            StepCommand(request, sameAs: child) { turn, number in
                try turn.startChild(Child.name, input, step: number)
                if let entry = entry(StepID(workflow: turn.key, number: number).childID) {
                    try turn.append(MessageCoding.encode(entry), toList: DurableList<JSONDocument>.written.name)
                }
                return nil
            })
    }

    /// Runs the function of another workflow as a part of this one, so that both share a journal and their signals.
    ///
    /// If this silo lacks that version of the workflow, this workflow is suspended.
    ///
    /// - Parameter services: The value of ``hostServices`` in the other function's context.
    /// - Throws: The errors of the function's steps. An error of the application's own becomes `workflowFailed`.
    package func runInline(_ name: String, version: Int, _ input: Payload, services: ServiceContext) async throws
        -> Payload
    {
        let workflow: any Workflow
        do throws(OrchestraError) {
            workflow = try run.environment.function(name, version).decode(input)
        } catch {
            throw run.suspend(for: error)
        }
        var context = self
        context.hostServices = services
        func output(of workflow: some Workflow) async throws -> Payload { try Payload(await workflow.run(context)) }
        do {
            return try await output(of: workflow)
        } catch let error
            where
            !(error is OrchestraError || error is CancellationError || error is RunEvicted || error is StepInterrupted)
        {
            throw OrchestraError(.workflowFailed, "\(error)", cause: error)
        }
    }

    /// Starts another workflow and returns once it exists, without waiting for its output.
    ///
    /// - Parameters:
    ///   - child: The workflow to run.
    ///   - id: The new workflow's id, 1 to 512 bytes. Starting the same workflow with the same id and input again has
    ///     no effect. The default is derived from this workflow's id.
    ///   - step: The step's name.
    ///   - acrossTenants: Pass `true` to use the id unchanged. By default, the id gets the tenant's prefix.
    /// - Returns: The id of the new workflow.
    /// - Throws: ``OrchestraError`` with `conflict` if the id belongs to a different workflow or input.
    @discardableResult
    public func startChildWorkflow<Child: Workflow>(
        _ child: Child, id: String? = nil, step: String, acrossTenants: Bool = false
    ) async throws -> String {
        let input = try offload(Payload(child), for: acrossTenants ? id : nil)
        var command = startCommand(Child.name, input, id: id, acrossTenants: acrossTenants, step: step)
        command.isSame = StepCommand.comparison(with: child, encodedAs: command.request.input)
        return try await value(command)
    }

    /// Returns the step that starts a workflow by name.
    ///
    /// - Parameter isScheduled: Whether this workflow is a schedule, whose deletion also deletes the new workflow.
    func startCommand(
        _ workflow: String, _ input: Payload, id: String? = nil, acrossTenants: Bool = false, isScheduled: Bool = false,
        step: String
    ) -> StepCommand {
        let target = id.map { "\(workflow)/\($0)" } ?? workflow
        return StepCommand(
            StepRequest(step, kind: .start, target: target, input: input.text, timeout: .days(365)),
            act: { turn, number in
                let key = try id.map { try turn.resolve($0, acrossTenants: acrossTenants) }
                let child = try GrainID(
                    type: WorkflowGrain.type, key: key ?? StepID(workflow: turn.key, number: number).childID)
                var start = StartWorkflow(workflow: workflow, input: input, isChecked: true)
                start.priority = turn.childScheduling.priority
                start.fairnessKey = turn.childScheduling.fairnessKey
                // In another tenant, the same names belong to other users.
                if Tenant(owning: child.key) == Tenant(owning: turn.key), !turn.childCopiedUsers.isEmpty {
                    start.copiedUsers = Set(turn.childCopiedUsers)
                }
                if isScheduled {
                    start.schedule = turn.key
                    try turn.append(child.description, to: WorkflowErasure.children)
                }
                try turn.tell(
                    StartWorkflow.name, MessageCoding.encode(start), to: child,
                    requestID: "\(turn.grain)#\(number)", replyTo: WorkflowGrain.stepReply)
                return nil
            })
    }

    /// Restarts the workflow under the same id, with a new input and an empty journal.
    ///
    /// Use this in a workflow that runs indefinitely, to keep its journal bounded. The new execution uses the latest
    /// version that can decode the input. Unread signals carry over, and child workflows that are being awaited are
    /// cancelled.
    ///
    /// ```swift
    /// try await context.continueAsNew(with: Watch(shop: shop, since: context.now))
    /// ```
    ///
    /// - Parameter workflow: The input of the new execution.
    public func continueAsNew(with workflow: some Workflow) async throws -> Never {
        guard hostServices == nil else {
            throw OrchestraError(
                .invalidArgument, "A workflow that runs inside another, as an agent's does, cannot continue as new.",
                nextStep: "Run the long part in a child workflow.")
        }
        var request = StepRequest("\u{0}continueAsNew", kind: .continueAsNew)
        request.input = try offload(Payload.json(workflow).text)
        _ = try await perform(StepCommand(request))
        throw RunEvicted()
    }

    // MARK: Helpers

    /// Runs a step, and returns its result as it is stored.
    func perform(_ command: StepCommand) async throws -> Payload { try await completion(of: command).get() }

    /// Runs a step, and returns its completion, even if the step has failed. Every step passes through this method.
    func completion(of command: StepCommand) async throws -> StepCompletion {
        var command = command
        if action != command.request.name { command.request.action = action }
        return try await run.completion(of: command)
    }

    func text(_ command: StepCommand) async throws -> String { try await result(of: command).text }

    func value<Value: Decodable>(_ command: StepCommand) async throws -> Value {
        try await result(of: command).decode(Value.self)
    }

    private func result(of command: StepCommand) async throws -> Payload {
        let payload = try await perform(command)
        // Only these results can be references. The reply of a grain is always the value itself.
        return [.activity, .agent, .workflow, .signal].contains(command.request.kind) ? try resolve(payload) : payload
    }
}

/// A deterministic random number generator. See ``WorkflowContext/random``.
public struct WorkflowRandomNumberGenerator: RandomNumberGenerator, Sendable {
    let run: WorkflowRun

    /// Returns the next random value, which is the same in every replay.
    public mutating func next() -> UInt64 {
        run.random &+= 0x9e37_79b9_7f4a_7c15
        return mixed(run.random)
    }
}

/// The values that a run exposes to its function through ``WorkflowContext``.
struct WorkflowEnvironment: Sendable {
    var id: String
    var logger: Logger
    var caller = Caller.anonymous
    var blobs = SiloBlobs()
    /// Returns a version of another workflow of the application.
    var function: @Sendable (String, Int) throws(OrchestraError) -> WorkflowFunction = {
        name, _ throws(OrchestraError) in
        throw OrchestraError(.missingWorkflowVersion, "This application has no workflow named \"\(name)\".")
    }

    static let silence = Logger(label: "replay") { _ in SwiftLogNoOpLogHandler() }
}

extension Turn {
    /// Returns the number of elements up to and including the last one that satisfies `isEnd`.
    fileprivate func count<Entry: Decodable>(
        of list: DurableList<JSONDocument>, upTo isEnd: (Entry) -> Bool
    ) throws -> Int {
        var count = count(of: list)
        while count > 0, let last = readElements(ofList: list.name, from: count - 1, limit: 1).elements.first,
            try !isEnd(MessageCoding.decode(Entry.self, from: last))
        { count -= 1 }
        return count
    }
}
