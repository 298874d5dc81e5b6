import OrchestraCore
import OrchestraGrains
import OrchestraRecords

/// Records a span for the workflow and one for each step that it waited for.
///
/// Span ids are derived from the workflow's id, so that workers and child workflows can compute their parent span.
/// Spans contain no text from models or users, and errors are reported only by their codes.
///
/// Tracing stops after a reset or continue-as-new. Otherwise all workflows of an endless schedule would form one trace.
struct WorkflowTracer: Sendable {
    /// The `traceparent` header with which the workflow was started.
    var traceParent: String?

    /// The span in which the workflow was started, or `nil` if the trace is not sampled.
    private var parentSpan: TraceParent? {
        guard let trace = traceParent.flatMap(TraceParent.init), trace.isSampled else { return nil }
        return trace
    }

    /// Returns the `traceparent` header for the task of a step.
    func header(ofStep number: Int32, key: String) -> String? {
        parentSpan?.child(named: "\(key)/\(number)").header ?? traceParent
    }

    /// Records the span of an abandoned step, which is the parent of any work that was done for the step.
    func traceAbandoned(_ step: PendingStep, _ turn: Turn) {
        trace(step, error: "cancelled", turn)
    }

    /// Records the span of a step that has ended. A retried turn records it again with the same id.
    func trace(_ step: PendingStep, error: String?, _ turn: Turn) {
        // Tracing must not fail a turn, so a request that cannot be read has no span.
        guard let sink = turn.workflows.spans, let parentSpan,
            let request = try? turn.request(of: step)
        else { return }
        sink(
            FinishedSpan(
                request.name, kind: .internal, context: parentSpan.child(named: "\(turn.key)/\(step.number)"),
                parentID: parentSpan.child(named: turn.key).spanID,
                from: Timestamp(millisecondsSinceEpoch: request.at).nanosecondsSinceEpoch,
                to: turn.now.nanosecondsSinceEpoch,
                attributes: [
                    ("orchestra.step.kind", .string(request.kind.rawValue)),
                    ("orchestra.step.target", .string(request.target)),
                ], error: error))
    }

    /// Records the workflow's span when the workflow ends or restarts.
    func traceEnd(of workflow: WorkflowInstance, _ turn: Turn) {
        guard let sink = turn.workflows.spans, let parentSpan else { return }
        sink(
            FinishedSpan(
                "workflow \(workflow.name)", kind: .internal, context: parentSpan.child(named: turn.key),
                parentID: parentSpan.spanID,
                from: workflow.acceptedAt.nanosecondsSinceEpoch, to: turn.now.nanosecondsSinceEpoch,
                attributes: [
                    ("orchestra.workflow.id", .string(turn.key)), ("orchestra.workflow", .string(workflow.name)),
                    ("orchestra.workflow.status", .string("\(workflow.status)")),
                ], error: [.completed, .running].contains(workflow.status) ? nil : "\(workflow.status)"))
    }
}
