import Crypto
package import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// The query for a workflow's events. It waits until there is a new event.
///
/// Events are derived from the journal and the workflow's status. Any silo can resume from an event's id, so a client
/// that reconnects receives each event exactly once.
package struct GetEvents: GrainQuery {
    package static let name = "GetEvents"

    package struct Reply: Codable, Sendable {
        package var events: [Event]
        /// Whether these are the final events, unless the workflow is later reset.
        package var isLast: Bool
    }

    package struct Event: Codable, Sendable {
        package var id: String
        package var name: String
        package var data: JSONValue
    }

    /// The id of the last event that the client has received, or `nil` to start from the beginning.
    package var after: String?

    package init(after: String?) { self.after = after }
}

/// Derives a workflow's events from the state of its grain.
struct WorkflowEvents {
    /// The maximum number of journal events in one reply.
    private static let maximumCount = 500
    /// The maximum size of a step output that an event includes, in bytes.
    private static let maximumOutput = 16 << 10

    /// A client's position in the event stream. Its text form is the event id.
    private struct Cursor: LosslessStringConvertible {
        /// Identifies the journal.
        var run: Int64 = 0
        /// The number of journal entries that the client has consumed.
        var entries = 0
        /// A hash of the last status that the client received.
        var status = ""

        init() {}

        init?(_ text: String) {
            let parts = text.split(separator: "-", omittingEmptySubsequences: false)
            guard parts.count == 3, let run = Int64(parts[0]), let entries = Int(parts[1]), entries >= 0 else {
                return nil
            }
            self.run = run
            self.entries = entries
            status = String(parts[2])
        }

        var description: String { "\(run)-\(entries)-\(status)" }
    }

    private let snapshot: WorkflowSnapshot
    private let state: WorkflowState

    init(_ snapshot: WorkflowSnapshot, _ state: WorkflowState) {
        self.snapshot = snapshot
        self.state = state
    }

    /// Returns the events that follow an event id. `elements` is the whole encoded journal.
    ///
    /// - Throws: `QueryNotReady` if there is no new event, or ``OrchestraError`` with `invalidArgument` for a malformed
    ///   id.
    func since(_ id: String?, _ elements: [Bytes]) throws -> GetEvents.Reply {
        guard var cursor = id.map(Cursor.init) ?? Cursor() else {
            throw OrchestraError(
                .invalidArgument, "\"\(id ?? "")\" is not a valid event id.",
                nextStep: "Send the id of the last received event unchanged.")
        }
        // Continue-as-new starts a new journal, whereas a reset appends to the existing one.
        let run = state.acceptedAt.millisecondsSinceEpoch &+ Int64(state.execution.continuations)
        if cursor.run != run || cursor.entries > elements.count { cursor.entries = 0 }
        cursor.run = run
        var events: [GetEvents.Event] = []
        // Some entries, such as the results that a fork inherits, produce no event.
        for element in elements.dropFirst(cursor.entries) {
            guard events.count < WorkflowEvents.maximumCount else { break }
            cursor.entries += 1
            guard let (name, data) = event(try JournalEntry(json: element)) else { continue }
            events.append(GetEvents.Event(id: cursor.description, name: name, data: data))
        }
        let isAtEnd = cursor.entries >= elements.count
        let status = String(Hexadecimal.text(of: SHA256.hash(data: snapshot.json.jsonBytes)).prefix(8))
        if isAtEnd, status != cursor.status {
            cursor.status = status
            events.append(GetEvents.Event(id: cursor.description, name: "status", data: snapshot.json))
        }
        guard !events.isEmpty || snapshot.isFinished else { throw QueryNotReady() }
        return GetEvents.Reply(events: events, isLast: isAtEnd && snapshot.isFinished)
    }

    /// Returns the name and data of the event for a journal entry, or `nil` if clients do not see the entry.
    private func event(_ entry: JournalEntry) -> (String, JSONValue)? {
        switch entry {
        case .stepRequested(let step): ("step", data(of: step))
        case .event(.completion(let completion)): ("step", data(of: completion))
        case .event(.interruption(let at)): ("interrupted", ["at": .time(Timestamp(millisecondsSinceEpoch: at))])
        case .event(.cancellation(let at)): ("cancelling", ["at": .time(Timestamp(millisecondsSinceEpoch: at))])
        case .signalReceived(let signal): ("signal", ["name": .string(signal.signal)])
        case .started, .resultInherited, .decisionsInherited: nil
        }
    }

    private func data(of step: StepRequest) -> JSONValue {
        var members: [JSONValue.Member] = [
            ("name", .string(step.name)), ("kind", .string(step.kind.rawValue)), ("target", .string(step.target)),
            ("status", "waiting"), ("queuedAt", .time(Timestamp(millisecondsSinceEpoch: step.at))),
        ]
        if step.kind == .approval { members.append(("approval", .string("\(snapshot.workflowID)/\(step.number)"))) }
        return .object(members)
    }

    private func data(of completion: StepCompletion) -> JSONValue {
        var members: [JSONValue.Member] = [
            ("name", .string(completion.step)), ("status", completion.failure == nil ? "completed" : "failed"),
            ("finishedAt", .time(Timestamp(millisecondsSinceEpoch: completion.at))),
        ]
        if let work = completion.work {
            members += [
                ("worker", .string(work.worker)), ("attempts", .integer(work.attempts)),
                ("startedAt", .time(Timestamp(millisecondsSinceEpoch: work.startedAt))),
            ]
        }
        switch completion.outcome {
        case .failure(let error): members.append(("error", .string(error.message)))
        case .success(let value) where completion.size <= WorkflowEvents.maximumOutput:
            members.append(("output", value.json))
        case .success: members.append(("outputBytes", .integer(completion.size)))
        }
        return .object(members)
    }
}
