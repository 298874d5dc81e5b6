import HTTPTypes
import Hummingbird
import OrchestraCore
import OrchestraGrains
import OrchestraKnowledge
import OrchestraModels
import OrchestraWorkflows

/// The endpoints that change and search the knowledge collections of the caller's tenant.
struct KnowledgeEndpoint: Sendable {
    let traces: TraceSource

    func add(to routes: inout Routes) {
        let collectionName = Endpoint.Parameter.text("name", "The collection's name.", pattern: "^[a-z0-9_-]{1,50}$")
        func change(_ name: String, _ summary: String, more: [Endpoint.Parameter] = []) -> Endpoint {
            Endpoint(
                "knowledge.\(name)", summary: summary, for: .manageWorkflows, parameters: [collectionName] + more,
                status: .accepted)
        }
        routes.get(
            "/v1/knowledge",
            Endpoint(
                "knowledge.list", summary: "Lists the knowledge collections.", for: .readWorkflows,
                or: [.manageWorkflows])
        ) { _, context in
            let collections = try await context.tenantCluster.knowledgeCollections()
            return try Reply(
                API.KnowledgeCollectionList(collections: collections.map(API.KnowledgeCollection.init(_:))))
        }
        routes.post(
            "/v1/knowledge/{name}/search",
            Endpoint(
                "knowledge.search", summary: "Searches a knowledge collection.", for: .readWorkflows,
                or: [.manageWorkflows], parameters: [collectionName]),
            handler: search)
        var addition = change("add", "Starts a workflow that adds or replaces documents.")
        addition.acceptsLargeBody = true
        routes.post("/v1/knowledge/{name}/documents", addition, handler: addDocuments)
        routes.delete(
            "/v1/knowledge/{name}/documents/{path}",
            change(
                "remove", "Starts a workflow that removes a document or a folder.",
                more: [.text("path", "The name of the document or the folder.", pattern: "[^/]")])
        ) { request, context in
            try await Reply(operation: collection(request, context).remove([context.pathParameter("path")]).id)
        }
        routes.post(
            "/v1/knowledge/{name}/reindex", change("reindex", "Starts a workflow that embeds a collection again.")
        ) { request, context in
            try await Reply(operation: collection(request, context).reindex().id)
        }
        routes.delete("/v1/knowledge/{name}", change("delete", "Starts a workflow that deletes a collection.")) {
            request, context in
            try await Reply(operation: collection(request, context).delete().id)
        }
    }

    /// Returns the collection in the request's path. Its workflows continue the request's trace, or begin a new one.
    private func collection(_ request: Request, _ context: Routes.Context) throws -> KnowledgeCollection {
        var random = SystemRandomNumberGenerator()
        let span = request.headers[.traceParent].flatMap(TraceParent.init) ?? traces.begin(using: &random)
        return try context.tenantCluster.traced(as: span.header).knowledge(context.pathParameter("name"))
    }

    private func addDocuments(_ body: API.AddDocumentsRequest, request: Request, context: Routes.Context)
        async throws -> Reply<API.Operation>
    {
        let documents = body.documents.map {
            KnowledgeDocument(name: $0.name, text: $0.text, metadata: $0.metadata ?? [:])
        }
        let update = try await collection(request, context).add(documents, replacingFolder: body.replaceFolder)
        return try Reply(operation: update.id)
    }

    private func search(
        _ body: API.SearchRequest, request: Request, context: Routes.Context
    ) async throws -> Reply<API.PassageList> {
        let passages = try await collection(request, context).search(
            body.query, filter: body.filter ?? [:], limit: body.limit ?? 5, mode: body.mode ?? .vector)
        return try Reply(API.PassageList(passages: passages.map(API.Passage.init(_:))))
    }
}
