import OrchestraAvro
import OrchestraAvroRegistry
import OrchestraCore
import OrchestraHTTPClient
import OrchestraTestSupport
import Testing

@Suite(.timeLimit(.minutes(5))) struct SchemaRegistryClientTests {
    private static let schema = #"{"type": "record", "name": "R", "fields": []}"#

    @Test func registersOnce() async throws {
        let registry = try ScriptedRegistry()
        let client = registry.client
        let schema = try AvroSchema(parsing: Self.schema)
        try await withThrowingTaskGroup(of: Int32.self) { group in
            for _ in 0..<50 {
                group.addTask { try await client.register(subject: "my topic/ä-value", schema: schema) }
            }
            for try await id in group { #expect(id == 1) }
        }
        #expect(try await client.schema(id: 1) == schema)
        let request = try #require(registry.server.requests.first)
        #expect(registry.server.requests.count == 1)
        #expect(request.target == "/subjects/my%20topic%2F%C3%A4-value/versions")
        #expect(request.headers["authorization"] == "Basic bWU6cDp3")
        #expect(request.headers["content-type"] == "application/vnd.schemaregistry.v1+json")
        await registry.close()
    }

    @Test func fetchesEachSchemaOnce() async throws {
        let registry = try ScriptedRegistry()
        let client = registry.client
        let id = registry.add(Self.schema)
        try await withThrowingTaskGroup(of: String.self) { group in
            for _ in 0..<50 { group.addTask { try await client.schema(id: id).text } }
            for try await text in group { #expect(text == Self.schema) }
        }
        #expect(registry.server.requests.count == 1)
        await registry.close()
    }

    @Test(arguments: [[500, 503], [429], [0, 0], [408]])
    func retriesTransientFailures(_ failures: [Int]) async throws {
        let registry = try ScriptedRegistry()
        registry.fail(with: failures)
        let schema = try AvroSchema(parsing: Self.schema)
        #expect(try await registry.client.register(subject: "s", schema: schema) == 1)
        #expect(registry.server.requests.count == failures.count + 1)
        await registry.close()
    }

    @Test func failsAfterMaximumAttempts() async throws {
        let registry = try ScriptedRegistry()
        registry.fail(with: [500, 500, 500])
        let schema = try AvroSchema(parsing: Self.schema)
        let error = await #expect(throws: OrchestraError.self) {
            try await registry.client.register(subject: "s", schema: schema)
        }
        #expect(error?.code == .unavailable)
        #expect(error?.message.contains("scripted failure") == true)
        await registry.close()
    }

    @Test(arguments: [
        (409, OrchestraError.Code.conflict), (422, .invalidArgument), (401, .badConfiguration), (404, .notFound),
    ])
    func includesRegistryMessageInError(status: Int, code: OrchestraError.Code) async throws {
        let registry = try ScriptedRegistry()
        registry.fail(with: [status])
        let schema = try AvroSchema(parsing: Self.schema)
        let error = await #expect(throws: OrchestraError.self) {
            try await registry.client.register(subject: "s", schema: schema)
        }
        #expect(error?.code == code)
        let expected = "register R as s. The schema registry returned an error: scripted failure (\(status))"
        #expect(error?.message.contains(expected) == true)
        #expect(registry.server.requests.count == 1)
        await registry.close()
    }

    @Test func cachesUnknownIDsOnlyBriefly() async throws {
        let registry = try ScriptedRegistry()
        let client = registry.client
        for _ in 0..<3 {
            let error = await #expect(throws: OrchestraError.self) { try await client.schema(id: 1) }
            #expect(error?.code == .notFound)
        }
        #expect(registry.server.requests.count == 1)
        let uncachedClient = registry.client(unknownIDLifetime: .zero)
        await #expect(throws: OrchestraError.self) { try await uncachedClient.schema(id: 1) }
        let id = registry.add(Self.schema)
        #expect(try await uncachedClient.schema(id: id).name == "R")
        await registry.close()
    }

    @Test func reportsUnreachableRegistry() async throws {
        let registry = try ScriptedRegistry()
        let client = registry.client
        registry.server.stop()
        let error = await #expect(throws: OrchestraError.self) { try await client.schema(id: 1) }
        #expect(error?.code == .unavailable)
        #expect(error?.nextStep?.contains(registry.server.url) == true)
        await registry.close()
    }

    @Test(arguments: ["", "[]", #"{"id": "x"}"#, "<html>"])
    func rejectsMalformedResponses(_ body: String) async throws {
        let server = try ScriptedServer { _, connection in
            connection.respond(200, body)
            return true
        }
        let http = HTTPClient()
        let client = SchemaRegistryClient(url: server.url, http: http)
        let schema = try AvroSchema(parsing: Self.schema)
        let error = await #expect(throws: OrchestraError.self) {
            try await client.register(subject: "s", schema: schema)
        }
        #expect(error?.message.contains("not return a valid schema registry response") == true)
        await #expect(throws: OrchestraError.self) { try await client.schema(id: 1) }
        await http.close()
        server.stop()
    }

    @Test(arguments: [
        (#"{"schema": "{}", "schemaType": "JSON"}"#, "of type JSON"),
        (#"{"schema": "\"int\"", "references": [{"name": "a"}]}"#, "not return a valid schema registry response"),
        (#"{"schema": "{\"type\": \"record\"}"}"#, "is not valid"),
    ])
    func rejectsUnreadableSchemas(body: String, fragment: String) async throws {
        let server = try ScriptedServer { _, connection in
            connection.respond(200, body)
            return true
        }
        let http = HTTPClient()
        let error = await #expect(throws: OrchestraError.self) {
            try await SchemaRegistryClient(url: server.url, http: http).schema(id: 1)
        }
        #expect(error?.message.contains(fragment) == true)
        await http.close()
        server.stop()
    }

    /// If the caller that does the work is cancelled, a waiting caller takes over.
    @Test func waiterTakesOverFromCancelledLeader() async throws {
        let flight = SingleFlightProbe()
        try await flight.check()
    }
}
