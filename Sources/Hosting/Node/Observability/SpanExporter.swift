import CoreMetrics
import Logging
package import OrchestraCore
import OrchestraHTTPClient
import OrchestraTransport
import ServiceLifecycle
import Synchronization

/// Sends spans to an OpenTelemetry collector (OTLP over HTTP, as JSON), in batches.
///
/// Spans that cannot be sent are dropped and counted in `orchestra_spans_dropped_total`, so tracing never delays the
/// traced work.
package final class SpanExporter: Service {
    private static let maximumWaiting = 8_192
    private static let batchSize = 512
    private static let interval = Duration.seconds(1)

    private let url: String
    private let resource: JSONValue
    private let http: HTTPClient
    private let logger: Logger
    private let waiting = Mutex<[FinishedSpan]>([])
    private let sent = Counter(label: "orchestra_spans_sent_total")
    private let dropped = Counter(label: "orchestra_spans_dropped_total")
    private let failures = LogLimiter()

    /// Creates an exporter, or returns `nil` if no collector is configured.
    package init?(_ context: NodeContext) {
        guard let endpoint = context.configuration.optional(ConfigurationKeys.tracesEndpoint) else { return nil }
        url = "\(endpoint.withoutTrailingSlashes)/v1/traces"
        let attributes = OTLP.attributes([
            ("service.namespace", .string(context.configuration[ConfigurationKeys.clusterName])),
            ("service.name", .string(context.role)), ("service.instance.id", .string(context.nodeID)),
            ("service.version", .string(orchestraVersion)),
        ])
        resource = ["attributes": attributes]
        http = HTTPClient()
        logger = context.logger("traces")
    }

    /// Queues a span for export, or drops it if the queue is full.
    package func record(_ span: FinishedSpan) {
        let isQueued = waiting.withLock { waiting in
            guard waiting.count < SpanExporter.maximumWaiting else { return false }
            waiting.append(span)
            return true
        }
        if !isQueued { dropped.increment() }
    }

    /// Exports spans periodically until graceful shutdown, and then exports the remaining spans.
    func run() async throws {
        while (try? await cancelWhenGracefulShutdown({ try await Task.sleep(for: SpanExporter.interval) })) != nil {
            await sendAll(timeout: .seconds(5))
        }
        // Use a short timeout, so that an unresponsive collector does not delay shutdown.
        await sendAll(timeout: .seconds(1))
        await http.close()
    }

    private func sendAll(timeout: Duration) async {
        var spans = waiting.withLock { waiting in
            defer { waiting = [] }
            return waiting
        }[...]
        while !spans.isEmpty {
            let batch = spans.prefix(SpanExporter.batchSize)
            spans = spans.dropFirst(batch.count)
            if let reason = await send(batch, timeout: timeout) {
                // Drop the remaining batches too. They would probably fail as well, and newer spans are already queued.
                dropped.increment(by: batch.count + spans.count)
                if let suppressed = failures.admit("export", now: .now) {
                    logger.warning(
                        "Dropping spans because the export to the collector failed",
                        metadata: ["url": "\(url)", "error": "\(reason)", "suppressed": "\(suppressed)"])
                }
                return
            }
            sent.increment(by: batch.count)
        }
    }

    /// Sends one batch. Returns the reason for a failure, or `nil` if the collector accepted the batch.
    private func send(_ spans: ArraySlice<FinishedSpan>, timeout: Duration) async -> String? {
        let request = HTTPRequest(
            method: "POST", url: url, headers: [("Content-Type", "application/json")],
            body: OTLP.request(resource, spans).jsonBytes, timeout: timeout)
        do throws(HTTPError) {
            let status = try await http.send(request).status
            return (200..<300).contains(status) ? nil : "status \(status)"
        } catch {
            return error.description
        }
    }
}

/// The JSON encoding of the OpenTelemetry Protocol, version 1.
private enum OTLP {
    static func request(_ resource: JSONValue, _ spans: ArraySlice<FinishedSpan>) -> JSONValue {
        let scope: JSONValue = ["name": "orchestra", "version": .string(orchestraVersion)]
        let scopeSpans: JSONValue = ["scope": scope, "spans": .array(spans.map(span))]
        return ["resourceSpans": .array([["resource": resource, "scopeSpans": .array([scopeSpans])]])]
    }

    private static func span(_ span: FinishedSpan) -> JSONValue {
        var members: [JSONValue.Member] = [
            ("traceId", .string(span.context.traceID)), ("spanId", .string(span.context.spanID)),
            ("name", .string(span.name)), ("kind", .integer(span.kind.rawValue)),
            // The Protocol Buffers JSON mapping encodes 64-bit integers as strings.
            ("startTimeUnixNano", .string("\(span.start)")),
            ("endTimeUnixNano", .string("\(max(span.start, span.end))")),
            ("attributes", attributes(span.attributes)),
        ]
        if let parent = span.parentID { members.append(("parentSpanId", .string(parent))) }
        if let error = span.error { members.append(("status", ["code": 2, "message": .string(error)])) }
        return .object(members)
    }

    static func attributes(_ members: [JSONValue.Member]) -> JSONValue {
        .array(members.map { ["key": .string($0.name), "value": value($0.value)] })
    }

    private static func value(_ value: JSONValue) -> JSONValue {
        switch value {
        case .string: ["stringValue": value]
        case .bool: ["boolValue": value]
        case .number(let text): Int(text) == nil ? ["doubleValue": value] : ["intValue": .string(text)]
        default: ["stringValue": .string(value.jsonText)]
        }
    }
}
