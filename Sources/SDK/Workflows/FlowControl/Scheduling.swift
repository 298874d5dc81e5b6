import OrchestraCore
import OrchestraRecords

/// The rules that decide when a workflow starts, and how its tasks share the workers with other tasks.
///
/// ```swift
/// struct Investigation: Workflow {
///     var customer: String
///
///     var scheduling: Scheduling {
///         Scheduling(priority: .low, flowControl: FlowControl(key: customer, concurrency: 3))
///     }
/// }
/// ```
public struct Scheduling: Sendable, Hashable {
    /// The share of the workers that a workflow's tasks get while other tasks of the same tenant are waiting.
    ///
    /// If tasks of all priorities are waiting, a worker starts 16 high and 4 normal tasks for each low task.
    public enum Priority: Int32, Sendable, Hashable, CaseIterable {
        /// The priority for work that a person is waiting for.
        case high = 1
        /// The default priority.
        case normal = 0
        /// The priority for background work.
        case low = -1
    }

    /// The priority of the workflow's tasks, or `nil` to inherit it.
    public var priority: Priority?
    /// The key by which tasks of the same tenant and priority take turns, or `nil` to inherit it.
    public var fairnessKey: String?
    /// The limits that can delay the start of the workflow. Child workflows do not inherit them.
    public var flowControl: FlowControl?

    /// Creates scheduling rules.
    ///
    /// - Parameters:
    ///   - priority: The priority of the workflow's tasks. The default is that of the parent workflow, or else
    ///     `normal`.
    ///   - fairnessKey: A key such as a user id, of which the first 200 bytes count. The default is that of the parent
    ///     workflow, or else the empty key.
    ///   - flowControl: The limits that can delay the start of the workflow. The default is none.
    public init(priority: Priority? = nil, fairnessKey: String? = nil, flowControl: FlowControl? = nil) {
        self.priority = priority
        self.fairnessKey = fairnessKey
        self.flowControl = flowControl
    }
}

/// Cluster-wide limits on the workflows of one type and tenant that have the same key.
///
/// A workflow is debounced first. It then waits, in the order of arrival, until the concurrency limit and the rate
/// limit allow it to start. If workflows declare different limits for one key, those of the latest workflow apply.
public struct FlowControl: Codable, Sendable, Hashable {
    /// A maximum number of starts within any period of a given length.
    public struct Rate: Codable, Sendable, Hashable {
        /// The maximum number of starts.
        public var count: Int
        /// The length of the period.
        public var period: Duration

        /// Creates a rate limit.
        ///
        /// - Parameters:
        ///   - count: The maximum number of starts, from 1 to 10,000.
        ///   - period: The length of the sliding window, from 1 millisecond to 365 days.
        public init(_ count: Int, per period: Duration) {
            self.count = count
            self.period = period
        }
    }

    /// The key that the limits apply to.
    public var key: String
    /// The maximum number of workflows that run at the same time, or `nil` for no limit.
    public var concurrency: Int?
    /// The maximum rate at which workflows start, or `nil` for no limit.
    public var rate: Rate?
    /// The delay during which a later workflow with the same key replaces this one, or `nil` for no delay.
    public var debounce: Duration?

    /// Creates limits. If a value is out of range, the workflow fails with `invalidArgument`.
    ///
    /// - Parameters:
    ///   - key: The key, such as a customer's id. The default is one key for all workflows of the type.
    ///   - concurrency: The maximum number of running workflows, from 1 to 1,000. The default is no limit.
    ///   - rate: The maximum rate of starts. The default is no limit.
    ///   - debounce: A delay from 1 millisecond to 365 days. If another workflow with the key arrives during the delay,
    ///     the earlier workflow is cancelled before it has run. The default is no delay.
    public init(key: String = "", concurrency: Int? = nil, rate: Rate? = nil, debounce: Duration? = nil) {
        self.key = key
        self.concurrency = concurrency
        self.rate = rate
        self.debounce = debounce
    }

    /// Checks the ranges, which keep the state of a ``FlowControlGrain`` within its size limit.
    fileprivate func validate() throws(OrchestraError) {
        let periods = Duration.milliseconds(1)...Duration.days(365)
        let rules = [
            ((1...1_000).contains(concurrency ?? 1), "a concurrency from 1 to 1,000"),
            ((1...10_000).contains(rate?.count ?? 1), "a rate of 1 to 10,000 starts"),
            (periods.contains(rate?.period ?? .seconds(1)), "a rate period from 1 millisecond to 365 days"),
            (periods.contains(debounce ?? .seconds(1)), "a debounce delay from 1 millisecond to 365 days"),
        ]
        for case (false, let expected) in rules {
            throw OrchestraError(
                .invalidArgument, "The workflow's flow control is invalid.", nextStep: "Use \(expected).")
        }
    }
}

extension WorkflowContext {
    /// The name of the step in which a workflow waits for its permit.
    private static let admissionStep = "(flow control)"

    /// Applies a workflow's scheduling rules, and waits until its flow control allows it to start.
    ///
    /// A replay follows the journal instead of the rules, so a deployment can add, change or remove flow control.
    func apply(_ scheduling: Scheduling) async throws {
        run.updateMetadata {
            $0.priority = scheduling.priority
            $0.fairnessKey = scheduling.fairnessKey?.truncated(toBytes: 200)
        }
        var request = StepRequest(WorkflowContext.admissionStep, kind: .admission, timeout: .days(3_650))
        if !run.validator.isRecorded(request.name) {
            guard run.validator.hasEmptyJournal, let limits = scheduling.flowControl else { return }
            try limits.validate()
            request.input = try Payload.json(limits).text
        }
        _ = try await perform(StepCommand(request, isSame: { _ in true }))
    }
}
