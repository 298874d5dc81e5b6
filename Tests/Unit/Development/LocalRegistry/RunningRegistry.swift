import Foundation
import GRDB
import Logging
import OrchestraHTTPClient
import OrchestraLocalRegistry
import OrchestraTestSupport
import ServiceLifecycle

/// Runs an in-process registry that tests call over a real socket.
enum RunningRegistry {
    struct Response {
        var status: Int
        var body: Any?

        subscript(_ name: String) -> Any? { (body as? [String: Any])?[name] }
    }

    struct Client {
        var http: HTTPClient
        var port: Int
        var url: String { "http://127.0.0.1:\(port)" }

        func call(
            _ method: String, _ path: String, body: [String: Any]? = nil,
            type: String = "application/vnd.schemaregistry.v1+json", accept: String = "*/*",
            headers: [(name: String, value: String)] = []
        ) async throws -> Response {
            let bytes = try body.map { Array(try JSONSerialization.data(withJSONObject: $0)) } ?? []
            let response = try await http.send(
                HTTPRequest(
                    method: method, url: url + path,
                    headers: [("Content-Type", type), ("Accept", accept)] + headers, body: bytes))
            let parsed = try? JSONSerialization.jsonObject(with: Data(response.body), options: .fragmentsAllowed)
            return Response(status: response.status, body: parsed)
        }
    }

    /// Runs a registry with its database in `folder` for the duration of `body`.
    static func run(
        in folder: URL, _ body: (Client) async throws -> Void
    ) async throws {
        let database = try DatabasePool(path: folder.appendingPathComponent("registry.sqlite").path)
        let registry = try LocalRegistry(
            database: database, host: "127.0.0.1", port: 0,
            logger: quiet)
        let services = ServiceGroup(
            configuration: ServiceGroupConfiguration(services: [registry], logger: Logger(label: "test")))
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await services.run() }
            let http = HTTPClient()
            do {
                try await body(Client(http: http, port: try await registry.boundPort()))
            } catch {
                await http.close()
                await services.triggerGracefulShutdown()
                throw error
            }
            await http.close()
            await services.triggerGracefulShutdown()
            try await group.waitForAll()
        }
        try database.close()
    }
}
