import Crypto
package import OrchestraCore
package import OrchestraGrains
package import OrchestraRecords

/// One entry of a workflow's journal.
///
/// The journal is a durable list of the workflow's grain. The function receives one committed sequence of history
/// events, and each step records how many events the function had received when it requested the step. A replay of the
/// same events must therefore request the same steps at the same points.
package enum JournalEntry: Sendable {
    /// The first entry of an execution. `seed` varies the random numbers of executions that share a journal.
    case started(input: Payload, seed: Int = 0)
    case stepRequested(StepRequest)
    case event(HistoryEvent)
    /// A signal that arrived before a step waited for it.
    case signalReceived(DeliverSignal)
    /// The result of a step in the workflow that this one was forked from.
    case resultInherited(StepCompletion)
    /// The approval decisions that were made before a reset or fork.
    case decisionsInherited([PastDecision])

    package var input: Payload? { if case .started(let input, _) = self { input } else { nil } }
    package var step: StepRequest? { if case .stepRequested(let step) = self { step } else { nil } }
    package var completion: StepCompletion? { if case .event(let event) = self { event.completion } else { nil } }
}

/// An event that a workflow's function reacts to.
package enum HistoryEvent: Sendable {
    case completion(StepCompletion)
    /// The workflow was cancelled at this time, in milliseconds since 1970.
    case cancellation(at: Int64)
    /// A signal interrupted the pending steps at this time, in milliseconds since 1970. The workflow continues.
    case interruption(at: Int64)

    var completion: StepCompletion? { if case .completion(let completion) = self { completion } else { nil } }

    /// The time at which the event was journaled.
    var time: Timestamp {
        switch self {
        case .completion(let completion): Timestamp(millisecondsSinceEpoch: completion.at)
        case .cancellation(let at), .interruption(let at): Timestamp(millisecondsSinceEpoch: at)
        }
    }
}

/// An entry is stored as a JSON object with one member that names its case.
extension JournalEntry: Codable {
    private enum CodingKeys: CodingKey {
        case input, seed, step, completion, cancelledAt, interruptedAt, signal, inherited, decisions
    }

    package init(from decoder: any Decoder) throws {
        let values = try decoder.container(keyedBy: CodingKeys.self)
        if values.contains(.step) {
            self = .stepRequested(try values.decode(StepRequest.self, forKey: .step))
        } else if values.contains(.completion) {
            self = .event(.completion(try values.decode(StepCompletion.self, forKey: .completion)))
        } else if values.contains(.cancelledAt) {
            self = .event(.cancellation(at: try values.decode(Int64.self, forKey: .cancelledAt)))
        } else if values.contains(.interruptedAt) {
            self = .event(.interruption(at: try values.decode(Int64.self, forKey: .interruptedAt)))
        } else if values.contains(.signal) {
            self = .signalReceived(try values.decode(DeliverSignal.self, forKey: .signal))
        } else if values.contains(.inherited) {
            self = .resultInherited(try values.decode(StepCompletion.self, forKey: .inherited))
        } else if values.contains(.decisions) {
            self = .decisionsInherited(try values.decode([PastDecision].self, forKey: .decisions))
        } else {
            self = .started(
                input: try values.decode(Payload.self, forKey: .input),
                seed: try values.decodeIfPresent(Int.self, forKey: .seed) ?? 0)
        }
    }

    package func encode(to encoder: any Encoder) throws {
        var values = encoder.container(keyedBy: CodingKeys.self)
        switch self {
        case .started(let input, let seed):
            try values.encode(input, forKey: .input)
            if seed != 0 { try values.encode(seed, forKey: .seed) }
        case .stepRequested(let step): try values.encode(step, forKey: .step)
        case .event(.completion(let completion)): try values.encode(completion, forKey: .completion)
        case .event(.cancellation(let at)): try values.encode(at, forKey: .cancelledAt)
        case .event(.interruption(let at)): try values.encode(at, forKey: .interruptedAt)
        case .signalReceived(let signal): try values.encode(signal, forKey: .signal)
        case .resultInherited(let result): try values.encode(result, forKey: .inherited)
        case .decisionsInherited(let decisions): try values.encode(decisions, forKey: .decisions)
        }
    }

    /// Decodes a stored entry.
    ///
    /// - Throws: ``OrchestraError`` with `invalidArgument` if the JSON is not an entry.
    package init(json: Bytes) throws(OrchestraError) {
        self = try MessageCoding.decode(JournalEntry.self, from: json)
    }
}

extension DurableList where Element == JournalEntry {
    package static let journal = DurableList("journal")
}

extension DurableList {
    /// The entries that a workflow writes for other readers, such as the messages of a conversation.
    package static var written: DurableList { DurableList("written") }
}

/// The journaled description of a step.
package struct StepRequest: Codable, Sendable, Hashable {
    /// The rules of an approval step.
    package struct ApprovalOptions: Codable, Sendable, Hashable {
        var onTimeout: Escalation
        /// The decisions that the requester may make.
        var rule: ApprovalRule
        /// The ``StepRequest/actionName`` of the steps that the approval authorizes, if the workflow names them.
        var authorizes: String?
    }

    /// The step's name, which is unique within an execution.
    package var name: String
    package var kind: StepKind
    /// The activity, agent, grain command, topic, approver group, signal or workflow that the step addresses.
    package var target = ""
    /// The step's input. It is `nil` if the step has none, or if it was too large for the journal.
    package var input: String?
    /// The timeout in milliseconds.
    package var timeout: Int64?
    /// The deadline in milliseconds since 1970, if the function gave an instant instead of a timeout.
    package var until: Int64?
    /// The retry policy of an activity or agent step, unless it is the default.
    package var retry: RetryPolicy?
    /// The kind of the step's task, unless that follows from the kind of the step. See ``taskKind``.
    var task: TaskKind?
    package var approval: ApprovalOptions?
    /// The action that the step is a part of. See ``WorkflowContext/performing(action:)``.
    var action: String?
    /// Whether later steps run under the identity of the caller who completes this one.
    package var adoptsCaller: Bool?
    /// The step's position in the workflow, from 0. It is set when the step is journaled.
    package var number = 0
    /// The number of history events that the function had received when it requested the step.
    package var after = 0
    /// The time at which the step was journaled, in milliseconds since 1970.
    package var at: Int64 = 0

    init(_ name: String, kind: StepKind, target: String = "", input: String? = nil, timeout: Duration? = nil) {
        self.name = name
        self.kind = kind
        self.target = target
        self.input = input
        self.timeout = timeout?.wholeMilliseconds
    }

    /// The name by which an approval authorizes this step. Most steps are an action of their own.
    var actionName: String { action ?? name }

    /// The kind of task that a worker receives for this step, if the step has a task.
    package var taskKind: TaskKind { task ?? (kind == .activity ? .activity : .agent) }

    /// Returns whether a child workflow may have performed the step. If a route has replaced the step's task with a
    /// child, its completion has no report from a worker.
    func mayHaveChild(after completion: StepCompletion?) -> Bool {
        kind == .workflow || kind == .agent && completion?.work == nil
    }

    /// Returns the current timeout of the step. An escalated approval request has the timeout of its escalation.
    func currentTimeout(of step: PendingStep) -> Duration {
        if step.escalations > 0, case .escalate(_, let timeout, _) = escalation(after: Int(step.escalations) - 1) {
            return timeout
        }
        return step.dueAt.duration(since: Timestamp(millisecondsSinceEpoch: at))
    }

    /// Returns the group that decides an approval request after it has been escalated `count` times.
    func approvers(after count: Int) -> String {
        guard count > 0, case .escalate(let group, _, _) = escalation(after: count - 1) else { return target }
        return group
    }

    /// Returns the action at the timeout of an approval request that has been escalated `count` times.
    func escalation(after count: Int) -> Escalation? {
        var next = approval?.onTimeout
        for _ in 0..<count {
            guard case .escalate(_, _, let onTimeout) = next else { return next }
            next = onTimeout
        }
        return next
    }

    /// Identifies the step's kind, target and input. A fork or reset reuses a result only for the same fingerprint.
    var fingerprint: String {
        StepRequest.digest(of: "\(kind.rawValue)\0\(target)\0\(input ?? "")".utf8)
    }

    package static func digest(of bytes: some Sequence<UInt8>) -> String {
        Hexadecimal.text(of: SHA256.hash(data: Array(bytes)))
    }

    func with(_ input: String) -> StepRequest {
        var request = self
        request.input = input
        return request
    }
}

extension StepKind {
    /// Whether a worker performs the step.
    var isTask: Bool { self == .activity || self == .agent }

    /// The code of the error with which a step of this kind fails if its task or its child workflow fails.
    var failureCode: OrchestraError.Code {
        switch self {
        case .activity: .activityFailed
        case .agent: .agentFailed
        default: .childWorkflowFailed
        }
    }
}

/// The result of a step.
package struct StepCompletion: Codable, Sendable {
    package enum Outcome: Sendable {
        case success(Payload)
        case failure(StoredError)
    }

    /// A worker's report on the task of a step.
    package struct Work: Codable, Sendable {
        package var worker: String
        package var attempts: Int
        package var startedAt: Int64
        package var finishedAt: Int64
        package var model: String?
        package var functions: [FunctionCall]
    }

    /// A kernel function that an agent called during a task.
    package struct FunctionCall: Codable, Sendable, Hashable {
        /// The number of the task's step.
        package var step: Int
        package var plugin: String
        package var function: String
        package var output: String
    }

    /// The step's name.
    package var step: String
    package var outcome: Outcome
    /// The time at which the result was journaled, in milliseconds since 1970.
    package var at: Int64
    package var work: Work?
    /// The ``TaskOutput/privateText`` of the step's task.
    var privateValue: String?
    /// The encoded identity under which the following steps run.
    var caller: String?
    /// The encoded identity that has sent the step's signal, unless it is the ``caller``. A reset delivers the signal
    /// again with this identity.
    var sender: String?
    /// For a result that a fork inherits, the ``StepRequest/fingerprint`` of the step that produced it.
    var fingerprint: String?
    /// Whether the result comes from before a reset or fork.
    var isInherited: Bool?
    /// Whether this is the output of a child workflow that requested an approval without naming the step that it
    /// authorizes.
    var carriesApproval: Bool?

    init(_ step: String, at now: Timestamp, _ result: Result<Payload, OrchestraError>, work: Work? = nil) {
        self.step = step
        at = now.millisecondsSinceEpoch
        self.work = work
        switch result {
        case .success(let value): outcome = .success(value)
        case .failure(let error):
            let message = Secrets.shared.redacting(error.wholeMessage).truncated(toBytes: 8_000)
            let cause = error.causeCode?.rawValue.truncated(toBytes: 100)
            outcome = .failure(StoredError(code: error.code.rawValue, message: message, causeCode: cause))
        }
    }

    /// Creates the result of a step that receives a signal.
    init(_ signal: DeliverSignal, for request: StepRequest, at now: Timestamp) {
        self.init(request.name, at: now, .success(signal.text))
        // An unknown sender leaves the identity unchanged. It must not become the anonymous caller, who is trusted.
        if request.adoptsCaller == true { caller = signal.caller } else { sender = signal.caller }
    }

    var value: Payload? { if case .success(let value) = outcome { value } else { nil } }
    var failure: StoredError? { if case .failure(let error) = outcome { error } else { nil } }
    /// The size of the value in bytes.
    var size: Int { value?.text.utf8.count ?? 0 }

    /// Returns the step's value, or throws its error.
    func get() throws(OrchestraError) -> Payload {
        switch outcome {
        case .success(let value): return value
        case .failure(let error): throw error.error
        }
    }

    func decoded<Value: Decodable>() throws(OrchestraError) -> Value { try get().decode(Value.self) }
}

extension StepCompletion.Outcome: Codable {
    private enum CodingKeys: CodingKey {
        case text, json, failure
    }

    package init(from decoder: any Decoder) throws {
        let values = try decoder.container(keyedBy: CodingKeys.self)
        if values.contains(.failure) {
            self = .failure(try values.decode(StoredError.self, forKey: .failure))
        } else {
            let isJSON = values.contains(.json)
            self = .success(
                Payload(text: try values.decode(String.self, forKey: isJSON ? .json : .text), isJSON: isJSON))
        }
    }

    package func encode(to encoder: any Encoder) throws {
        var values = encoder.container(keyedBy: CodingKeys.self)
        switch self {
        case .success(let value): try values.encode(value.text, forKey: value.isJSON ? .json : .text)
        case .failure(let error): try values.encode(error, forKey: .failure)
        }
    }
}
