import OrchestraCore
package import OrchestraGrains

/// The query with which a worker checks whether a workflow still needs a task.
package struct AwaitsTask: GrainQuery {
    package typealias Reply = Bool
    package static let name = "AwaitsTask"

    /// The task's id.
    package var task: String
    /// The number of attempts that had been made when the task was scheduled. It distinguishes the retries of one task.
    package var attempts: Int32
    /// Whether the query waits until the task is no longer needed, up to the call's deadline.
    package var waits: Bool?

    package init(task: String, attempts: Int32, waits: Bool? = nil) {
        self.task = task
        self.attempts = attempts
        self.waits = waits
    }
}

/// The command that durably records which worker runs an attempt of a task.
package struct ClaimTask: GrainCommand {
    package enum Reply: Codable, Sendable, Hashable {
        /// The worker may run the task. The input is included if the worker asked for it.
        case granted(input: String?)
        /// The attempt was started earlier, under this lease.
        case held(lease: String)
        case notNeeded
    }

    /// The task's id.
    var task: String
    /// The number of attempts that had been made when the task was scheduled.
    var attempts: Int32
    /// The worker's lease. The workflow stores it without interpreting it.
    var lease: String
    var needsInput: Bool

    package init(task: String, attempts: Int32, lease: String, needsInput: Bool) {
        self.task = task
        self.attempts = attempts
        self.lease = lease
        self.needsInput = needsInput
    }
}

/// The query for the number of crashes that count against a task. The reply is `nil` if the attempt is not needed.
package struct GetCrashCount: GrainQuery {
    package typealias Reply = Int32?

    var task: String
    var attempts: Int32

    package init(task: String, attempts: Int32) {
        self.task = task
        self.attempts = attempts
    }
}

/// The command that resets the crash count of a task that has proved harmless.
package struct ClearCrashes: GrainCommand {
    package typealias Reply = NoReply

    var task: String
    var attempts: Int32

    package init(task: String, attempts: Int32) {
        self.task = task
        self.attempts = attempts
    }
}

/// The command with which a running activity stores a progress message or a checkpoint.
struct ReportProgress: GrainCommand {
    typealias Reply = NoReply

    var task: String
    /// The number of attempts that had been made when the task was scheduled.
    var attempts: Int32
    var message: String?
    /// The checkpoint as JSON.
    var checkpoint: String?
}

/// The query for the latest checkpoint of a task, as JSON.
struct GetCheckpoint: GrainQuery {
    typealias Reply = String?

    var task: String
}
