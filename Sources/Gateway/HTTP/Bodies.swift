import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraCore
import OrchestraTransport

/// Takes in the bodies of requests. What is here of all of them is bounded, and one caller leaves room for others.
///
/// Only what has arrived takes room, so a caller that announces much and sends nothing keeps nobody out. How long a body may take is
/// the connection's matter (``ConnectionHandler``).
struct RequestBodies: Sendable {
    /// Of one body, in bytes.
    let maximumSize: Int
    /// The bytes of all.
    let room: WorkGauge

    /// - Parameters:
    ///   - name: whose request it is.
    ///   - use: the body takes room until this returns.
    /// - Throws: ``Problem`` 413 for a body that is too large, 503 if there is no room; what `use` throws.
    func read<Result>(
        _ request: Request, for name: String, _ use: (ByteBuffer) async throws -> Result
    ) async throws -> Result {
        let announced = request.headers[.contentLength].flatMap { Int($0) } ?? 0
        guard announced <= maximumSize else { throw tooLarge(announced) }
        var body = ByteBuffer()
        defer { room.release(body.readableBytes, for: name) }
        for try await var chunk in request.body {
            let size = body.readableBytes + chunk.readableBytes
            guard size <= maximumSize else { throw tooLarge(size) }
            guard room.acquire(chunk.readableBytes, for: name) else {
                throw Problem(
                    .serviceUnavailable, "overloaded", "the requests in progress take \(room.count) bytes",
                    nextStep: "try again after a second", retryAfter: 1)
            }
            if body.readableBytes == 0 { body = chunk } else { body.writeBuffer(&chunk) }
        }
        return try await use(body)
    }

    /// A body as JSON.
    ///
    /// - Returns: `nil` for an empty one.
    /// - Throws: ``Problem`` as ``read(_:for:_:)``; 415 for another type than JSON, 400 for what is none.
    func json(of request: Request, for name: String) async throws -> JSONValue? {
        try await read(request, for: name) { body in
            guard body.readableBytes > 0 else { return nil }
            try request.checkThatItIsJSON()
            do throws(JSONProblem) {
                return try JSONValue(parsing: body.readableBytesView)
            } catch {
                throw Problem(.badRequest, "invalidArgument", error.description, nextStep: "send JSON in UTF-8")
            }
        }
    }

    /// The members of a body that is an object, or empty.
    ///
    /// - Parameter known: the names that there are.
    /// - Throws: ``Problem`` as ``json(of:for:)``; 400 for anything but an object, and for another name.
    func members(_ known: [String], of request: Request, for name: String) async throws -> [String: JSONValue] {
        let body = try await json(of: request, for: name) ?? .object([])
        let advice = "send an object with \(known.joined(separator: ", "))"
        guard let members = body.objectValue else {
            throw Problem(.badRequest, "invalidArgument", "the body is \(body.kind), not an object", nextStep: advice)
        }
        if let stranger = members.keys.sorted().first(where: { !known.contains($0) }) {
            throw Problem(
                .badRequest, "invalidArgument", "\"\(stranger.prefix(100))\" is unknown", nextStep: advice)
        }
        return members
    }

    private func tooLarge(_ size: Int) -> Problem {
        var problem = Problem(
            .contentTooLarge, "tooLarge", "the body has \(size) bytes or more; the limit is \(maximumSize) bytes",
            nextStep: "send less at once")
        problem.closesConnection = true
        return problem
    }
}

extension [String: JSONValue] {
    /// - Returns: `nil` if the member is missing or null.
    /// - Throws: ``Problem`` 400 for one that is no string.
    func text(_ name: String) throws(Problem) -> String? {
        guard let value = self[name], value != .null else { return nil }
        guard let text = value.stringValue else {
            throw Problem(
                .badRequest, "invalidArgument", "\"\(name)\" is \(value.kind), not a string",
                nextStep: "send a text in quotes")
        }
        return text
    }
}

extension Request {
    /// Forms of other pages cannot send this type without being asked for permission first.
    ///
    /// - Throws: ``Problem`` 415.
    func checkThatItIsJSON() throws(Problem) {
        let type = headers[.contentType] ?? ""
        if type == "application/json" { return }
        let parts = type.split(separator: ";").map { $0.trimmingSpaces.lowercased() }
        let charsets = parts.dropFirst().filter { $0.hasPrefix("charset=") }
        guard parts.first == "application/json",
            charsets.allSatisfy({ ["charset=utf-8", "charset=\"utf-8\""].contains($0) })
        else {
            throw Problem(
                .unsupportedMediaType, "unsupportedMediaType",
                type.isEmpty ? "the request has no Content-Type" : "the request has Content-Type \"\(type)\"",
                nextStep: "send JSON in UTF-8 with Content-Type: application/json")
        }
    }

    /// - Throws: ``Problem`` 400 for several keys, or one that is not 1 to 128 visible ASCII characters.
    func idempotencyKey() throws(Problem) -> String? {
        let keys = headers[values: .idempotencyKey]
        guard let key = keys.first else { return nil }
        guard keys.count == 1 else {
            throw Problem(
                .badRequest, "invalidArgument", "there are \(keys.count) Idempotency-Key headers",
                nextStep: "send one")
        }
        try WorkflowIdentity.check(key: key)
        return key
    }
}

extension HTTPField.Name {
    static let idempotencyKey = HTTPField.Name("Idempotency-Key")!
    static let lastEventID = HTTPField.Name("Last-Event-ID")!
    static let link = HTTPField.Name("Link")!
    /// Says that some elements of a list may be missing.
    static let incomplete = HTTPField.Name("Incomplete")!
}

extension Substring {
    fileprivate var trimmingSpaces: Substring {
        var text = self
        while text.first == " " || text.first == "\t" { text.removeFirst() }
        while text.last == " " || text.last == "\t" { text.removeLast() }
        return text
    }
}
