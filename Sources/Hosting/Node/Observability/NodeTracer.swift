import Foundation
import OrchestraAgents
package import OrchestraCore
import OrchestraKernel
import OrchestraModels
import Synchronization
import Tracing

/// A tracer that adds swift-distributed-tracing spans, including the application's own, to workflow traces.
package struct NodeTracer: Tracer {
    let sink: SpanSink

    package init(sink: @escaping SpanSink) {
        self.sink = sink
    }

    func startSpan<Instant: TracerInstant>(
        _ operationName: String, context: @autoclosure () -> ServiceContext, ofKind kind: SpanKind,
        at instant: @autoclosure () -> Instant, function: String, file fileID: String, line: UInt
    ) -> NodeSpan {
        var context = context()
        var random = SystemRandomNumberGenerator()
        let parent = context.traceParent
        let own = parent?.child(using: &random) ?? TraceParent(isSampled: true, using: &random)
        context.traceParent = own
        let span = FinishedSpan(
            operationName, kind: FinishedSpan.Kind(kind), context: own, parentID: parent?.spanID,
            from: instant().nanosecondsSinceEpoch, to: 0)
        return NodeSpan(context: context, isRecording: own.isSampled, span, sink)
    }

    /// Does nothing, because the exporter sends its spans periodically.
    func forceFlush() {}

    func extract<Carrier, Extract: Extractor>(
        _ carrier: Carrier, into context: inout ServiceContext, using extractor: Extract
    ) where Extract.Carrier == Carrier {
        context.traceParent = extractor.extract(key: "traceparent", from: carrier).flatMap(TraceParent.init)
    }

    func inject<Carrier, Inject: Injector>(
        _ context: ServiceContext, into carrier: inout Carrier, using injector: Inject
    ) where Inject.Carrier == Carrier {
        guard let trace = context.traceParent else { return }
        injector.inject(trace.header, forKey: "traceparent", into: &carrier)
    }
}

/// A span in progress. Events and links are discarded.
final class NodeSpan: Tracing.Span {
    private struct State: Sendable {
        var span: FinishedSpan
        var attributes: SpanAttributes = [:]
        var hasEnded = false
    }

    let context: ServiceContext
    let isRecording: Bool
    private let state: Mutex<State>
    private let sink: SpanSink

    init(context: ServiceContext, isRecording: Bool, _ span: FinishedSpan, _ sink: @escaping SpanSink) {
        self.context = context
        self.isRecording = isRecording
        self.sink = sink
        state = Mutex(State(span: span))
    }

    var operationName: String {
        get { state.withLock { $0.span.name } }
        set { state.withLock { $0.span.name = newValue } }
    }

    var attributes: SpanAttributes {
        get { state.withLock { $0.attributes } }
        set { if isRecording { state.withLock { $0.attributes = newValue } } }
    }

    func setStatus(_ status: SpanStatus) {
        guard status.code == .error else { return }
        state.withLock { $0.span.error = $0.span.error ?? status.message ?? "failed" }
    }

    func recordError<Instant: TracerInstant>(
        _ error: any Error, attributes: SpanAttributes, at instant: @autoclosure () -> Instant
    ) {
        // Record only the code of model and kernel errors, because their messages can contain model or tool output.
        let text =
            (error as? ModelError)?.code.rawValue ?? (error as? KernelError)?.code.rawValue
            ?? String("\(error)".prefix(1_000))
        state.withLock { $0.span.error = text }
    }

    func addEvent(_ event: SpanEvent) {}
    func addLink(_ link: SpanLink) {}

    func end<Instant: TracerInstant>(at instant: @autoclosure () -> Instant) {
        guard isRecording else { return }
        let end = instant().nanosecondsSinceEpoch
        let ended = state.withLock { state -> FinishedSpan? in
            guard !state.hasEnded else { return nil }
            state.hasEnded = true
            state.span.end = end
            state.attributes.forEach { name, value in state.span.attributes.append((name, JSONValue(value))) }
            return state.span
        }
        if let ended { sink(ended) }
    }
}

extension FinishedSpan.Kind {
    fileprivate init(_ kind: SpanKind) {
        switch kind {
        case .server: self = .server
        case .client: self = .client
        case .producer: self = .producer
        case .consumer: self = .consumer
        default: self = .internal
        }
    }
}

extension JSONValue {
    fileprivate init(_ attribute: SpanAttribute) {
        switch attribute {
        case .int32(let value): self = .integer(Int(value))
        case .int64(let value): self = .integer(Int(value))
        case .double(let value): self = .number(value)
        case .bool(let value): self = .bool(value)
        case .string(let value): self = .string(value)
        case .stringConvertible(let value): self = .string("\(value)")
        default: self = .string("\(attribute)")
        }
    }
}
