import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraHTTPClient
import OrchestraTestSupport
import Synchronization

/// A minimal schema registry that assigns the next ID to each new schema text and returns scripted failures.
final class ScriptedRegistry: Sendable {
    private struct State {
        var texts: [String] = []
        var failures: [Int] = []
    }

    let server: ScriptedServer
    let http = HTTPClient()

    init() throws {
        let state = Shared(State())
        self.state = state
        server = try ScriptedServer { request, connection in
            if let status = state.value.withLock({ $0.failures.popLast() }) {
                if status == 0 { return false }
                connection.respond(status, #"{"error_code": \#(status), "message": "scripted failure"}"#)
                return true
            }
            ScriptedRegistry.handle(request, connection: connection, state: state)
            return true
        }
    }

    /// A box for the `Mutex`, which is noncopyable and cannot be captured directly.
    private final class Shared: Sendable {
        let value: Mutex<State>

        init(_ state: consuming sending State) { value = Mutex(state) }
    }

    private let state: Shared

    var client: SchemaRegistryClient { client(unknownIDLifetime: .seconds(60)) }

    func client(unknownIDLifetime: Duration) -> SchemaRegistryClient {
        SchemaRegistryClient(
            SchemaRegistryClient.Configuration(
                url: server.url + "/", username: "me", password: "p:w", maximumAttempts: 3,
                initialBackoff: .milliseconds(1), unknownIDLifetime: unknownIDLifetime), http: http)
    }

    /// Makes the next requests fail.
    ///
    /// - Parameter statuses: The HTTP statuses to return, in reverse order. A status of 0 closes the connection.
    func fail(with statuses: [Int]) { state.value.withLock { $0.failures = statuses } }

    /// Adds a schema without an HTTP request and returns its ID.
    func add(_ text: String) -> Int32 {
        state.value.withLock { state in
            state.texts.append(text)
            return Int32(state.texts.count)
        }
    }

    func close() async {
        await http.close()
        server.stop()
    }

    private static func handle(
        _ request: ScriptedServer.Request, connection: ScriptedServer.Connection, state: Shared
    ) {
        if request.target.hasSuffix("/versions"), request.method == "POST",
            case .string(let text) = (try? JSONValue(parsing: request.body))?["schema"]
        {
            let id = state.value.withLock { state in
                if let index = state.texts.firstIndex(of: text) { return index + 1 }
                state.texts.append(text)
                return state.texts.count
            }
            return connection.respond(200, #"{"id": \#(id)}"#)
        }
        let id = request.target.split(separator: "/").last.flatMap { Int($0) } ?? 0
        let text = state.value.withLock { $0.texts.indices.contains(id - 1) ? $0.texts[id - 1] : nil }
        guard request.target.hasPrefix("/schemas/ids/"), let text else {
            return connection.respond(404, #"{"error_code": 40403, "message": "Schema \#(id) not found"}"#)
        }
        connection.respond(200, JSONValue.object([("schema", .string(text))]).jsonText)
    }
}
