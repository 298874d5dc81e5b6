import OrchestraGrains
import OrchestraTesting
import Synchronization
import Testing

/// An embedding model that a test can replace, and that records its requests.
final class RecordingEmbeddings: EmbeddingModel {
    let providerName = "test"
    let model = Mutex(WordEmbeddings(synonyms: ["kitten": "cat"]))
    let requests = Mutex<[[String]]>([])
    let failure = Mutex<ModelError?>(nil)

    var defaultModel: String { model.withLock { $0.defaultModel } }

    func embed(_ request: EmbeddingRequest) async throws(ModelError) -> Embeddings {
        if let error = failure.withLock({ $0 }) { throw error }
        requests.withLock { $0.append(request.texts) }
        return try await model.withLock { $0 }.embed(request)
    }
}

@Suite struct CollectionTests {
    private let embeddings = RecordingEmbeddings()
    private let pets = [
        KnowledgeDocument(name: "pets/cats.md", text: "---\nkind: cat\n---\n# Food\nA cat eats fish."),
        KnowledgeDocument(name: "pets/dogs.md", text: "# Food\nA dog eats meat.", metadata: ["kind": "dog"]),
    ]

    @Test func updateSkipsUnchangedFilesAndRemovesDeletedOnes() async throws {
        let collection = try await TestCluster(embeddingModel: embeddings).client.knowledge("pets")
        let others = ["pets/locked/a.md", "pets-2/b.md"].map { KnowledgeDocument(name: $0, text: "Birds.") }
        #expect(try await collection.add(pets + others).result().indexed == 4)
        embeddings.requests.withLock { $0 = [] }
        let report = try await collection.add([pets[0]], replacingFolder: "pets", keeping: ["pets/locked"]).result()
        #expect([report.indexed, report.unchanged, report.removed, report.chunks] == [0, 1, 1, 0])
        #expect(embeddings.requests.withLock { $0 } == [["dimensions"]])
        let sources = try await collection.search("anything", limit: 50).map(\.citation.source)
        #expect(sources.sorted() == ["pets-2/b.md", "pets/cats.md", "pets/locked/a.md"])
    }

    @Test(arguments: ["", "/"]) func removingTheRootIsRejected(path: String) async throws {
        let collection = try await TestCluster().client.knowledge("pets")
        _ = try await collection.add(pets).result()
        let error = await #expect(throws: OrchestraError.self) { try await collection.remove([path]) }
        #expect(error?.code == .invalidArgument)
    }

    @Test func tenantOverItsQuotaCanDeleteACollection() async throws {
        var limits = GrainLimits()
        limits.quotas.bytes.standard = 200_000
        let cluster = try await TestCluster(limits: limits)
        let collection = try cluster.client(as: Caller(tenant: "acme", user: "ada"), canManage: true).knowledge("pets")
        let text = (0..<50).map { "# Cat \($0)\n" + String(repeating: "cat ", count: 200) }.joined(separator: "\n")
        _ = try await collection.add([KnowledgeDocument(name: "cats.md", text: text)]).result()
        // The results of searches count toward the quota only briefly.
        for _ in 0..<10 {
            #expect(try await collection.search("cat", limit: 50).count == 50)
            try await cluster.advance(by: .minutes(1))
        }
        for _ in 0..<3 { _ = try await collection.search("cat", limit: 50) }
        let start = cluster.now
        #expect(try await collection.delete().result().removed == 1)
        #expect(cluster.now.duration(since: start) < .seconds(10))
    }

    @Test func shorterFileLeavesNoOldPassages() async throws {
        let cluster = try await TestCluster(embeddingModel: embeddings)
        let collection = try cluster.client.knowledge("long")
        func file(_ count: Int) -> [KnowledgeDocument] {
            [KnowledgeDocument(name: "a#1.md", text: (0..<count).map { "# H\nword\($0)\n" }.joined())]
        }
        #expect(try await collection.add(file(2_000)).result().chunks == 2_000)
        #expect(embeddings.requests.withLock { $0.map(\.count).max() } == 32)
        #expect(try await collection.search("word1999", mode: .keyword).map(\.citation.marker) == ["[a#1.md:4000]"])
        #expect(try await collection.add(file(40)).result().chunks == 40)
        #expect(try await collection.search("word1999 word64", mode: .keyword) == [])
        #expect(
            try await cluster.client.knowledgeCollections().map { [$0.documentCount, $0.chunkCount] } == [[1, 40]])
    }

    @Test(arguments: [WordEmbeddings(id: "other"), WordEmbeddings(dimensions: 64)])
    func changedModelIsAnErrorUntilReindexed(_ model: WordEmbeddings) async throws {
        let collection = try await TestCluster(embeddingModel: embeddings).client.knowledge("pets")
        _ = try await collection.add(pets).result()
        #expect(try await collection.search("kitten", limit: 1).map(\.citation.source) == ["pets/cats.md"])
        embeddings.model.withLock { $0 = model }
        let error = await #expect(throws: OrchestraError.self) { try await collection.search("dog") }
        #expect(error?.code == .badConfiguration)
        #expect(error?.nextStep?.contains("knowledge reindex pets") == true)
        await #expect(throws: OrchestraError.self) { try await collection.add(pets).result() }
        #expect(try await collection.reindex().result().indexed == 2)
        #expect(
            try await collection.search("dog", filter: ["kind": "dog"], mode: .vector).map(\.text) == [
                "A dog eats meat."
            ])
        #expect(try await collection.add(pets).result().unchanged == 2)
        _ = try await collection.delete().result()
        #expect(await #expect(throws: OrchestraError.self) { try await collection.search("dog") }?.code == .notFound)
    }

    @Test func searchUsesKeywordsDuringAnOutage() async throws {
        let collection = try await TestCluster(embeddingModel: embeddings).client.knowledge("pets")
        _ = try await collection.add(pets).result()
        embeddings.failure.withLock { $0 = ModelError(.connectionFailed, "", isRetriable: true) }
        #expect(try await collection.search("meat").map(\.citation.source) == ["pets/dogs.md"])
    }

    @Test func budgetStopsAnUpdate() async throws {
        let collection = try await TestCluster(embeddingModel: embeddings).client.knowledge("pets")
        let update = try await collection.add(pets, budget: Budget(name: "small", limit: Money(micros: 200)))
        await #expect(throws: OrchestraError.self) { try await update.result() }
        #expect(embeddings.requests.withLock { $0 } == [["dimensions"]])
    }

    @Test func answerCarriesOnlyCitationsOfPassagesThatWereFound() async throws {
        let model = ScriptedModel(answering: { request in
            request.messages.count == 2
                ? .calling("search_pets", #"{"query": "food", "kind": "cat"}"#)
                : .assistant("Fish [pets/cats.md:5], not [pets/dogs.md:2] or [pets/cats.md:55].")
        })
        let vet = Agent("vet", instructions: "Help.", tools: [.knowledge("pets", filters: ["kind"])])
        let cluster = try await TestCluster(Application(agents: [vet]), model: model)
        _ = try await cluster.client.knowledge("pets").add(pets).result()
        let chat = try await cluster.client.conversation("chat", with: "vet")
        for _ in 1...2 {
            _ = try await chat.send("What do cats eat?")
            #expect(
                try await chat.messages().last?.citations == [Citation(source: "pets/cats.md", line: 5, title: "Food")])
        }
    }

    @Test func tenantsAreIsolatedAndChangesNeedAScope() async throws {
        let model = ScriptedModel(answering: { request in
            let last = request.messages[request.messages.count - 1]
            return last.role == .tool ? .assistant(last.content) : .calling(last.content, #"{"query": "eats"}"#)
        })
        let vet = Agent(
            "vet", instructions: "Help.", tools: [.knowledge("pets"), .knowledge("common", isShared: true)])
        let cluster = try await TestCluster(Application(agents: [vet]), model: model)
        let acme = try cluster.client(as: Caller(tenant: "acme", user: "ada"), canManage: true)
        let globex = try cluster.client(as: Caller(tenant: "globex", user: "ada"))
        _ = try await acme.knowledge("pets").add([pets[0]]).result()
        _ = try await cluster.client.knowledge("pets").add([pets[0]]).result()
        _ = try await cluster.client.knowledge("common").add([pets[1]]).result()
        #expect(try await acme.conversation("a", with: "vet").send("search_pets").contains("fish"))
        #expect(try await globex.conversation("a", with: "vet").send("search_pets").hasPrefix("Error"))
        #expect(try await globex.conversation("a", with: "vet").send("search_common").contains("meat"))
        #expect(try await globex.knowledgeCollections() == [])
        #expect(
            #expect(throws: OrchestraError.self) { try globex.knowledge("pets", tenant: "acme") }?.code == .forbidden)
        #expect(
            await #expect(throws: OrchestraError.self) { try await globex.knowledge("pets").add(pets) }?.code
                == .forbidden)
    }
}
