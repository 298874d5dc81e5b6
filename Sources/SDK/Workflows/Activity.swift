public import OrchestraCore
public import OrchestraGrains
import OrchestraRecords
package import ServiceContextModule

/// A typed function that a workflow runs on a worker. Use activities for I/O and all other nondeterministic work.
///
/// ```swift
/// let charge = Activity("charge") { (order: Order, context) in
///     try await bank.charge(order, idempotencyKey: context.idempotencyKey)
/// }
///
/// // In a workflow:
/// let receipt = try await context.executeActivity(charge, order, step: "charge")
/// ```
///
/// List each activity in your application's `activities`. An activity runs at least once for each step: it runs again
/// after a retryable error or a worker crash. The workflow receives exactly one result. Callers of a gateway cannot run
/// an activity directly.
public struct Activity<Input: Codable & Sendable, Output: Codable & Sendable>: AnyActivity {
    /// The description from which a worker runs the activity.
    public let definition: ActivityDefinition

    /// The activity's name.
    public var name: String { definition.name }

    /// Creates an activity.
    ///
    /// - Parameters:
    ///   - name: A stable name of 1 to 100 of the characters `A-Z a-z 0-9 . _ -`. It must differ from the names of all
    ///     other activities and agents.
    ///   - pool: The pool whose workers run the activity. The default is the default pool.
    ///   - concurrency: The maximum number of attempts that one worker runs at a time. The default is the setting
    ///     `agent.concurrency`, or else 256.
    ///   - run: Performs one attempt. It must return soon after its Swift task is cancelled.
    public init(
        _ name: String, pool: AgentPool = .default, concurrency: Int? = nil,
        run: @escaping @Sendable (Input, ActivityContext) async throws -> Output
    ) {
        definition = ActivityDefinition(name: name, pool: pool, concurrency: concurrency) { input, context in
            try Payload.json(await run(MessageCoding.decode(Input.self, from: Bytes(input.utf8)), context)).text
        }
    }

    /// Creates an activity that returns no value.
    ///
    /// - Parameters:
    ///   - name: A stable name of 1 to 100 of the characters `A-Z a-z 0-9 . _ -`.
    ///   - pool: The pool whose workers run the activity. The default is the default pool.
    ///   - concurrency: The maximum number of attempts that one worker runs at a time. The default is the setting
    ///     `agent.concurrency`, or else 256.
    ///   - run: Performs one attempt.
    public init(
        _ name: String, pool: AgentPool = .default, concurrency: Int? = nil,
        run: @escaping @Sendable (Input, ActivityContext) async throws -> Void
    ) where Output == NoReply {
        self.init(name, pool: pool, concurrency: concurrency) { (input, context) -> NoReply in
            try await run(input, context)
            return NoReply()
        }
    }
}

/// An ``Activity`` with any input and output types. Use it to declare a list of activities.
public protocol AnyActivity: Sendable {
    /// The description from which a worker runs the activity.
    var definition: ActivityDefinition { get }
}

/// An activity whose types have been erased. Only ``Activity`` creates values of this type.
public struct ActivityDefinition: Sendable {
    package let name: String
    package let pool: AgentPool
    package let concurrency: Int?
    /// Runs the activity with JSON input, and returns JSON.
    package let run: @Sendable (String, ActivityContext) async throws -> String
}

/// Information about one attempt of an ``Activity``.
public struct ActivityContext: Sendable {
    /// A key to pass to external systems, so that a repeated attempt has no second effect.
    ///
    /// It is the same in every attempt of a step. It differs for every other step, and for a later run that reuses the
    /// workflow's id.
    public let idempotencyKey: String
    /// The id of the workflow that runs the activity.
    public let workflowID: String
    /// The number of this attempt, from 1.
    public let attempt: Int
    /// The number of times that workers have postponed the task. The workflow counts them as attempts too.
    package var postponements = 0
    /// The instant at which the step times out.
    public let deadline: ContinuousClock.Instant
    /// The identity on whose behalf the activity runs.
    public let caller: Caller
    /// A client that acts as ``caller`` and is restricted to the workflow's tenant.
    public let cluster: OrchestraClient
    /// The services that the worker provides, such as its kernel.
    package let services: ServiceContext

    package init(
        idempotencyKey: String, workflowID: String, attempt: Int, deadline: ContinuousClock.Instant, caller: Caller,
        cluster: OrchestraClient, services: ServiceContext
    ) {
        self.idempotencyKey = idempotencyKey
        self.workflowID = workflowID
        self.attempt = attempt
        self.deadline = deadline
        self.caller = caller
        self.cluster = cluster
        self.services = services
    }
}

extension WorkflowContext {
    /// Runs an activity on a worker and returns its output.
    ///
    /// - Parameters:
    ///   - activity: The activity. The application must list it in its `activities`.
    ///   - input: The activity's input. Its JSON encoding is limited to 100 MiB.
    ///   - step: The step's name, which must be unique within the workflow.
    ///   - timeout: The time limit for all attempts together, including time in the queue. The default is 5 minutes.
    ///   - retry: The retry policy. The default is ``RetryPolicy/default``.
    /// - Returns: The activity's output.
    /// - Throws: `OrchestraError` with `activityFailed`, `stepTimedOut` or `tooLarge`, or `CancellationError` if the
    ///   workflow is cancelled.
    @discardableResult
    public func executeActivity<Input, Output>(
        _ activity: Activity<Input, Output>, _ input: Input, step: String, timeout: Duration = .seconds(300),
        retry: RetryPolicy = .default
    ) async throws -> Output {
        var request = StepRequest(
            step, kind: .activity, target: activity.name, input: try offload(Payload.json(input).text), timeout: timeout
        )
        request.retry = try retry.journaled()
        return try await value(StepCommand(request, sameAs: input))
    }

    /// Runs a step whose input and output are text. The handler's ``TaskRoute`` decides whether one task or a child
    /// workflow performs it.
    package func executeTextStep(
        on handler: String, input: String, step: String, timeout: Duration, retry: RetryPolicy
    ) async throws -> String {
        var request = StepRequest(step, kind: .agent, target: handler, input: try offload(input), timeout: timeout)
        request.retry = try retry.journaled()
        return try await text(StepCommand(request))
    }

    /// Schedules one task of a built-in workflow. A replay does not compare its input, because a later version of
    /// Orchestra may encode it differently.
    package func executeTask(
        _ kind: TaskKind, on handler: String, input: String, step: String, timeout: Duration, retry: RetryPolicy?
    ) async throws -> TaskOutput {
        var request = StepRequest(step, kind: .agent, target: handler, input: try offload(input), timeout: timeout)
        request.task = kind
        request.retry = retry
        let completion = try await self.completion(of: StepCommand(request, isSame: { _ in true }))
        var output = TaskOutput(try resolve(completion.get()).text, privateText: completion.privateValue)
        output.attempts = completion.work?.attempts ?? 1
        return output
    }
}

extension RetryPolicy {
    /// Returns the policy for a step's journal entry, or `nil` if it is the default.
    fileprivate func journaled() throws(OrchestraError) -> RetryPolicy? {
        guard backoffCoefficient.isFinite else {
            throw OrchestraError(.invalidArgument, "The retry policy's backoff coefficient must be a finite number.")
        }
        return self == .default ? nil : self
    }
}
