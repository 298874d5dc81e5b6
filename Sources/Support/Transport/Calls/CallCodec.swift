package import NIOCore
package import OrchestraCore

/// Encodes and decodes the bodies of request, reply, error and cancel frames.
///
/// Every body starts with the call ID. The caller chooses the ID, and the response repeats it.
///
/// A request has these fields, in order:
///
/// 1. The call ID (UInt64), the kind (UInt8), the option flags (UInt8) and the time left in microseconds (UInt64).
/// 2. The request ID, the grain type and the method (each a UInt8 length and UTF-8).
/// 3. The grain key (UInt16 length and UTF-8).
/// 4. The optional fields whose flags are set:
///    - `newerThan` (UInt64)
///    - `after` (a topic with a UInt8 length, and an Int64 offset)
///    - `traceParent` (UInt8 length and UTF-8)
///    - `hops` (UInt8)
///    - `callers` (a UInt8 count, then the grain type and key of each caller)
///    - `caller` (UInt32 length and JSON)
/// 5. The payload, which fills the rest of the frame.
package enum CallCodec {
    private static let hasNewerThan: UInt8 = 1
    private static let hasAfter: UInt8 = 2
    private static let hasTraceParent: UInt8 = 4
    private static let hasHops: UInt8 = 8
    private static let hasCallers: UInt8 = 16
    private static let hasIdentity: UInt8 = 32
    /// The upper limit to which timeouts are clamped.
    private static let maximumTimeLeft = Duration.seconds(86_400)

    /// The maximum encoded size of a request without its payload and callers, in bytes.
    package static let maximumRequestOverhead = 2048

    package static func write(
        _ request: GrainCallRequest, id: UInt64, timeLeft: Duration, to buffer: inout ByteBuffer
    ) {
        buffer.writeFrame(.request) { body in
            var options: UInt8 = 0
            if request.newerThan != nil { options |= hasNewerThan }
            if request.after != nil { options |= hasAfter }
            if request.traceParent != nil { options |= hasTraceParent }
            if request.hops > 0 { options |= hasHops }
            if !request.callers.isEmpty { options |= hasCallers }
            if request.caller.encoded != nil { options |= hasIdentity }
            body.writeMultipleIntegers(id, request.kind.rawValue, options, microseconds(timeLeft))
            body.writeShortText(request.requestID)
            body.writeShortText(request.grain.type.name)
            body.writeShortText(request.method)
            body.writeText(request.grain.key)
            if let newerThan = request.newerThan { body.writeInteger(newerThan) }
            if let after = request.after {
                body.writeShortText(after.topic)
                body.writeInteger(after.offset)
            }
            if let traceParent = request.traceParent { body.writeShortText(traceParent) }
            if request.hops > 0 { body.writeInteger(request.hops) }
            if !request.callers.isEmpty {
                body.writeInteger(UInt8(clamping: request.callers.count))
                for caller in request.callers {
                    body.writeShortText(caller.type.name)
                    body.writeText(caller.key)
                }
            }
            if let identity = request.caller.encoded {
                body.writeInteger(UInt32(clamping: identity.utf8.count))
                body.writeString(identity)
            }
            body.writeBytes(request.payload)
        }
    }

    /// Validates a request before it is sent, so that the encoder does not truncate it and the peer does not reject it.
    package static func check(_ request: GrainCallRequest, limits: TransportLimits) throws(OrchestraError) {
        guard (1...128).contains(request.requestID.utf8.count) else {
            throw OrchestraError(
                .invalidArgument,
                "The request ID of a call to \(request.grain) is \(request.requestID.utf8.count) bytes long.",
                nextStep: "Use 1 to 128 bytes of UTF-8.")
        }
        guard (1...200).contains(request.method.utf8.count), request.after?.topic.utf8.count ?? 0 <= 249,
            request.traceParent?.utf8.count ?? 0 <= 255
        else {
            throw OrchestraError(
                .invalidArgument,
                "The method, topic or trace parent of a call to \(request.grain) has an invalid length.",
                nextStep: "Use 1 to 200 bytes for a method, up to 249 for a topic and up to 255 for a trace parent."
            )
        }
        guard request.callers.count <= GrainCallRequest.maximumCallers else {
            throw OrchestraError(
                .invalidArgument, "A call to \(request.grain) is nested in \(request.callers.count) grain calls.",
                nextStep: "Nest at most \(GrainCallRequest.maximumCallers) grain calls.")
        }
        let callers = request.callers.reduce(0) { $0 + 3 + $1.type.name.utf8.count + $1.key.utf8.count }
        let identity = request.caller.encoded?.utf8.count ?? 0
        let limit = limits.maximumFrameLength - maximumRequestOverhead - callers - identity
        guard request.payload.count <= limit else {
            throw OrchestraError(
                .tooLarge,
                "The payload of a call to \(request.grain) is \(request.payload.count) bytes, "
                    + "but the limit is \(limit) bytes.",
                nextStep: "Send less data per call.")
        }
    }

    package static func readRequest(_ frame: Frame) throws(WireError) -> (id: UInt64, request: GrainCallRequest) {
        var body = frame.body
        guard
            let (id, rawKind, options, timeLeft) = body.readMultipleIntegers(as: (UInt64, UInt8, UInt8, UInt64).self),
            let kind = GrainCallRequest.Kind(rawValue: rawKind), options <= 63,
            let requestID = body.readShortText(1...128),
            let typeName = body.readShortText(1...100),
            let method = body.readShortText(1...200),
            let key = body.readText(1...GrainID.maximumKeyLength),
            let grain = try? GrainID(type: GrainType(typeName), key: key)
        else { throw WireError(.malformed, "the request cannot be decoded") }
        var request = GrainCallRequest(
            requestID: requestID, grain: grain, kind: kind, method: method, payload: [],
            timeLeft: duration(microseconds: timeLeft))
        if options & hasNewerThan != 0 {
            guard let newerThan = body.readInteger(as: UInt64.self) else {
                throw WireError(.malformed, "the request's newerThan field is truncated")
            }
            request.newerThan = newerThan
        }
        if options & hasAfter != 0 {
            guard let topic = body.readShortText(1...249), let offset = body.readInteger(as: Int64.self) else {
                throw WireError(.malformed, "the request's after field is truncated or invalid")
            }
            request.after = GrainCallRequest.Position(topic: topic, offset: offset)
        }
        if options & hasTraceParent != 0 {
            guard let traceParent = body.readShortText(0...255) else {
                throw WireError(.malformed, "the request's traceParent field is truncated or invalid")
            }
            request.traceParent = traceParent
        }
        if options & hasHops != 0 {
            guard let hops = body.readInteger(as: UInt8.self) else {
                throw WireError(.malformed, "the request's hops field is truncated")
            }
            request.hops = hops
        }
        if options & hasCallers != 0 { request.callers = try readCallers(&body) }
        if options & hasIdentity != 0 {
            guard let length = body.readInteger(as: UInt32.self), let text = body.readString(length: Int(length)),
                let caller = try? Caller(encoded: text)
            else { throw WireError(.malformed, "the request's caller identity cannot be decoded") }
            request.caller = caller
        }
        request.payload = body.readBytes(length: body.readableBytes)?[...] ?? []
        return (id, request)
    }

    private static func readCallers(_ body: inout ByteBuffer) throws(WireError) -> [GrainID] {
        guard let count = body.readInteger(as: UInt8.self), (1...GrainCallRequest.maximumCallers).contains(Int(count))
        else { throw WireError(.malformed, "the request's list of callers is empty or too long") }
        var callers: [GrainID] = []
        for _ in 0..<count {
            guard let type = body.readShortText(1...100), let key = body.readText(1...GrainID.maximumKeyLength),
                let grain = try? GrainID(type: GrainType(type), key: key)
            else { throw WireError(.malformed, "the request lists a caller with an invalid grain ID") }
            callers.append(grain)
        }
        return callers
    }

    package static func write(_ reply: GrainCallReply, id: UInt64, to buffer: inout ByteBuffer) {
        buffer.writeFrame(.reply) { body in
            body.writeMultipleIntegers(id, reply.version)
            body.writeBytes(reply.payload)
        }
    }

    package static func readReply(_ frame: Frame) throws(WireError) -> (id: UInt64, reply: GrainCallReply) {
        var body = frame.body
        guard let (id, version) = body.readMultipleIntegers(as: (UInt64, UInt64).self) else {
            throw WireError(.malformed, "the reply cannot be decoded")
        }
        return (id, GrainCallReply(version: version, payload: body.readBytes(length: body.readableBytes)?[...] ?? []))
    }

    /// Writes an error frame. The error's cause is omitted, because it belongs in the log of the node where it
    /// occurred.
    package static func write(_ error: OrchestraError, id: UInt64, to buffer: inout ByteBuffer) {
        buffer.writeFrame(.error) { body in
            body.writeInteger(id)
            body.writeShortText(error.code.rawValue, limit: 64)
            body.writeText(error.message, limit: 4096)
            body.writeText(error.nextStep ?? "", limit: 1024)
        }
    }

    package static func readError(_ frame: Frame) throws(WireError) -> (id: UInt64, error: OrchestraError) {
        var body = frame.body
        guard let id = body.readInteger(as: UInt64.self), let code = body.readShortText(1...64),
            let message = body.readText(0...4096), let nextStep = body.readText(0...1024), body.readableBytes == 0
        else { throw WireError(.malformed, "the error frame cannot be decoded") }
        return (
            id,
            OrchestraError(
                OrchestraError.Code(rawValue: code), message, nextStep: nextStep.isEmpty ? nil : nextStep)
        )
    }

    package static func writeCancel(id: UInt64, to buffer: inout ByteBuffer) {
        buffer.writeFrame(.cancel) { body in body.writeInteger(id) }
    }

    package static func readCancel(_ frame: Frame) throws(WireError) -> UInt64 {
        var body = frame.body
        guard let id = body.readInteger(as: UInt64.self), body.readableBytes == 0 else {
            throw WireError(.malformed, "the cancel frame cannot be decoded")
        }
        return id
    }

    private static func microseconds(_ timeLeft: Duration) -> UInt64 {
        guard timeLeft > .zero else { return 0 }
        let (seconds, attoseconds) = min(timeLeft, maximumTimeLeft).components
        return UInt64(seconds) * 1_000_000 + UInt64(attoseconds / 1_000_000_000_000)
    }

    private static func duration(microseconds: UInt64) -> Duration {
        microseconds >= 86_400_000_000 ? maximumTimeLeft : .microseconds(Int64(microseconds))
    }
}
