package import Logging
package import OrchestraCore
package import Tracing

extension ServiceContext {
    private enum TraceParentKey: ServiceContextKey {
        typealias Value = TraceParent
        static let nameOverride: String? = "traceparent"
    }

    /// The trace context of the current span.
    package var traceParent: TraceParent? {
        get { self[TraceParentKey.self] }
        set { self[TraceParentKey.self] = newValue }
    }

    /// Returns a context that continues the trace from a `traceparent` header. Without a header, the context is not
    /// sampled, because the workflow is not traced.
    package static func traced(by header: String?) -> ServiceContext {
        var context = ServiceContext.current ?? .topLevel
        var random = SystemRandomNumberGenerator()
        context.traceParent = header.flatMap(TraceParent.init) ?? TraceParent(isSampled: false, using: &random)
        return context
    }
}

extension Logger.MetadataProvider {
    /// Adds the trace id to every message that is logged within a trace.
    package static let trace = Logger.MetadataProvider {
        guard let trace = ServiceContext.current?.traceParent else { return [:] }
        return ["trace": "\(trace.traceID)"]
    }
}

/// Runs an operation in a span. This is a variant of `withSpan` that preserves typed errors.
func traced<Value: Sendable, Failure>(
    _ name: String, ofKind kind: SpanKind, _ body: (any Tracing.Span) async throws(Failure) -> Value
) async throws(Failure) -> Value {
    let span = startSpan(name, ofKind: kind)
    defer { span.end() }
    let result = await ServiceContext.withValue(span.context) { () async -> Result<Value, Failure> in
        do throws(Failure) { return .success(try await body(span)) } catch { return .failure(error) }
    }
    if case .failure(let error) = result {
        span.recordError(error)
        span.setStatus(SpanStatus(code: .error))
    }
    return try result.get()
}
