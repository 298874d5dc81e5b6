import OrchestraCore
import OrchestraHTTPClient
import OrchestraTestSupport
import Testing

@testable import OrchestraSessions

@Suite(.timeLimit(.minutes(5))) struct WebhookClientsTests {
    @Test func onlyALimitedNumberOfIdleClientsIsKept() async throws {
        let server = try ScriptedServer { _, connection in
            connection.respond(204)
            return false
        }
        defer { server.stop() }
        let clients = WebhookClients(maximumIdleClients: 2)
        var counts: [Int] = []
        for name in ["a", "a", "b", "c", "a"] {
            let head = try await clients.send(HTTPRequest(url: server.url), for: try #require(Tenant(name)))
            #expect(head.status == 204)
            counts.append(clients.count)
        }
        #expect(counts == [1, 1, 2, 2, 2])
    }
}
