/// A W3C trace context (version 00), which identifies a span and its trace.
package struct TraceParent: Sendable, Hashable {
    /// The trace id: 32 lowercase hexadecimal digits, not all zero.
    package var traceID: String
    /// The span id: 16 lowercase hexadecimal digits, not all zero.
    package var spanID: String
    /// Whether spans of this trace are recorded.
    package var isSampled: Bool

    /// Parses a `traceparent` header. Returns `nil` for an invalid header, which the W3C specification says to ignore.
    package init?(_ header: String) {
        // The format is `00-<trace id>-<span id>-<flags>`. Later versions may append fields after another dash.
        let bytes = Array(header.utf8)
        guard bytes.count == 55 || bytes.count > 55 && !bytes.starts(with: [0x30, 0x30]) && bytes[55] == 0x2D,
            !bytes.starts(with: [0x66, 0x66]), [2, 35, 52].allSatisfy({ bytes[$0] == 0x2D }),
            [0..<2, 3..<35, 36..<52, 53..<55].allSatisfy({ TraceParent.isHexadecimal(bytes[$0]) }),
            bytes[3..<35].contains(where: { $0 != 0x30 }), bytes[36..<52].contains(where: { $0 != 0x30 })
        else { return nil }
        traceID = String(decoding: bytes[3..<35], as: UTF8.self)
        spanID = String(decoding: bytes[36..<52], as: UTF8.self)
        // The lowest bit of a hexadecimal digit equals that of its ASCII code, but is inverted for `a` to `f`.
        isSampled = (bytes[54] & 1 == 1) != (bytes[54] >= 0x61)
    }

    /// Creates the root span of a new trace.
    package init(isSampled: Bool, using random: inout some RandomNumberGenerator) {
        traceID = TraceParent.randomID(&random) + TraceParent.randomID(&random)
        spanID = TraceParent.randomID(&random)
        self.isSampled = isSampled
    }

    /// Returns a context for a new span in the same trace.
    package func child(using random: inout some RandomNumberGenerator) -> TraceParent {
        var child = self
        child.spanID = TraceParent.randomID(&random)
        return child
    }

    /// Returns a context whose span id is derived from a name, so that any node can compute the id without receiving
    /// it.
    package func child(named name: String) -> TraceParent {
        let hash = fnv1a64("\(traceID) \(name)".utf8)
        var child = self
        child.spanID = Hexadecimal.text(of: max(hash, 1))
        return child
    }

    package var header: String { "00-\(traceID)-\(spanID)-\(isSampled ? "01" : "00")" }

    /// Returns 16 random hexadecimal digits, not all zero.
    private static func randomID(_ random: inout some RandomNumberGenerator) -> String {
        Hexadecimal.text(of: max(random.next(), 1))
    }

    private static func isHexadecimal(_ digits: ArraySlice<UInt8>) -> Bool {
        digits.allSatisfy { (0x30...0x39).contains($0) || (0x61...0x66).contains($0) }
    }
}

/// A completed OpenTelemetry span.
package struct FinishedSpan: Sendable {
    /// The span kind. The raw values match the OpenTelemetry protocol.
    package enum Kind: Int, Sendable {
        case `internal` = 1
        case server, client, producer, consumer
    }

    package var name: String
    package var kind: Kind
    /// The context of this span, not of its parent.
    package var context: TraceParent
    package var parentID: String?
    /// The start time, in nanoseconds since 1970.
    package var start: UInt64
    package var end: UInt64
    package var attributes: [JSONValue.Member] = []
    /// The error message, or `nil` if the operation succeeded.
    package var error: String?

    package init(
        _ name: String, kind: Kind, context: TraceParent, parentID: String?, from start: UInt64, to end: UInt64,
        attributes: [JSONValue.Member] = [], error: String? = nil
    ) {
        self.name = name
        self.kind = kind
        self.context = context
        self.parentID = parentID
        self.start = start
        self.end = end
        self.attributes = attributes
        self.error = error
    }
}

/// A closure that receives completed spans. It must not block.
package typealias SpanSink = @Sendable (FinishedSpan) -> Void

extension Timestamp {
    package var nanosecondsSinceEpoch: UInt64 { UInt64(clamping: millisecondsSinceEpoch) &* 1_000_000 }
}
