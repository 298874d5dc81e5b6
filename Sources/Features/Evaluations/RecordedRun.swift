import Foundation
package import OrchestraAgents
public import OrchestraCore
public import OrchestraGrains
package import OrchestraModels
import OrchestraRecords
package import OrchestraWorkflows

/// Everything that a workflow or a conversation has received from outside, as a fixture that a `TestCluster` replays.
///
/// It has the input, the responses of models, the results of tools and activities, the approval decisions and the
/// signals, including those of child workflows. Create one with `orchestra workflow export`.
public struct RecordedRun: Codable, Sendable {
    private static let currentFormat = 1
    /// The number of parsed copies of a tool call's arguments that exist while a fixture is built and encoded.
    private static let argumentCopies = 4

    /// A response of a model. It is identified by the latest user message and the number of responses since then.
    package struct Response: Codable, Sendable {
        package var input: String
        package var round: Int
        package var message: ChatMessage
    }

    package struct ActivityResult: Codable, Sendable {
        package var name: String
        package var input: String
        package var output: String?
        package var error: String?
    }

    package struct Decision: Codable, Sendable {
        /// The name of the approval step, or `nil` if the decision is known only from a transcript.
        package var step: String?
        package var details: String
        package var approval: Approval
    }

    package struct Signal: Codable, Sendable {
        /// The name of the step that has received the signal.
        package var step: String
        package var name: String
        package var value: Payload
    }

    /// The format of the fixture. Fixtures of development versions have none, and had outcomes only as text.
    var format = RecordedRun.currentFormat
    /// The name of the workflow.
    public let workflow: String
    /// The output of the workflow, or the last answer of the conversation. It is `nil` if there is none.
    public internal(set) var output: String?
    /// The error with which the workflow has failed, or `nil` if it has not.
    public internal(set) var error: String?
    package let input: Payload
    /// The messages to a long-running conversation.
    package var messages: [String] = []
    package var responses: [Response] = []
    package var toolCalls: [EvaluationCase.Call] = []
    package var activities: [ActivityResult] = []
    package var decisions: [Decision] = []
    package var signals: [Signal] = []
}

extension RecordedRun {
    /// Reads a fixture from a file.
    ///
    /// - Parameter path: The path of a file that `orchestra workflow export` has written.
    /// - Throws: `OrchestraError` with `notFound` if the file cannot be read, or with `invalidArgument` if it is not a
    ///   fixture.
    public init(contentsOfFile path: String) throws(OrchestraError) {
        guard let data = FileManager.default.contents(atPath: path) else {
            throw OrchestraError(.notFound, "Cannot read the fixture \(path).", nextStep: "Check the path.")
        }
        struct Header: Decodable { var format: Int? }
        guard try MessageCoding.decode(Header.self, from: Bytes(data)).format == RecordedRun.currentFormat else {
            throw OrchestraError(
                .invalidArgument, "The file \(path) is not a fixture that this version of Orchestra has written.",
                nextStep: "Export the run again.")
        }
        self = try MessageCoding.decode(RecordedRun.self, from: Bytes(data))
    }

    /// Adds a workflow and its descendants.
    ///
    /// - Parameter visited: The ids of the workflows that have been added.
    fileprivate mutating func add(
        _ history: WorkflowHistory, visited: inout Set<String>, _ cluster: OrchestraClient
    ) async throws(OrchestraError) {
        let id = history.snapshot.workflowID
        let isRoot = visited.isEmpty
        visited.insert(id)
        let blobs = cluster.blobs(of: id)
        let transcript = try await cluster.recordedTranscript(of: id)
        try await cluster.blobAccount?.reserve(transcript.parsedArgumentsSize * RecordedRun.argumentCopies)
        let isConversation = ConversationOverview.workflowNames.contains(history.snapshot.workflow)
        for step in history.steps where step.value != nil || step.failure != nil {
            let request = step.request
            var value = step.value
            if let text = value?.text { value?.text = try await blobs.resolve(text) }
            let input = try await blobs.resolve(request.input ?? "")
            switch (request.kind, value) {
            case (.activity, _):
                activities.append(
                    ActivityResult(
                        name: request.target, input: input, output: value?.text, error: step.failure?.message))
            case (.agent, let value?) where request.taskKind == .agent && step.child == nil && !isConversation:
                responses.append(Response(input: input, round: 0, message: .assistant(value.text)))
            case (.approval, let value?):
                decisions.append(
                    Decision(
                        step: request.name, details: step.approvalDetails ?? "",
                        approval: try value.decode(Approval.self)))
            case (.signal, let value?) where isRoot && request.adoptsCaller != true:
                signals.append(Signal(step: request.name, name: request.target, value: value))
            default: break
            }
        }
        try await add(transcript, cluster)
        if isRoot, isConversation, !history.snapshot.isFinished, history.steps.first?.request.adoptsCaller ?? true {
            messages = transcript.inputs
            output = transcript.lastAnswer
            // Only the results of the calls show what the approvers of earlier turns decided.
            decisions += transcript.toolCalls.map { call in
                let approval =
                    call.outcome == .rejected
                    ? Approval(isApproved: false, note: call.result) : Approval(isApproved: true)
                return Decision(details: call.arguments.jsonText, approval: approval)
            }
        }
        // A long-running conversation has forgotten the steps of its earlier turns, but its transcript names members.
        for child in Set(history.steps.compactMap(\.child) + transcript.members.map(\.workflowID)).sorted()
        where !visited.contains(child) {
            do throws(OrchestraError) {
                let lineage = try await cluster.grain(WorkflowGrain.self, key: child).query(GetLineage()).value
                guard lineage == .child else { continue }
                try await add(cluster.history(of: child), visited: &visited, cluster)
            } catch {
                // A step that has failed or is pending may have no child workflow, and a child may have expired.
                guard error.code == .notFound else { throw error }
            }
        }
    }

    private mutating func add(_ transcript: RecordedTranscript, _ cluster: OrchestraClient) async throws(OrchestraError)
    {
        for (messages, response) in transcript.responses {
            let (input, round) = Response.position(after: messages)
            // Every further round of a turn has another copy of the input.
            if round > 0 { try await cluster.blobAccount?.reserve(input.utf8.count) }
            responses.append(Response(input: input, round: round, message: response))
        }
        toolCalls += transcript.toolCalls
    }
}

extension RecordedRun.Response {
    /// Returns the latest user message of a request, and the number of responses that follow it.
    package static func position(after messages: [ChatMessage]) -> (input: String, round: Int) {
        let last = messages.lastIndex { $0.role == .user }
        return (last.map { messages[$0].content } ?? "", messages[(last ?? 0)...].count { $0.role == .assistant })
    }
}

extension OrchestraClient {
    /// Exports a workflow or a conversation, with its child workflows, as a fixture.
    ///
    /// - Parameter id: The id of the workflow or conversation.
    /// - Throws: `OrchestraError` with `notFound` if it does not exist, or with `forbidden` for a user without
    ///   `workflows:manage`.
    public func recordedRun(of id: String) async throws(OrchestraError) -> RecordedRun {
        let history = try await history(of: id)
        let snapshot = history.snapshot
        let blobs = blobs(of: history.snapshot.workflowID)
        var run = RecordedRun(
            workflow: snapshot.workflow, error: snapshot.status == .failed ? snapshot.error : nil,
            input: Payload(text: try await blobs.resolve(history.input.text), isJSON: history.input.isJSON))
        if let output = snapshot.output { run.output = try await blobs.resolve(output) }
        var visited: Set<String> = []
        try await run.add(history, visited: &visited, self)
        return run
    }
}
