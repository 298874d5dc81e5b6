import Foundation
import Logging
import OrchestraCore
import Subprocess
import Synchronization

/// A connection to an MCP server that runs as a child process and exchanges one JSON-RPC message per line.
final class ProcessConnection: MCPConnection {
    /// An entry in the queue of the process's input.
    private enum Input {
        case line(String)
        /// A request, whose text is in ``State/unsent`` for as long as its caller waits.
        case request(id: Int)
    }

    private struct State {
        var lastID = 0
        var waiting: [Int: OneShot<Result<JSONValue, OrchestraError>>] = [:]
        /// The lines of the requests that have not been written.
        var unsent: [Int: String] = [:]
        /// The error for new requests after the process has exited.
        var end: OrchestraError?
        /// The most recent bytes of the process's standard error.
        var errorOutput: [UInt8] = []
        /// Whether the process has been asked to call a tool. Its standard error can then have any user's data.
        var hasCalledTool = false
    }

    /// The number of characters of standard error to report when the process exits.
    private static let reportedErrorLength = 500
    /// The bytes of error output to keep. This exceeds the reported length, so that truncation does not split a secret
    /// before it is redacted.
    private static let maximumErrorOutput = 16 << 10

    private let name: String
    private let logger: Logger
    private let state = Mutex(State())
    private let inputs = AsyncStream.makeStream(of: Input.self)
    private let process = Mutex<Task<Void, Never>?>(nil)

    /// Starts the server by running `command` with `sh`.
    init(_ command: String, name: String, logger: Logger) {
        self.name = name
        self.logger = logger
        let task = Task { await self.run(command) }
        process.withLock { $0 = task }
    }

    var isClosed: Bool { state.withLock { $0.end != nil } }

    func exchange(
        _ message: MCPMessage, revision: String, timeout time: Duration
    ) async throws(OrchestraError) -> JSONValue {
        let wait = OneShot<Result<JSONValue, OrchestraError>>()
        let id = try begin(wait)
        let line = message.json(id: id).jsonText
        state.withLock { state in
            state.unsent[id] = line
            if message.name != nil { state.hasCalledTool = true }
        }
        inputs.continuation.yield(.request(id: id))
        let cancelled = OrchestraError(.outcomeUnknown, "The request to the MCP server \(name) was cancelled.")
        let answer = await withTimeout(time) { await wait.value(ifCancelled: .failure(cancelled)) }
        state.withLock { state in
            state.waiting[id] = nil
            state.unsent[id] = nil
        }
        if let answer { return try answer.get() }
        guard !Task.isCancelled else { throw cancelled }
        throw OrchestraError(.outcomeUnknown, "The MCP server \(name) did not respond within \(time).")
    }

    private func begin(_ wait: OneShot<Result<JSONValue, OrchestraError>>) throws(OrchestraError) -> Int {
        let (id, end) = state.withLock { state in
            state.lastID += 1
            if state.end == nil { state.waiting[state.lastID] = wait }
            return (state.lastID, state.end)
        }
        if let end { throw end }
        return id
    }

    func notify(_ method: String, revision: String) async throws(OrchestraError) {
        inputs.continuation.yield(.line(MCPMessage(method: method, parameters: [:]).json(id: nil).jsonText))
    }

    func close() async {
        let task = process.withLock { $0 }
        task?.cancel()
        await task?.value
    }

    private func run(_ command: String) async {
        let environment = ServerEnvironment.variables(for: command, from: ProcessInfo.processInfo.environment)
        // Use a process group, so that the shell's child processes are terminated with it.
        var options = PlatformOptions()
        options.processGroupID = 0
        options.teardownSequence = [.send(signal: .kill, toProcessGroup: true, allowedDurationToNextStep: .zero)]
        let ending: String
        do {
            let ended = try await Subprocess.run(
                .name("sh"), arguments: ["-c", command],
                environment: .custom(
                    Dictionary(
                        uniqueKeysWithValues: environment.map { (Environment.Key(stringLiteral: $0.key), $0.value) })),
                platformOptions: options, input: .inputWriter, output: .sequence, error: .sequence
            ) { execution in
                try await withThrowingTaskGroup(of: Void.self) { group in
                    let writer = execution.standardInputWriter
                    let errors = execution.standardError
                    group.addTask {
                        // Ignore write errors, because a process that has closed its input is about to exit.
                        for await input in self.inputs.stream {
                            if let line = self.takeLine(of: input) { _ = try? await writer.write(line + "\n") }
                        }
                    }
                    group.addTask {
                        for try await text in errors {
                            self.state.withLock { state in
                                text.withUnsafeBytes { state.errorOutput += $0 }
                                let surplus = state.errorOutput.count - ProcessConnection.maximumErrorOutput
                                state.errorOutput.removeFirst(max(surplus, 0))
                            }
                        }
                    }
                    defer { group.cancelAll() }
                    var lines = OutputLines()
                    for try await output in execution.standardOutput {
                        for line in output.withUnsafeBytes({ lines.append($0) }) { self.handle(line) }
                    }
                    self.handle(lines.takeLine())
                    // Wait briefly for the last error output.
                    group.addTask { try await Task.sleep(for: .milliseconds(500)) }
                    _ = try? await group.next()
                }
            }
            ending = "The process ended with status \(ended.terminationStatus)"
        } catch {
            ending = "\(error)"
        }
        let output = Secrets.shared.redacting(String(decoding: state.withLock { $0.errorOutput }, as: UTF8.self))
        let text = String(output.suffix(ProcessConnection.reportedErrorLength)).trimmingWhiteSpace()
        let loggedReason = text.isEmpty ? ending : "\(ending). Standard error: \(text)"
        let reason = state.withLock { $0.hasCalledTool } ? "\(ending). See the worker's log." : loggedReason
        let waiting = state.withLock { state in
            state.end = OrchestraError(.unavailable, "The MCP server \(name) is unavailable. \(reason)")
            defer { state.waiting = [:] }
            return state.waiting.values
        }
        let error = OrchestraError(.outcomeUnknown, "The MCP server \(name) exited during a request. \(reason)")
        for wait in waiting { wait.resolve(.failure(error)) }
        if !waiting.isEmpty || !Task.isCancelled {
            logger.warning("MCP server exited", metadata: ["server": "\(name)", "reason": "\(loggedReason)"])
        }
    }

    /// Returns the line to write, or `nil` if its request was cancelled or has timed out.
    private func takeLine(of input: Input) -> String? {
        switch input {
        case .line(let line): line
        case .request(let id): state.withLock { $0.unsent.removeValue(forKey: id) }
        }
    }

    private func handle(_ line: OutputLines.Line) {
        switch line {
        case .complete(let text):
            handleMessage(text)
        case .oversized(let id):
            logger.warning("Dropped an oversized message from an MCP server", metadata: ["server": "\(name)"])
            guard let id else { return }
            let error = OrchestraError(
                .outcomeUnknown,
                "The response of the MCP server \(name) has more than \(MCPMessage.maximumResponseSize) bytes or "
                    + "\(OutputLines.maximumValues) JSON values.",
                nextStep: "Ask for less data.")
            state.withLock { $0.waiting[id] }?.resolve(.failure(error))
        }
    }

    private func handleMessage(_ text: [UInt8]) {
        // Ignore notifications, and anything else that a server prints to its standard output.
        guard let message = try? JSONValue(parsing: text), let id = message["id"] else { return }
        guard let method = message["method"] else {
            if let id = id.integerValue { state.withLock { $0.waiting[id] }?.resolve(.success(message)) }
            return
        }
        // The only request that the client supports is `ping`.
        let answer: JSONValue.Member =
            method == "ping" ? ("result", [:]) : ("error", ["code": -32_601, "message": "Method not found"])
        inputs.continuation.yield(.line(JSONValue.object([("jsonrpc", "2.0"), ("id", id), answer]).jsonText))
    }
}
