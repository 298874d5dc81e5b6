import OrchestraCore
import OrchestraTesting
import Testing

/// A tenant's workflows reach only that tenant's grains, regardless of the keys in their input.
@Suite(.timeLimit(.minutes(5))) struct TenantTests {
    struct Shelf: Grain, Codable {
        static let type: GrainType = "shelf"
        var books: [String] = []

        struct Put: GrainCommand {
            typealias Reply = [String]
            var book: String
        }

        struct All: GrainQuery {
            typealias Reply = [String]
        }

        static let handlers = Handlers<Self> {
            Command(Put.self) { shelf, put, _ in
                shelf.books.append(put.book)
                return shelf.books
            }
            Query(All.self) { shelf, _ in shelf.books }
        }
    }

    struct Donate: Workflow {
        var shelf: String

        func run(_ context: WorkflowContext) async throws -> [String] {
            try await context.send(Shelf.self, key: shelf, Shelf.Put(book: "Emma"), step: "put")
        }
    }

    @Test func keysOfGrainsStayWithinATenant() async throws {
        let cluster = try await TestCluster(Application(grains: [Shelf.self], workflows: [Donate.self]))
        func books(_ key: String) async throws -> [String] {
            try await cluster.client.grain(Shelf.self, key: key).query(Shelf.All()).value
        }
        for shelf in ["novels", "~acme~novels", "~other~novels"] {
            _ = try await cluster.client.start(Donate(shelf: shelf), id: "~acme~\(shelf)").result()
        }
        #expect(try await books("~acme~novels") == ["Emma", "Emma"])
        #expect(try await books("novels").isEmpty)
        #expect(try await books("~other~novels").isEmpty)
        let foreign = try await cluster.client.start(Donate(shelf: "~acme~novels"), id: "plain")
        let error = await #expect(throws: OrchestraError.self) { try await foreign.result() }
        #expect(error?.message.contains("belongs to a tenant") == true)
        #expect(try await books("~acme~novels").count == 2)
    }
}
