import HTTPTypes
import Hummingbird
import NIOCore
import OrchestraCore
import OrchestraTransport

/// Reads request bodies, and applies the same size limits and admission control to every endpoint that accepts a body.
///
/// Only received bytes count against the limit, so a caller that declares a large `Content-Length` and sends nothing
/// cannot block other callers.
/// ``ConnectionHandler`` limits how long a body may take to arrive.
struct RequestBodies: Sendable {
    /// The number of bytes by which a body may exceed the input size limit, to allow for field names and options.
    private static let envelopeSize = 64 << 10

    /// The maximum number of values in a large JSON body. A parsed value takes many times the memory of its text.
    private static let maximumValues = 1_000_000
    /// The size in bytes up to which a JSON text in a string is only measured, and not searched for further texts.
    private static let smallStringSize = 64 << 10

    /// The size in bytes above which a body is decoded on another thread, so that it does not delay other connections.
    private static let maximumSizeOnEventLoop = 64 << 10

    let limits: GatewayLimits
    /// Limits the total size of the bodies of all requests in progress.
    let byteLimiter: ConcurrencyLimiter
    /// Limits the total size of large bodies separately, so that they cannot crowd out ordinary requests.
    private let largeByteLimiter: ConcurrencyLimiter
    /// Limits the total number of JSON values in the bodies of all requests in progress.
    private let valueLimiter: ConcurrencyLimiter
    /// Limits the number of requests in progress.
    let requestLimiter: ConcurrencyLimiter
    /// A request without a body is cheap to send but can load much data, so only some of each tenant's run at a time.
    private let tenantQueues = TenantQueues(concurrency: 256)

    init(_ limits: GatewayLimits) {
        self.limits = limits
        byteLimiter = ConcurrencyLimiter(maximumCount: limits.maximumBodyBytes)
        largeByteLimiter = ConcurrencyLimiter(maximumCount: limits.maximumLargeBodyBytes)
        valueLimiter = ConcurrencyLimiter(maximumCount: limits.maximumBodyValues)
        requestLimiter = ConcurrencyLimiter(maximumCount: limits.maximumConcurrentTriggers)
    }

    /// Reads a JSON body and passes it to `use`. The request, its bytes and its values count against the limits until
    /// `use` returns.
    ///
    /// - Parameter mayBeLarge: Whether the endpoint moves large input to the blob store.
    /// - Throws: ``Problem`` 413 for a body that is too large, 503 if the gateway is overloaded, and the errors of
    ///   `use`.
    func read<Result>(
        _ request: Request, context: Routes.Context, mayBeLarge: Bool = false,
        use: (ByteBuffer) async throws -> Result
    ) async throws -> Result {
        let isLarge = mayBeLarge && limits.maximumBlobSize != nil
        return try await receive(
            request, context: context, upTo: isLarge ? limits.maximumLargeBodySize : limits.maximumBodySize
        ) { body in
            // Parsed JSON takes many times the memory of its text, so an oversized input is rejected before it is
            // parsed.
            let limit = limits.maximumInputSize + RequestBodies.envelopeSize
            let measured = body.withUnsafeReadableBytes(JSONMeasurement.init(of:))
            if body.readableBytes > limit {
                if measured.size > limit, !isLarge { try limits.check(inputSize: measured.size) }
                guard measured.valueCount <= RequestBodies.maximumValues else { throw RequestBodies.tooManyValues }
            }
            guard valueLimiter.acquire(measured.valueCount, for: context.holder) else {
                throw Problem(
                    .serviceUnavailable, code: "overloaded",
                    detail: "The requests in progress already have \(valueLimiter.count) JSON values.",
                    nextStep: "Retry in a second.", retryAfter: 1)
            }
            defer { valueLimiter.release(measured.valueCount, for: context.holder) }
            return try await use(body)
        }
    }

    /// Reads a body of any content type, up to the size of a blob.
    func readLarge<Result>(
        _ request: Request, context: Routes.Context, use: (ByteBuffer) async throws -> Result
    ) async throws -> Result {
        try await receive(request, context: context, upTo: limits.maximumBlobSize ?? limits.maximumBodySize, use: use)
    }

    /// Reads a body of any content type, up to a limit in bytes.
    func receive<Result>(
        _ request: Request, context: Routes.Context, upTo limit: Int, use: (ByteBuffer) async throws -> Result
    ) async throws -> Result {
        let isAnnouncedAsLarge = request.announcedBodySize > limits.maximumBodySize
        let holder = context.holder
        var ordinaryBytes = 0
        var largeBytes = 0
        defer {
            byteLimiter.release(ordinaryBytes, for: holder)
            if largeBytes > 0 { largeByteLimiter.release(largeBytes, for: holder) }
        }
        let body = try await collect(request, upTo: limit) { size in
            if isAnnouncedAsLarge || ordinaryBytes + largeBytes + size > limits.maximumBodySize {
                try RequestBodies.acquire(size, of: largeByteLimiter, for: holder)
                largeBytes += size
            } else {
                try RequestBodies.acquire(size, of: byteLimiter, for: holder)
                ordinaryBytes += size
            }
            context.memory?.transferInput(size: size)
        }
        try context.scope.didReceiveBody()
        // The request counts as in progress only after its body has arrived, so that a slow sender cannot block other
        // callers.
        return try await admit(context) { try await use(body) }
    }

    /// Reads a body whose signature is the only proof of its sender.
    ///
    /// Until `verify` has returned, the body counts only in its connection's memory. A stranger therefore cannot use up
    /// the limits that known callers share.
    func receiveSigned<Verified, Result>(
        _ request: Request, context: Routes.Context, verify: (ByteBuffer) throws -> Verified,
        use: (Verified) async throws -> Result
    ) async throws -> Result {
        let size: Int
        let verified: Verified
        // The buffer is freed at the end of this block, so only its verified form remains while `use` runs.
        do {
            let body = try await collect(request, upTo: limits.maximumInputSize) { _ in }
            size = body.readableBytes
            verified = try verify(body)
        }
        try RequestBodies.acquire(size, of: byteLimiter, for: context.holder)
        defer { byteLimiter.release(size, for: context.holder) }
        context.memory?.transferHead(size: request.head.memorySize)
        context.memory?.transferInput(size: size)
        return try await admit(context) { try await use(verified) }
    }

    /// Joins the chunks of a body, and passes the size of each to `count` first.
    private func collect(_ request: Request, upTo limit: Int, count: (Int) throws -> Void) async throws -> ByteBuffer {
        guard request.announcedBodySize <= limit else { throw tooLarge(request.announcedBodySize, limit) }
        var body = ByteBuffer()
        for try await var chunk in request.body {
            let size = body.readableBytes + chunk.readableBytes
            guard size <= limit else { throw tooLarge(size, limit) }
            try count(chunk.readableBytes)
            if body.readableBytes == 0 { body = chunk } else { body.writeBuffer(&chunk) }
        }
        return body
    }

    private static func acquire(
        _ bytes: Int, of limiter: ConcurrencyLimiter, for holder: ConcurrencyLimiter.Holder
    ) throws(Problem) {
        guard limiter.acquire(bytes, for: holder) else {
            throw Problem(
                .serviceUnavailable, code: "overloaded",
                detail: "The requests in progress already use \(limiter.count) bytes.",
                nextStep: "Retry in a second.", retryAfter: 1)
        }
    }

    /// Runs a short operation, and counts it as a request in progress until it returns.
    ///
    /// - Throws: ``Problem`` 503 if too many requests are in progress, and the errors of `work`.
    func admit<Result>(_ context: Routes.Context, _ work: () async throws -> Result) async throws -> Result {
        let holder = context.holder
        guard requestLimiter.acquire(for: holder) else {
            throw Problem(
                .serviceUnavailable, code: "overloaded",
                detail: "\(requestLimiter.count) requests are already in progress.",
                nextStep: "Retry in a second.", retryAfter: 1)
        }
        defer { requestLimiter.release(for: holder) }
        return try await work()
    }

    /// Runs a short operation without a body like ``admit(_:_:)``, when it is its turn among those of its tenant.
    func admitInTurn<Result>(_ context: Routes.Context, _ work: () async throws -> Result) async throws -> Result {
        try await admit(context) {
            try await tenantQueues.run(for: context.caller.homeTenant, user: context.holder.name, work)
        }
    }

    /// Reads a body as JSON. `use` receives `nil` for an empty body.
    ///
    /// - Throws: The errors of ``decode(_:context:mayBeLarge:use:)``.
    func json<Result>(
        _ request: Request, context: Routes.Context, use: (JSONValue?) async throws -> Result
    ) async throws -> Result {
        try await decode(request, context: context, mayBeLarge: false) { (body: API.UserData) in
            try await use(body.value)
        }
    }

    /// Reads a JSON body as a value of its type.
    ///
    /// - Throws: The errors of ``read(_:context:mayBeLarge:use:)``, ``Problem`` 415 for another content type, and 400
    ///   for invalid JSON or a field that is missing, unknown or invalid.
    func decode<Body: APIRequest, Result>(
        _ request: Request, context: Routes.Context, mayBeLarge: Bool, use: (Body) async throws -> Result
    ) async throws -> Result {
        try await read(request, context: context, mayBeLarge: mayBeLarge) { body in
            if body.readableBytes > 0 { try request.requireJSONContentType() }
            guard body.readableBytes > RequestBodies.maximumSizeOnEventLoop else {
                return try await use(RequestBodies.decode(Body.self, from: body.readableBytesView))
            }
            return try await use(RequestBodies.decodeConcurrently(Body.self, from: body))
        }
    }

    @concurrent private static func decodeConcurrently<Body: APIRequest>(
        _: Body.Type, from body: ByteBuffer
    ) async throws(Problem) -> Body {
        try decode(Body.self, from: body.readableBytesView)
    }

    /// Decodes a body of UTF-8 JSON, which may be empty.
    ///
    /// - Throws: ``Problem`` 400 with the position of the error, if it has one.
    static func decode<Body: APIRequest>(_: Body.Type, from text: some Collection<UInt8>) throws(Problem) -> Body {
        let json = try parse(text, replacesUnpairedSurrogates: Body.replacesUnpairedSurrogates)
        if let json, text.count > maximumValues {
            var remaining = maximumValues
            try countValues(inStringsOf: json, remaining: &remaining, levels: 3)
        }
        do {
            return try Body(body: json)
        } catch {
            var problem = Problem(error)
            problem.place = place(ofField: String(error.path.prefix { $0 != "." && $0 != "[" }), in: text)
            throw problem
        }
    }

    private static var tooManyValues: Problem {
        Problem(
            .contentTooLarge, code: "tooLarge", detail: "The body has more than \(maximumValues) JSON values.",
            nextStep: "Upload the data to /v1/blobs, and send the blob's id instead.")
    }

    /// Counts the values of the JSON texts in strings. Inputs, signals and tool arguments can arrive in that
    /// form, and a node parses them later.
    ///
    /// - Parameter levels: The number of times that one string can be inside another.
    private static func countValues(inStringsOf json: JSONValue, remaining: inout Int, levels: Int) throws(Problem) {
        switch json {
        case .null, .bool, .number: return
        case .array(let elements):
            for element in elements { try countValues(inStringsOf: element, remaining: &remaining, levels: levels) }
        case .object(let members):
            for (_, member) in members { try countValues(inStringsOf: member, remaining: &remaining, levels: levels) }
        case .string(let text):
            guard levels > 0, text.beginsLikeJSONContainer else { return }
            remaining -= JSONMeasurement(text: text).valueCount
            guard remaining >= 0 else { throw tooManyValues }
            // A text that is not JSON has no strings inside it.
            guard text.utf8.count > smallStringSize, let embedded = try? JSONValue(parsing: text) else { return }
            try countValues(inStringsOf: embedded, remaining: &remaining, levels: levels - 1)
        }
    }

    private static func parse(_ text: some Collection<UInt8>, replacesUnpairedSurrogates: Bool) throws(Problem)
        -> JSONValue?
    {
        guard !text.isEmpty else { return .none }
        do {
            return .some(try JSONValue(parsing: text, replacesUnpairedSurrogates: replacesUnpairedSurrogates))
        } catch {
            var problem = Problem.invalid(error.description, "Send JSON in UTF-8.")
            problem.place = error.place
            throw problem
        }
    }

    /// Returns the position of a field of the outermost object, or `nil` if there is no such field.
    private static func place(ofField field: String, in text: some Collection<UInt8>) -> JSONParseError.Place? {
        var place: JSONParseError.Place?
        var parser = JSONParser(Array(text))
        // The text is valid JSON, so this fails only if it is not an object.
        try? parser.forEachMember { (name, parser) throws(JSONParseError) in
            if name == field { place = parser.problem("").place }
            _ = try parser.value()
        }
        return place
    }

    private func tooLarge(_ size: Int, _ limit: Int) -> Problem {
        var problem = Problem(
            .contentTooLarge, code: "tooLarge",
            detail: "The body has at least \(size) bytes, but the limit is \(limit) bytes.",
            nextStep: "Send a smaller body.")
        problem.closesConnection = true
        return problem
    }
}

extension GatewayLimits {
    /// The maximum size of a body whose input may be moved to the blob store.
    var maximumLargeBodySize: Int { (maximumBlobSize ?? 0) + maximumBodySize }

    /// Checks the size of an input that is moved to the blob store if necessary, in bytes.
    ///
    /// - Throws: ``Problem`` 413 if the size exceeds the limit.
    func check(largeInputSize size: Int) throws(Problem) { try check(size, maximumBlobSize ?? maximumInputSize) }

    /// Checks the size of an input, a message, a signal or a command, in bytes.
    ///
    /// - Throws: ``Problem`` 413 if the size exceeds the limit.
    func check(inputSize size: Int) throws(Problem) { try check(size, maximumInputSize) }

    private func check(_ size: Int, _ limit: Int) throws(Problem) {
        guard size <= limit else {
            throw Problem(
                .contentTooLarge, code: "tooLarge",
                detail: "The input has \(size) bytes of UTF-8, but the limit is \(limit) bytes.",
                nextStep: "Send a smaller input.")
        }
    }
}

extension Request {
    /// The value of `Content-Length`, or 0 if there is none.
    fileprivate var announcedBodySize: Int { headers[.contentLength].flatMap { Int($0) } ?? 0 }

    /// Checks that the content type is JSON. This prevents cross-site request forgery, because browsers send this type
    /// across origins only after a CORS preflight.
    ///
    /// - Throws: ``Problem`` 415 if the content type is not JSON in UTF-8.
    func requireJSONContentType() throws(Problem) {
        let type = headers[.contentType] ?? ""
        if type == "application/json" { return }
        let parts = type.split(separator: ";").map { $0.trimmingSpaces.lowercased() }
        let charsets = parts.dropFirst().filter { $0.hasPrefix("charset=") }
        guard parts.first == "application/json",
            charsets.allSatisfy({ ["charset=utf-8", "charset=\"utf-8\""].contains($0) })
        else {
            throw Problem(
                .unsupportedMediaType, code: "unsupportedMediaType",
                detail: type.isEmpty
                    ? "The request has no Content-Type." : "The Content-Type \"\(type)\" is not supported.",
                nextStep: "Send JSON in UTF-8 with Content-Type: application/json.")
        }
    }

    /// Returns the `Idempotency-Key` header, or `nil` if there is none.
    ///
    /// - Throws: ``Problem`` 400 if there are several keys, or if the key is not 1 to 128 visible ASCII characters.
    func idempotencyKey() throws(Problem) -> String? {
        let keys = headers[values: .idempotencyKey]
        guard let key = keys.first else { return nil }
        guard keys.count == 1 else {
            throw Problem(
                .badRequest, code: "invalidArgument", detail: "The request has \(keys.count) Idempotency-Key headers.",
                nextStep: "Send only one.")
        }
        try WorkflowIdentity.check(key: key)
        return key
    }
}

extension HTTPField.Name {
    static let idempotencyKey = HTTPField.Name("Idempotency-Key")!
    static let lastEventID = HTTPField.Name("Last-Event-ID")!
    static let link = HTTPField.Name("Link")!
    /// Indicates that some elements of a list may be missing.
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
