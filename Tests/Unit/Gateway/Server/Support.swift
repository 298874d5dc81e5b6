import Foundation
import Logging
import NIOCore
import NIOPosix
import OrchestraAgents
import OrchestraKafka
import OrchestraRecords
import OrchestraTLS
import OrchestraTestSupport
import ServiceLifecycle
import Synchronization
import Testing

@testable import OrchestraCore
@testable import OrchestraGateway
@testable import OrchestraGrains
@testable import OrchestraSilo
@testable import OrchestraWorkflows

/// A fake in-memory cluster. Each appended start event creates a workflow, and calls are handled as its owner would
/// handle them.
final class ScriptedCluster: StartEventSink, GrainCallHandler {
    struct State {
        var events: [WorkflowStartEvent] = []
        var workflows: [String: (snapshot: WorkflowSnapshot, version: UInt64)] = [:]
        var appendFailure: OrchestraError?
        var callFailure: OrchestraError?
        var holdsAppends = false
        var unavailableReason: String?
        var calls = 0
        var keys: [AccessKey] = []
        /// Whether a partition is moving, which makes lists incomplete.
        var isMoving = false
    }

    let state = Mutex(State())
    var events: [WorkflowStartEvent] { state.withLock { $0.events } }

    func change(_ change: (inout State) -> Void) { state.withLock { change(&$0) } }

    func run() async throws { try await Task.sleep(for: .seconds(3600)) }

    var unavailableReason: String? { state.withLock { $0.unavailableReason } }

    func append(_ event: WorkflowStartEvent) async throws(OrchestraError) -> GrainCallRequest.Position {
        while state.withLock({ $0.holdsAppends }) { try? await Task.sleep(for: .milliseconds(5)) }
        let result: Result<Int64, OrchestraError> = state.withLock { state in
            if let failure = state.appendFailure { return .failure(failure) }
            state.events.append(event)
            // Only the first start event of an id takes effect.
            if state.workflows[event.workflowId] == nil {
                state.workflows[event.workflowId] = (ScriptedCluster.running(event), 1)
            }
            return .success(Int64(state.events.count))
        }
        return GrainCallRequest.Position(topic: Topics.workflowStartEvents, offset: try result.get())
    }

    func finish(_ workflowID: String, output: String) {
        state.withLock { state in
            guard var entry = state.workflows[workflowID] else { return }
            entry.snapshot.status = .completed
            entry.snapshot.output = output
            entry.snapshot.finishedAt = Timestamp(millisecondsSinceEpoch: 1_795_355_400_123)
            entry.version += 1
            state.workflows[workflowID] = entry
        }
    }

    func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
        let end = ContinuousClock.now + request.timeLeft
        if request.grain.type == AccessKeys.type { return try await listKeys(request, until: end) }
        if request.grain.type == SiloMessage.grainType {
            var found = FoundGrains()
            found.isComplete = !state.withLock { $0.isMoving }
            return GrainCallReply(version: 1, payload: try MessageCoding.encode(found))
        }
        state.withLock { $0.calls += 1 }
        let query = try? MessageCoding.decode(GetDocument.self, from: request.payload)
        let place = request.method == GetEvents.name ? ScriptedCluster.place(request.payload) : nil
        let waitsForEnd =
            [GetDocument.name, GetStatus.name].contains(request.method) && query?.untilFinished == true
        if request.method == StartWorkflow.name {
            try start(request)
            return GrainCallReply(version: 1, payload: try MessageCoding.encode(request.grain.key))
        }
        while true {
            let answer: Result<GrainCallReply, OrchestraError>? = state.withLock { state in
                if let failure = state.callFailure { return .failure(failure) }
                guard var entry = state.workflows[request.grain.key] else {
                    return .failure(OrchestraError(.notFound, "no such grain"))
                }
                if request.method == CancelWorkflow.name, entry.snapshot.status == .running {
                    entry.snapshot.status = .cancelled
                    entry.snapshot.error = "cancelled"
                    entry.version += 1
                    state.workflows[request.grain.key] = entry
                }
                if waitsForEnd, !entry.snapshot.isFinished { return nil }
                if let place { return ScriptedCluster.event(of: entry, after: place) }
                return Result { () throws(OrchestraError) in
                    let payload =
                        request.method == GetDocument.name
                        ? API.Workflow(entry.snapshot).json.jsonBytes[...] : try MessageCoding.encode(entry.snapshot)
                    return GrainCallReply(version: entry.version, payload: payload)
                }
            }
            if let answer { return try answer.get() }
            guard ContinuousClock.now < end, (try? await Task.sleep(for: .milliseconds(5))) != nil else {
                throw OrchestraError(.deadlineExceeded, "The workflow is still running.")
            }
        }
    }

    private func start(_ request: GrainCallRequest) throws(OrchestraError) {
        let start = try MessageCoding.decode(StartWorkflow.self, from: request.payload)
        let event = WorkflowStartEvent(
            workflowId: request.grain.key, workflow: start.workflow, input: start.input.text, acceptedAt: .now,
            gateway: "")
        state.withLock { state in
            if state.workflows[event.workflowId] == nil {
                state.workflows[event.workflowId] = (ScriptedCluster.running(event), 1)
            }
        }
    }

    private static func place(_ payload: Bytes) -> String {
        (try? MessageCoding.decode(GetEvents.self, from: payload))?.after ?? ""
    }

    /// Returns the current version as an event, or `nil` if the workflow has not changed since the given event.
    private static func event(
        of entry: (snapshot: WorkflowSnapshot, version: UInt64), after place: String
    ) -> Result<GrainCallReply, OrchestraError>? {
        guard place != "\(entry.version)" else { return nil }
        let event = GetEvents.Event(id: "\(entry.version)", API.Workflow(entry.snapshot))
        return Result { () throws(OrchestraError) in
            let reply = GetEvents.Reply(events: [event], isLast: entry.snapshot.isFinished)
            return GrainCallReply(version: entry.version, payload: try MessageCoding.encode(reply))
        }
    }

    /// Serves the long poll for API keys. The number of keys acts as the version, so every change must alter that
    /// number.
    private func listKeys(
        _ request: GrainCallRequest, until end: ContinuousClock.Instant
    ) async throws(OrchestraError) -> GrainCallReply {
        while true {
            let keys = state.withLock { $0.keys }
            if request.newerThan != UInt64(keys.count) {
                return GrainCallReply(version: UInt64(keys.count), payload: try MessageCoding.encode(keys))
            }
            guard ContinuousClock.now < end, (try? await Task.sleep(for: .milliseconds(5))) != nil else {
                throw OrchestraError(.deadlineExceeded, "The keys have not changed.")
            }
        }
    }

    private static func running(_ event: WorkflowStartEvent) -> WorkflowSnapshot {
        var state = WorkflowState(
            workflow: event.workflow, status: .running, acceptedAt: event.acceptedAt,
            startedAt: event.acceptedAt, execution: ExecutionState())
        state.inputDigest = event.inputDigest
        return WorkflowSnapshot(workflowID: event.workflowId, state: state)
    }
}

/// Collects log output.
final class CollectedLogs: Sendable {
    private struct Handler: LogHandler {
        let logs: CollectedLogs
        var metadata: Logger.Metadata = [:]
        var logLevel = Logger.Level.trace

        subscript(metadataKey key: String) -> Logger.Metadata.Value? {
            get { metadata[key] }
            set { metadata[key] = newValue }
        }

        func log(event: LogEvent) {
            logs.lines.withLock { $0.append("\(event.message) \(event.metadata ?? [:])") }
        }
    }

    private let lines = Mutex<[String]>([])

    var text: String { lines.withLock { $0.joined(separator: "\n") } }
    var logger: Logger { Logger(label: "test") { _ in Handler(logs: self) } }
}

struct Review: Workflow {
    static let name = "review"
    var text: String
    var rounds: Int
    func run(_ context: WorkflowContext) async throws -> String { text }
}

/// Runs a gateway on a scripted cluster until `body` returns.
func withGateway<R>(
    limits: GatewayLimits = GatewayLimits(), siloUnavailableReason: @escaping @Sendable () -> String? = { nil },
    logger: Logger = quiet, configure: (inout GatewayConfiguration) -> Void = { _ in },
    _ body: (ScriptedCluster, Int) async throws -> R
) async throws -> R {
    let cluster = ScriptedCluster()
    var configuration = GatewayConfiguration(
        port: 0, nodeID: "gateway-1", kafka: KafkaConfiguration(bootstrapServers: "127.0.0.1:1", clientID: "test"),
        limits: limits)
    configure(&configuration)
    let gateway = Gateway(
        configuration, sink: cluster, calls: cluster,
        workflows: [Summarize.self, Review.self],
        siloUnavailableReason: siloUnavailableReason, logger: logger)
    return try await whileRunning(gateway) { try await body(cluster, gateway.boundPort()) }
}

/// An HTTP/1.1 connection that sends and receives raw bytes.
final class RawConnection: Sendable {
    private final class Collector: ChannelInboundHandler, Sendable {
        typealias InboundIn = ByteBuffer
        let received = Mutex([UInt8]())

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            let bytes = unwrapInboundIn(data)
            received.withLock { $0 += bytes.readableBytesView }
        }

        func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }
    }

    private let channel: any Channel
    private let collector: Collector

    /// Connects to a local port. `tls` has the client's certificate and trust roots, or is `nil` for plaintext.
    init(port: Int, tls: TLSContext? = nil) async throws {
        let collector = Collector()
        self.collector = collector
        channel = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    if let tls { try channel.pipeline.syncOperations.addHandler(TLSHandler(tls)) }
                    try channel.pipeline.syncOperations.addHandler(collector)
                }
            }
            .connect(host: "127.0.0.1", port: port).get()
    }

    var isOpen: Bool { channel.isActive }
    var received: [UInt8] { collector.received.withLock { $0 } }

    func send(_ bytes: [UInt8]) { channel.writeAndFlush(ByteBuffer(bytes: bytes), promise: nil) }
    func close() { channel.close(promise: nil) }
    func forget() { collector.received.withLock { $0 = [] } }
    func endOutput() { channel.close(mode: .output, promise: nil) }

    /// Sends a request and reads its response.
    func exchange(_ request: String, body: [UInt8] = []) async throws -> Answer {
        forget()
        send(Array(request.utf8) + body)
        return try await answer()
    }

    func answer() async throws -> Answer {
        var answer: Answer?
        let expectation = "a response arrives; received \(String(decoding: received.prefix(500), as: UTF8.self))"
        // Unoptimized code on a busy machine can take a minute to parse the largest requests.
        try await eventually(expectation, timeout: .seconds(180)) {
            answer = Answer(received)
            return answer != nil
        }
        return try #require(answer)
    }
}

/// An HTTP response with a known length.
struct Answer {
    var status: Int
    var headers: [String: String] = [:]
    var body: [UInt8]

    var text: String { String(decoding: body, as: UTF8.self) }

    /// Parses a response, or returns `nil` if it is incomplete. Informational responses are skipped.
    init?(_ bytes: [UInt8]) {
        guard let end = bytes.firstRange(of: Array("\r\n\r\n".utf8)) else { return nil }
        let lines = String(decoding: bytes[..<end.lowerBound], as: UTF8.self).split(separator: "\r\n")
        guard let first = lines.first, let status = Int(first.split(separator: " ")[1]) else { return nil }
        let rest = Array(bytes[end.upperBound...])
        if status == 100 {
            guard let answer = Answer(rest) else { return nil }
            self = answer
            return
        }
        self.status = status
        for line in lines.dropFirst() {
            let parts = line.split(separator: ":", maxSplits: 1)
            headers[parts[0].lowercased()] = String(parts[1].drop { $0 == " " })
        }
        guard let length = headers["content-length"].flatMap({ Int($0) }), rest.count >= length else { return nil }
        body = Array(rest.prefix(length))
    }

    /// Returns the first string or number member with a given name, at any depth.
    func member(_ name: String) -> String? {
        guard let range = text.firstRange(of: "\"\(name)\":") else { return nil }
        let rest = text[range.upperBound...]
        if rest.first == "\"" { return String(rest.dropFirst().prefix { $0 != "\"" }) }
        return String(rest.prefix { !",}]\n".contains($0) })
    }
}

func trigger(
    _ port: Int, _ body: String, key: String? = nil, headers: String = "Content-Type: application/json\r\n"
) async throws -> Answer {
    try await post(port, Array(body.utf8), key: key, headers: headers)
}

func post(
    _ port: Int, _ body: [UInt8], to path: String = "/v1/workflows", key: String? = nil,
    headers: String = "Content-Type: application/json\r\n"
) async throws -> Answer {
    let connection = try await RawConnection(port: port)
    defer { connection.close() }
    let keyHeader = key.map { "Idempotency-Key: \($0)\r\n" } ?? ""
    return try await connection.exchange(
        "POST \(path) HTTP/1.1\r\nHost: localhost\r\n\(headers)\(keyHeader)Content-Length: \(body.count)\r\n\r\n",
        body: body)
}

func get(_ port: Int, _ path: String, method: String = "GET") async throws -> Answer {
    let connection = try await RawConnection(port: port)
    defer { connection.close() }
    return try await connection.exchange("\(method) \(path) HTTP/1.1\r\nHost: localhost\r\n\r\n")
}

/// A client that has a small receive buffer and starts to read late.
enum SlowReader {
    /// A body that is larger than the send and receive buffers together.
    static let text = [UInt8](repeating: UInt8(ascii: " "), count: 24 << 20)

    /// Requests a path, and returns the number of bytes received until the response or the connection ended.
    ///
    /// The delay begins when the first bytes of the response arrive, right after the call of `responseStarted`.
    static func read(
        _ path: String, from port: Int, after delay: Duration, responseStarted: () -> Void = {}
    ) async throws -> Int {
        let file = makeTCPSocket()
        var bufferSize = Int32(32 << 10)
        var address = sockaddr_in()
        setsockopt(file, SOL_SOCKET, SO_RCVBUF, &bufferSize, 4)
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = in_port_t(port).bigEndian
        address.sin_addr.s_addr = inet_addr("127.0.0.1")
        let isConnected = withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) { connect(file, $0, 16) == 0 }
        }
        #expect(isConnected)
        let request = Array("GET \(path) HTTP/1.1\r\nHost: localhost\r\n\r\n".utf8)
        send(file, request, request.count, 0)
        try await eventually("the response has started") {
            var byte: UInt8 = 0
            return recv(file, &byte, 1, Int32(MSG_PEEK) | Int32(MSG_DONTWAIT)) > 0
        }
        responseStarted()
        try await Task.sleep(for: delay)
        return await withCheckedContinuation { continuation in
            Thread.detachNewThread {
                var bytes = [UInt8](repeating: 0, count: 1 << 20)
                var count = 0
                while count <= text.count {
                    let part = recv(file, &bytes, bytes.count, 0)
                    guard part > 0 else { break }
                    count += part
                }
                close(file)
                continuation.resume(returning: count)
            }
        }
    }
}
