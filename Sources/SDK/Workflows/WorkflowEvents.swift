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

        init<Content: APIEvent>(id: String, _ event: Content) {
            self.id = id
            name = Content.eventName
            data = event.json
        }
    }

    /// The id of the last event that the client has received, or `nil` to start from the beginning.
    package var after: String?

    package init(after: String?) { self.after = after }
}

/// Derives a workflow's events from the state of its grain.
struct WorkflowEvents {
    /// The maximum number of journal events in one reply.
    private static let maximumCount = 500
    /// The approximate size at which a reply ends, in bytes. A gateway keeps one reply for each of its streams.
    private static let maximumSize = 64 << 10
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
            guard text.utf8.count <= 64 else { return nil }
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
                .invalidArgument, "\"\(id?.truncated(toBytes: 100) ?? "")\" is not a valid event id.",
                nextStep: "Send the id of the last received event unchanged.")
        }
        // Continue-as-new starts a new journal, whereas a reset appends to the existing one.
        let run = state.acceptedAt.millisecondsSinceEpoch &+ Int64(state.execution.continuations)
        if cursor.run != run || cursor.entries > elements.count { cursor.entries = 0 }
        cursor.run = run
        var events: [GetEvents.Event] = []
        var size = 0
        // Some entries, such as the results that a fork inherits, produce no event.
        for element in elements.dropFirst(cursor.entries) {
            guard events.count < WorkflowEvents.maximumCount, size < WorkflowEvents.maximumSize else { break }
            cursor.entries += 1
            guard let event = event(for: try JournalEntry(json: element)) else { continue }
            events.append(GetEvents.Event(id: cursor.description, event))
            size += min(element.count, WorkflowEvents.maximumOutput)
        }
        let isAtEnd = cursor.entries >= elements.count
        let workflow = API.Workflow(snapshot)
        let status = String(Hexadecimal.text(of: SHA256.hash(data: workflow.json.jsonBytes)).prefix(8))
        if isAtEnd, status != cursor.status {
            cursor.status = status
            events.append(GetEvents.Event(id: cursor.description, workflow))
        }
        guard !events.isEmpty || snapshot.isFinished else { throw QueryNotReady() }
        return GetEvents.Reply(events: events, isLast: isAtEnd && snapshot.isFinished)
    }

    /// Returns the event for a journal entry, or `nil` if clients do not see the entry.
    private func event(for entry: JournalEntry) -> (any APIEvent)? {
        switch entry {
        case .stepRequested(let step): event(for: step)
        case .event(.completion(let completion)): event(for: completion)
        case .event(.interruption(let at)): API.InterruptedEvent(at: Timestamp(millisecondsSinceEpoch: at))
        case .event(.cancellation(let at)): API.CancellingEvent(at: Timestamp(millisecondsSinceEpoch: at))
        case .signalReceived(let signal): API.SignalEvent(name: signal.signal)
        case .started, .resultInherited, .decisionsInherited: nil
        }
    }

    private func event(for step: StepRequest) -> API.StepEvent {
        API.StepEvent(
            name: step.name, kind: step.kind.rawValue, target: step.target, status: .waiting,
            queuedAt: Timestamp(millisecondsSinceEpoch: step.at),
            approval: step.kind == .approval
                ? StepID(workflow: snapshot.workflowID, number: step.number).description : nil)
    }

    private func event(for completion: StepCompletion) -> API.StepEvent {
        var event = API.StepEvent(
            name: completion.step, status: completion.status,
            finishedAt: Timestamp(millisecondsSinceEpoch: completion.at), worker: completion.work?.worker,
            attempts: completion.work?.attempts,
            startedAt: completion.work.map { Timestamp(millisecondsSinceEpoch: $0.startedAt) })
        switch completion.outcome {
        case .failure(let error): event.error = error.message
        case .success(let value) where completion.size <= WorkflowEvents.maximumOutput: event.output = value.json
        case .success: event.outputBytes = completion.size
        }
        return event
    }
}
