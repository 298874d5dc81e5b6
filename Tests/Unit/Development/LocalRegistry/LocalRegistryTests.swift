import Foundation
import GRDB
import Logging
import OrchestraTestSupport
import Testing

@testable import OrchestraLocalRegistry

/// Tests the registry over a real socket, without Python. `Tests/Conformance/registry_conformance.py` checks the full
/// API contract with Confluent's client.
@Suite("LocalRegistry")
struct LocalRegistryTests {
    static let schema = #"{"type":"record","name":"R","fields":[{"name":"a","type":"string"}]}"#

    @Test("schemas, versions, settings and the ID sequence survive a restart")
    func restart() async throws {
        try await withTemporaryDirectory { folder in
            try await RunningRegistry.run(in: folder) { client in
                let registered = try await client.call("POST", "/subjects/s/versions", body: ["schema": Self.schema])
                #expect(registered.status == 200)
                #expect(registered["id"] as? Int == 1)
                let config = try await client.call("PUT", "/config/s", body: ["compatibility": "FULL"])
                #expect(config.status == 200)
            }
            try await RunningRegistry.run(in: folder) { client in
                let again = try await client.call("POST", "/subjects/other/versions", body: ["schema": Self.schema])
                #expect(again["id"] as? Int == 1)
                let level = try await client.call("GET", "/config/s")
                #expect(level["compatibilityLevel"] as? String == "FULL")
                let next = try await client.call("POST", "/subjects/third/versions", body: ["schema": "\"int\""])
                #expect(next["id"] as? Int == 2)
            }
        }
    }

    @Test(
        "rejects requests from third-party origins and host names",
        arguments: [
            ("Origin", "https://evil.example.com", 403), ("Origin", "null", 403),
            ("Host", "evil.example.com:8081", 421),
            ("Host", "localhost:8081", 200), ("Host", "host.docker.internal:8081", 200),
        ])
    func validatesOriginAndHost(header: String, value: String, status: Int) async throws {
        try await withTemporaryDirectory { folder in
            try await RunningRegistry.run(in: folder) { client in
                let response = try await client.call(
                    "POST", "/subjects/s/versions", body: ["schema": Self.schema], headers: [(header, value)])
                #expect(response.status == status)
                let subjects = try await client.call("GET", "/subjects")
                #expect(subjects.body as? [String] == (status == 200 ? ["s"] : []))
            }
        }
    }

    @Test("an ID is not reused after a permanent delete")
    func idsAreNotReused() async throws {
        try await withTemporaryDirectory { folder in
            try await RunningRegistry.run(in: folder) { client in
                _ = try await client.call("POST", "/subjects/s/versions", body: ["schema": Self.schema])
                _ = try await client.call("DELETE", "/subjects/s")
                _ = try await client.call("DELETE", "/subjects/s?permanent=true")
                let gone = try await client.call("GET", "/schemas/ids/1")
                #expect(gone.status == 404)
                #expect(gone["error_code"] as? Int == 40403)
                let next = try await client.call("POST", "/subjects/t/versions", body: ["schema": "\"int\""])
                #expect(next["id"] as? Int == 2)
            }
        }
    }

    @Test("errors use Confluent's error codes")
    func errors() async throws {
        try await withTemporaryDirectory { folder in
            try await RunningRegistry.run(in: folder) { client in
                _ = try await client.call("POST", "/subjects/s/versions", body: ["schema": Self.schema])
                let incompatible = Self.schema.replacing("string", with: "int")
                let cases: [(method: String, path: String, body: [String: Any]?, status: Int, code: Int)] = [
                    ("GET", "/subjects/x/versions", nil, 404, 40401),
                    ("GET", "/subjects/s/versions/2", nil, 404, 40402),
                    ("GET", "/subjects/s/versions/0", nil, 422, 42202),
                    ("GET", "/schemas/ids/9", nil, 404, 40403),
                    ("GET", "/config/s", nil, 404, 40408),
                    ("PUT", "/config", ["compatibility": "UP"], 422, 42203),
                    ("POST", "/subjects/s/versions", ["schema": "{"], 422, 42201),
                    ("POST", "/subjects/s/versions", ["schema": incompatible], 409, 409),
                    ("POST", "/subjects/s/versions", ["schema": 7], 400, 400),
                    ("DELETE", "/subjects/s/versions/1?permanent=true", nil, 404, 40407),
                    ("GET", "/associations/resources/-/topic", nil, 404, 404),
                ]
                for expected in cases {
                    let response = try await client.call(expected.method, expected.path, body: expected.body)
                    #expect(response.status == expected.status, "\(expected.method) \(expected.path)")
                    #expect(response["error_code"] as? Int == expected.code, "\(expected.method) \(expected.path)")
                }
            }
        }
    }

    @Test("rejects unsupported media types")
    func mediaTypes() async throws {
        try await withTemporaryDirectory { folder in
            try await RunningRegistry.run(in: folder) { client in
                let body = ["schema": Self.schema]
                let form = try await client.call(
                    "POST", "/subjects/s/versions", body: body, type: "application/x-www-form-urlencoded")
                #expect(form.status == 415)
                let page = try await client.call("GET", "/subjects", accept: "text/html")
                #expect(page.status == 406)
                let plain = try await client.call(
                    "POST", "/subjects/s/versions", body: body, type: "application/json; charset=utf-8",
                    accept: "text/html, application/json;q=0.8")
                #expect(plain.status == 200)
            }
        }
    }

    @Test("boundPort() throws if the port is already in use")
    func portInUse() async throws {
        try await withTemporaryDirectory { folder in
            try await RunningRegistry.run(in: folder) { client in
                let database = try DatabasePool(path: folder.appendingPathComponent("second.sqlite").path)
                let second = try LocalRegistry(
                    database: database, host: "127.0.0.1", port: client.port,
                    logger: quiet)
                async let port = second.boundPort()
                await #expect(throws: (any Error).self) { try await second.run() }
                do {
                    let bound = try await port
                    Issue.record("The second registry unexpectedly bound to port \(bound).")
                } catch {
                    #expect("\(error)".contains("unavailable"), "\(error)")
                }
            }
        }
    }
}
