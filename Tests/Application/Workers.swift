import Foundation
import Orchestra

/// The workflows and activities with which the system tests check workers, flow control and external topics.
enum Workers {
    static let workflows: [any Workflow.Type] = [
        RunJob.self, FanOut.self, Limited.self, Triage.self, CallTool.self, Delegate.self,
    ]
    static let activities: [any AnyActivity] = [job, increment, wordCount]
    static let topics: [TopicRoute] = [
        .startWorkflow(
            from: Triage.tickets, id: { "ticket-\($0.value.number)" }, workflow: { Triage(ticket: $0.value) }),
        .sendCommand(from: ExternalTopic(bytes: "shop.visits"), to: Visits.self) { record in
            if record.key == "trap" { kill(getpid(), SIGKILL) }
            return (record.key ?? "anonymous", Visits.Add(text: String(decoding: record.value, as: UTF8.self)))
        },
        .publish(to: Triage.verdicts),
    ]

    static let increment = Activity("increment") { (number: Int, _) in number + 1 }
    static let wordCount = Activity<CallTool, JSONValue>("count-words", server: "python", tool: "count_words")

    /// Waits, blocks or traps, and appends its events to a file that the test reads.
    static let job = Activity("job") { (job: RunJob, context) -> Int in
        try job.log("start \(context.workflowID) \(context.attempt)")
        defer { try? job.log("end \(context.workflowID) \(context.attempt)") }
        // Each sleep simulates work whose duration the test chooses.
        switch job.kind {
        case "trap":
            try await Task.sleep(for: .seconds(job.seconds))
            // A trap would spend seconds on a backtrace.
            kill(getpid(), SIGKILL)
        case "block": _ = { usleep(UInt32(job.seconds * 1e6)) }()
        case "thread": _ = try await runBlocking { usleep(UInt32(job.seconds * 1e6)) }
        case "pages":
            for page in try await (context.lastCheckpoint(as: Int.self) ?? 0)..<10 {
                try await Task.sleep(for: .seconds(job.seconds))
                try job.log("page \(context.workflowID) \(page)")
                try await context.saveCheckpoint(page + 1, progress: "\(page + 1) of 10")
            }
        default: try await Task.sleep(for: .seconds(job.seconds))
        }
        return context.attempt
    }
}

struct RunJob: Workflow {
    var kind: String
    var seconds: Double
    /// The path of the file for the activity's events. It must end with `.events`.
    var file: String
    var priority: Int32?
    var padding: String?

    var scheduling: Scheduling { Scheduling(priority: priority.flatMap(Scheduling.Priority.init)) }

    func run(_ context: WorkflowContext) async throws -> Int {
        try await context.executeActivity(Workers.job, self, step: "job", timeout: .seconds(1_200))
    }

    fileprivate func log(_ line: String) throws {
        // The API fuzzer starts this workflow with random paths.
        guard file.hasSuffix(".events") else { return }
        let descriptor = open(file, O_WRONLY | O_APPEND | O_CREAT, 0o644)
        try FileHandle(fileDescriptor: descriptor, closeOnDealloc: true).write(contentsOf: Data("\(line)\n".utf8))
    }
}

struct FanOut: Workflow {
    var count: Int

    func run(_ context: WorkflowContext) async throws -> Int {
        // A negative count would trap.
        try await context.map(0..<max(count, 0), concurrency: count) { index, number in
            try await context.executeActivity(Workers.increment, number, step: "step \(index)")
        }.reduce(0, +)
    }
}

/// Runs with at most three workflows per customer, and returns the times at which its function started and ended.
struct Limited: Workflow {
    var customer: String
    var job: RunJob

    var scheduling: Scheduling { Scheduling(flowControl: FlowControl(key: customer, concurrency: 3)) }

    func run(_ context: WorkflowContext) async throws -> [Int64] {
        let start = context.now
        try context.setQueryValue(start.millisecondsSinceEpoch, for: "start")
        try await context.executeActivity(Workers.job, job, step: "job")
        guard job.kind != "fail" else { throw OrchestraError(.invalidArgument, "The test asked for a failure.") }
        return [start, context.now].map(\.millisecondsSinceEpoch)
    }
}

struct Triage: Workflow {
    struct Ticket: Codable, Sendable {
        var number: Int
    }

    static let tickets = ExternalTopic<Ticket>(json: "helpdesk.tickets")
    static let verdicts = ExternalTopic<Ticket>(json: "helpdesk.verdicts")

    var ticket: Ticket

    func run(_ context: WorkflowContext) async throws -> String {
        try await context.publish(ticket, to: Triage.verdicts, key: "ticket-\(ticket.number)", step: "verdict")
        return "done"
    }
}

struct Visits: Grain, Codable {
    static let type: GrainType = "visits"

    struct Add: GrainCommand {
        typealias Reply = NoReply
        var text: String
    }

    struct Read: GrainQuery {
        typealias Reply = [String]
    }

    var texts: [String] = []

    static let handlers = Handlers<Self> {
        Command(Add.self) { visits, add, _ in
            visits.texts.append(add.text)
            return NoReply()
        }
        Query(Read.self) { visits, _ in visits.texts }
    }
}

struct CallTool: Workflow {
    var text: String

    func run(_ context: WorkflowContext) async throws -> JSONValue {
        try await context.executeActivity(Workers.wordCount, self, step: "count")
    }
}

/// Has an agent or a team answer a text.
struct Delegate: Workflow {
    var agent: String
    var text: String
    /// The number of times to repeat the text. The default is 1.
    var times: Int?

    func run(_ context: WorkflowContext) async throws -> String {
        let count = min(max(times ?? 1, 1), (2 << 20) / max(text.utf8.count, 1) + 1)
        return try await context.runAgent(named: agent, String(repeating: text, count: count), step: "answer")
    }
}
