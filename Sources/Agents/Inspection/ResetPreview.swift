public import OrchestraCore
public import OrchestraGrains
import OrchestraRecords
public import OrchestraWorkflows

/// The consequences of a reset or a fork, for the person who is about to request one.
public struct ResetPreview: Sendable, Hashable {
    /// A step that may have had a side effect, and that can run again.
    public struct RepeatedEffect: Codable, Sendable, Hashable {
        /// The way in which a step acts on the outside.
        public enum Kind: String, Codable, Sendable, Hashable, CaseIterable {
            /// A call of a tool that is not read-only.
            case tool
            /// An activity, or an agent that was created from a closure.
            case activity
            /// A command to a grain.
            case command
            /// An event, a notification or a record for a topic.
            case event
            /// Another workflow, whose own steps are not listed.
            case workflow
        }

        /// The id of the workflow that has run the step. It can be a descendant.
        public var workflowID: String
        /// The step's name.
        public var step: String
        /// The kind of step.
        public var kind: Kind
        /// The name of the tool, the activity, the grain, the topic or the workflow.
        public var target: String
        /// The first 2,000 bytes of the tool's arguments or the step's input.
        public var input: String
    }

    /// The decisions that were made in the workflow and its descendants, oldest first.
    public var decisions: [PastDecision]
    /// The steps whose side effects can happen again.
    public var effects: [RepeatedEffect] = []
    /// Whether effects are missing, because there are more than 200 or the run has more than 200 workflows.
    public var isIncomplete = false

    fileprivate static let maximumCount = 200
    fileprivate static let maximumInputSize = 2_000
}

extension OrchestraClient {
    /// Returns the earlier decisions of a workflow, and the side effects that a reset could repeat.
    ///
    /// An earlier step is not listed, although it runs again if its input changes. A tool call is listed even if its
    /// effect's record would prevent a second run, because the model may choose other arguments.
    ///
    /// - Parameters:
    ///   - id: The id of the workflow or the conversation.
    ///   - step: The name of the first step to repeat.
    /// - Throws: `OrchestraError` with `notFound` for an unknown workflow or step, with `conflict` if the workflow
    ///   cannot be reset to that step, or with `forbidden` for a user without `workflows:manage`.
    public func previewReset(of id: String, to step: String) async throws(OrchestraError) -> ResetPreview {
        let root = try await history(of: id)
        guard root.snapshot.status != .cancelled else {
            throw OrchestraError(
                .conflict, "The workflow \"\(id)\" was cancelled and cannot be reset.", nextStep: "Fork it instead.")
        }
        return try await preview(repeating: root.stepsRepeatedByReset(to: step), of: root)
    }

    /// Returns the earlier decisions of a workflow, and the side effects that a fork could repeat.
    ///
    /// A fork requests every approval again, so the preview also lists the steps that follow an earlier approval.
    ///
    /// - Parameters:
    ///   - id: The id of the workflow or the conversation.
    ///   - step: The name of the first step that the fork runs.
    /// - Throws: `OrchestraError` with `notFound` for an unknown workflow or step, with `conflict` if the workflow
    ///   cannot be forked from that step, or with `forbidden` for a user without `workflows:manage`.
    public func previewFork(of id: String, from step: String) async throws(OrchestraError) -> ResetPreview {
        let root = try await history(of: id)
        return try await preview(repeating: root.stepsRepeatedByFork(from: step), of: root)
    }

    private func preview(repeating repeated: [WorkflowHistory.Step], of root: WorkflowHistory)
        async throws(OrchestraError) -> ResetPreview
    {
        let logged = try await grain(WorkflowGrain.self, key: root.snapshot.workflowID).latestDecisions()
        var preview = ResetPreview(decisions: root.pastDecisions(logged: logged))
        var remainingWorkflows = ResetPreview.maximumCount

        func add(_ steps: [WorkflowHistory.Step], of workflow: String) async throws(OrchestraError) {
            for step in steps {
                guard preview.effects.count < ResetPreview.maximumCount, remainingWorkflows > 0 else {
                    preview.isIncomplete = true
                    return
                }
                if let id = step.child, let child = try await historyOfChild(id) {
                    remainingWorkflows -= 1
                    try await add(child.steps, of: id)
                } else if let effect = ResetPreview.RepeatedEffect(step.request, of: workflow) {
                    preview.effects.append(effect)
                }
            }
        }
        try await add(repeated, of: root.snapshot.workflowID)
        return preview
    }

    /// Returns the history of a step's child workflow, or `nil` if the step has none or it has expired.
    private func historyOfChild(_ id: String) async throws(OrchestraError) -> WorkflowHistory? {
        do {
            return try await history(of: id)
        } catch {
            guard error.code == .notFound else { throw error }
            return nil
        }
    }
}

extension ResetPreview.RepeatedEffect {
    /// Describes a step, or returns `nil` if it cannot have a side effect.
    fileprivate init?(_ request: StepRequest, of workflow: String) {
        workflowID = workflow
        step = request.name
        target = request.target
        var text = request.input ?? ""
        switch request.kind {
        case .agent where request.taskKind == ToolTask.kind:
            kind = .tool
            // A task that is stored as a blob is listed under its agent's name.
            if let task = try? MessageCoding.decode(ToolTask.self, from: Bytes(text.utf8)) {
                guard task.expectedKind != .readOnly else { return nil }
                target = task.name
                text = task.arguments
            }
        case .agent where request.taskKind == .agent, .activity: kind = .activity
        case .command, .message: kind = .command
        case .event:
            kind = .event
            // The journal has only a digest of the event.
            text = ""
        case .workflow, .start: kind = .workflow
        case .agent, .query, .entries, .timer, .signal, .signalCheck, .approval, .admission, .pause, .continueAsNew:
            return nil
        }
        input = text.truncated(toBytes: ResetPreview.maximumInputSize)
    }
}
