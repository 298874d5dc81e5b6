import HTTPTypes
import Hummingbird
import OrchestraCore
import OrchestraGrains
import OrchestraKnowledge
import OrchestraModels
import OrchestraWorkflows

/// The endpoints that change and search the knowledge collections of the caller's tenant.
struct KnowledgeEndpoint: Sendable {
    let services: UserServices
    let traces: TraceSource

    private var bodies: RequestBodies { services.bodies }

    func add(to routes: inout Routes) {
        let collectionName = Endpoint.Parameter.text("name", "The collection's name.", pattern: "^[a-z0-9_-]{1,50}$")
        func change(_ name: String, _ summary: String, body: String? = nil, more: [Endpoint.Parameter] = []) -> Endpoint
        {
            Endpoint(
                "knowledge.\(name)", summary: summary, for: .manageWorkflows, parameters: [collectionName] + more,
                body: body.map(JSONValue.reference),
                status: .accepted, answer: .reference("KnowledgeUpdate"))
        }
        routes.get(
            "/v1/knowledge",
            Endpoint(
                "knowledge.list", summary: "Lists the knowledge collections.", for: .readWorkflows,
                or: [.manageWorkflows],
                answer: .reference("KnowledgeCollections"))
        ) { _, context in
            let collections = try await bodies.admit(context) { try await cluster(context).knowledgeCollections() }
            return .json(.ok, ["collections": .array(collections.map(\.json))])
        }
        routes.post(
            "/v1/knowledge/{name}/search",
            Endpoint(
                "knowledge.search", summary: "Searches a knowledge collection.", for: .readWorkflows,
                or: [.manageWorkflows],
                parameters: [collectionName], body: .reference("KnowledgeSearch"), answer: .reference("Passages")),
            handler: search)
        routes.post(
            "/v1/knowledge/{name}/documents",
            change("add", "Starts a workflow that adds or replaces documents.", body: "KnowledgeDocuments"),
            handler: addDocuments)
        routes.delete(
            "/v1/knowledge/{name}/documents/{path}",
            change(
                "remove", "Starts a workflow that removes a document or a folder.",
                more: [.text("path", "The name of the document or the folder.", pattern: "[^/]")])
        ) { request, context in
            try await bodies.admit(context) {
                try await accepted(collection(request, context).remove([context.pathParameter("path")]))
            }
        }
        routes.post(
            "/v1/knowledge/{name}/reindex", change("reindex", "Starts a workflow that embeds a collection again.")
        ) { request, context in
            try await bodies.admit(context) { try await accepted(collection(request, context).reindex()) }
        }
        routes.delete("/v1/knowledge/{name}", change("delete", "Starts a workflow that deletes a collection.")) {
            request, context in
            try await bodies.admit(context) { try await accepted(collection(request, context).delete()) }
        }
    }

    private func cluster(_ context: Routes.Context) -> OrchestraClient {
        services.calls.cluster.acting(as: context.caller, in: context.principal.tenant)
    }

    /// Returns the collection in the request's path. Its workflows continue the request's trace, or begin a new one.
    private func collection(_ request: Request, _ context: Routes.Context) throws -> KnowledgeCollection {
        var random = SystemRandomNumberGenerator()
        let span = request.headers[.traceParent].flatMap(TraceParent.init) ?? traces.begin(using: &random)
        return try cluster(context).traced(as: span.header).knowledge(context.pathParameter("name"))
    }

    private func accepted(_ update: WorkflowHandle<KnowledgeUpdate>) -> Response {
        var response = Response.json(.accepted, ["workflowId": .string(update.id)])
        response.locate(workflow: update.id)
        return response
    }

    private func addDocuments(_ request: Request, _ context: Routes.Context) async throws -> Response {
        struct Document: Decodable {
            var name: String
            var text: String
            var metadata: [String: String]?
        }
        return try await bodies.members(
            ["documents", "replaceFolder"], of: request, context: context, mayBeLarge: true
        ) { body in
            let documents = try body.decode([Document].self, "documents").map {
                KnowledgeDocument(name: $0.name, text: $0.text, metadata: $0.metadata ?? [:])
            }
            return accepted(
                try await collection(request, context).add(documents, replacingFolder: body.text("replaceFolder")))
        }
    }

    private func search(_ request: Request, _ context: Routes.Context) async throws -> Response {
        try await bodies.members(["query", "filter", "limit", "mode"], of: request, context: context) { body in
            let passages = try await collection(request, context).search(
                body.decode(String.self, "query"), filter: body.decode([String: String]?.self, "filter") ?? [:],
                limit: body.decode(Int?.self, "limit") ?? 5, mode: body.decode(SearchMode?.self, "mode") ?? .vector)
            return .json(.ok, ["passages": .array(passages.map(\.json))])
        }
    }
}

extension [String: JSONValue] {
    /// Decodes a member. A missing member counts as null.
    func decode<Member: Decodable>(_: Member.Type, _ name: String) throws(Problem) -> Member {
        do {
            return try MessageCoding.decode(Member.self, from: (self[name] ?? .null).jsonBytes[...])
        } catch {
            throw Problem.invalid(
                "\"\(name)\" is missing or invalid: \(error.message)", "See its schema at /openapi.json.")
        }
    }
}

extension KnowledgeInfo {
    fileprivate var json: JSONValue {
        [
            "name": .string(name), "model": .string(model), "dimensions": .integer(dimensions), "store": .string(store),
            "documents": .integer(documentCount), "chunks": .integer(chunkCount), "updatedAt": .time(updatedAt),
        ]
    }
}

extension Passage {
    fileprivate var json: JSONValue {
        var json = citation.json
        json.set("text", .string(text))
        json.set("metadata", .object(metadata.mapValues(JSONValue.string)))
        json.set("score", .number(score))
        return json
    }
}
