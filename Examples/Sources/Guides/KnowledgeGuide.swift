// The code of docs/guides/knowledge.md. Keep the two in sync; scripts/check-docs compares them.

import Orchestra
import OrchestraPostgres
import OrchestraTesting

let onCall = Agent(
    "on-call", instructions: "Answer questions about our services. Search the runbooks first.",
    tools: [.knowledge("runbooks", description: "Procedures for outages.")])

func showCitations(_ chat: ConversationReference) async throws {
    for citation in try await chat.messages().last?.citations ?? [] {
        print(citation.marker, citation.source, citation.title ?? "")
    }
}

let filteredSearch = AgentTool.knowledge("runbooks", filters: ["service"], matching: ["audience": "public"])

func addAndSearch(_ cluster: OrchestraClient, text: String) async throws {
    let runbooks = try cluster.knowledge("runbooks")
    let document = KnowledgeDocument(name: "disk.md", text: text, metadata: ["service": "database"])
    let report = try await runbooks.add([document]).result()
    let passages = try await runbooks.search("The disk is full.", filter: ["service": "database"])
    _ = (report, passages)
}

struct Helpdesk: OrchestraApplication {
    static let application = Application(agents: [onCall])
        .usingVectorStore(PostgresVectorStore(url: "postgresql://orchestra@db/knowledge"))
}

func checkStore(_ store: some VectorStore) async throws {
    for check in VectorStoreConformance.allCases { try await check.run(store) }
}

func testWithEmbeddings(model: ScriptedModel) async throws {
    let embeddings = WordEmbeddings(synonyms: ["volume": "disk"])
    let cluster = try await TestCluster(Application(agents: [onCall]), model: model, embeddingModel: embeddings)
    _ = cluster
}
