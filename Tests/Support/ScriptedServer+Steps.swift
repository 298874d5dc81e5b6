import Synchronization

extension ScriptedServer {
    /// The response to one request.
    package enum Step: Sendable {
        /// A complete response.
        case response(status: Int, headers: [(String, String)] = [], body: String)
        /// Raw chunks of bytes, after which the connection closes.
        case raw([String])
        /// Raw bytes, after which the connection stays open and silent.
        case stalled(String)

        package static func json(_ body: String) -> Step {
            .response(status: 200, headers: [("Content-Type", "application/json")], body: body)
        }

        /// Returns a step that sends server-sent events in chunks and then closes the connection. If `isWhole` is
        /// `false`, the final chunk is omitted.
        package static func events(_ text: String, pieceSize: Int = 7, isWhole: Bool = true) -> Step {
            let head = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n"
            let bytes = Array(text.utf8)
            var pieces = [head]
            for start in stride(from: 0, to: bytes.count, by: pieceSize) {
                let piece = bytes[start..<min(start + pieceSize, bytes.count)]
                // Store the bytes as Latin-1, so that a chunk can end in the middle of a UTF-8 character.
                let text = String(String.UnicodeScalarView(piece.map { Unicode.Scalar($0) }))
                pieces.append("\(String(piece.count, radix: 16))\r\n\(text)\r\n")
            }
            if isWhole { pieces.append("0\r\n\r\n") }
            return .raw(pieces)
        }
    }

    /// Starts a server that responds to each request with the next step, and with status 500 after the last step.
    package convenience init(_ steps: [Step]) throws {
        let script = Script(steps)
        try self.init { (_: Request, connection: Connection) -> Bool in script.performNextStep(on: connection) }
    }

    /// Runs `body` with the server's base URL, and then stops the server.
    package func run<Value>(_ body: (String) async throws -> Value) async throws -> Value {
        defer { stop() }
        return try await body(url)
    }
}

/// The steps that a server has not performed yet.
private final class Script: Sendable {
    private let steps: Mutex<[ScriptedServer.Step]>

    init(_ steps: [ScriptedServer.Step]) {
        self.steps = Mutex(steps)
    }

    /// Sends the next response, and returns whether the connection stays open.
    func performNextStep(on connection: ScriptedServer.Connection) -> Bool {
        let next: ScriptedServer.Step? = steps.withLock { $0.isEmpty ? nil : $0.removeFirst() }
        switch next ?? .response(status: 500, body: "the script has ended") {
        case .response(let status, let headers, let body):
            connection.respond(status, headers: headers.map { "\($0.0): \($0.1)\r\n" }.joined(), body)
            return true
        case .stalled(let text):
            connection.send(text)
            return true
        case .raw(let pieces):
            for piece in pieces { connection.send(piece.unicodeScalars.map { UInt8(truncatingIfNeeded: $0.value) }) }
            return false
        }
    }
}
