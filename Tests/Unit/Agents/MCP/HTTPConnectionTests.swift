import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraHTTPClient
import OrchestraTestSupport
import Testing

@testable import OrchestraAgents
@testable import OrchestraKernel
@testable import OrchestraModels

/// Tests connections to MCP servers over HTTP.
@Suite(.timeLimit(.minutes(5))) struct HTTPConnectionTests {
    private func withConnection(
        _ steps: [ScriptedServer.Step], _ body: (HTTPConnection) async throws -> Void
    ) async throws {
        try await ScriptedServer(steps).run { url in
            let http = HTTPClient()
            try await body(HTTPConnection(url, internalHosts: [], http: http))
            await http.close()
        }
    }

    private func ask(_ connection: HTTPConnection) async throws -> JSONValue? {
        let message = MCPMessage(method: "tools/call", parameters: [:])
        return try await connection.exchange(message, revision: "1", timeout: .seconds(20))["result"]
    }

    private static let start = ScriptedServer.Step.response(
        status: 200, headers: [("Mcp-Session-Id", "s"), ("Content-Type", "application/json")],
        body: #"{"id":1,"result":{}}"#)
    private static let unknown = ScriptedServer.Step.response(
        status: 400, headers: [("Content-Type", "application/json")],
        body:
            #"{"jsonrpc":"2.0","id":null,"error":{"code":-32000,"message":"No valid session ID"}}"#
    )

    /// After a restart, many servers respond to an unknown session with 400 instead of 404.
    @Test func expiredSessionClosesConnection() async throws {
        try await withConnection([Self.start, .json(#"{"id":2,"result":"done"}"#), Self.unknown]) { connection in
            _ = try await ask(connection)
            #expect(try await ask(connection) == "done")
            let error = await #expect(throws: OrchestraError.self) { try await ask(connection) }
            #expect(error?.code == .unavailable, "The call did not run.")
            #expect(connection.isClosed)
        }
        // A 400 in a new session must not close it. Otherwise an invalid request would be retried forever.
        try await withConnection([Self.start, Self.unknown]) { connection in
            _ = try await ask(connection)
            #expect(try await ask(connection) == nil)
            #expect(!connection.isClosed)
        }
    }

    @Test func loginPageOfAProxyIsNotASuccess() async throws {
        let page = ScriptedServer.Step.response(
            status: 200, headers: [("Content-Type", "text/html")], body: "<p>Log in")
        try await ScriptedServer(Array(repeating: page, count: 5)).run { url in
            let http = HTTPClient()
            let server = MCPServer("shop", at: url, internalHosts: [], http: http, logger: Logger(label: "test"))
            await #expect(throws: OrchestraError.self) { try await server.call("refund", [:], timeout: .seconds(20)) }
            await http.close()
        }
    }

    @Test func aResponseCountsTowardTheMemoryOfItsTask() async throws {
        let values = String(repeating: "0,", count: 10_000)
        try await withConnection([.json(#"{"id":1,"result":[\#(values)0]}"#)]) { connection in
            let account = BlobMemoryBudget.Account(in: BlobMemoryBudget(limit: 0), tenant: .none, caller: .anonymous)
            let message = MCPMessage(method: "tools/call", parameters: [:], memory: account)
            _ = try await connection.exchange(message, revision: "1", timeout: .seconds(20))
            #expect(account.size > 640_000)
        }
    }

    @Test func acceptsLargeResponse() async throws {
        let text = String(repeating: "x", count: 5 << 20)
        let event = "data: {\"id\":1,\"result\":\"\(text)\"}\n\n"
        let answer = ScriptedServer.Step.response(
            status: 200, headers: [("Content-Type", "text/event-stream")], body: event)
        try await withConnection([answer]) { connection in
            let result = try await ask(connection)
            #expect(result?.stringValue?.utf8.count == text.utf8.count)
        }
    }

    /// OpenAI rejects the whole request if one tool definition is invalid.
    @Test func sanitizesToolNamesAndSchemas() throws {
        let long = String(repeating: "n", count: 70)
        let names = ServerTools.sanitizedNames(["a.b", "a_b", "list-1", "ä/b", "a:b", long])
        #expect(names == ["a_b_2", "a_b", "list-1", "__b", "a_b_3", String(repeating: "n", count: 64)])
        let tool = try #require(MCPServer.Tool(["name": "now", "inputSchema": ["type": "object"]]))
        #expect(tool.definition.parameters == ["type": "object", "properties": [:]])
    }
}
