import OrchestraCore
import OrchestraRecords

/// Starts workflow traces. It samples a fixed number per second, so that the cost of tracing does not grow with the
/// load.
struct TraceSource: Sendable {
    private static let maximumPerSecond = 100

    private let sink: SpanSink?
    private let rate = RateLimit(perSecond: maximumPerSecond)

    /// Creates a source. If `sink` is `nil`, traces get ids but are not recorded.
    init(_ sink: SpanSink?) { self.sink = sink }

    /// Returns the root span of a new trace.
    func begin(using random: inout some RandomNumberGenerator) -> TraceParent {
        TraceParent(isSampled: sink != nil && rate.admits(""), using: &random)
    }

    /// Records that a gateway has accepted a workflow.
    func record(_ event: WorkflowStartEvent, _ span: TraceParent, parentID: String?, until end: Timestamp) {
        guard span.isSampled, let sink else { return }
        sink(
            FinishedSpan(
                "POST /v1/workflows", kind: .server, context: span, parentID: parentID,
                from: event.acceptedAt.nanosecondsSinceEpoch,
                to: end.nanosecondsSinceEpoch,
                attributes: [
                    ("orchestra.workflow.id", .string(event.workflowId)),
                    ("orchestra.workflow", .string(event.workflow)),
                ])
        )
    }
}
