import HTTPTypes
import Hummingbird
import OrchestraCore
import OrchestraGrains
import OrchestraKnowledge

/// The endpoints that list and change the memories of the caller, of an agent and of the tenant.
struct MemoryEndpoint: Sendable {
    let services: UserServices
    /// The names of the application's agents.
    let agents: Set<String>

    private typealias Handler = @Sendable (MemoryCollection, Request, Routes.Context) async throws -> Response

    func add(to routes: inout Routes) {
        add(to: &routes, "/v1/me", name: "me", owner: "the caller's", for: .runWorkflows) { _ in .user }
        add(to: &routes, "/v1/tenant", name: "tenant", owner: "the tenant's", for: .manageWorkflows) { _ in .tenant }
        add(to: &routes, "/v1/agents/{agent}", name: "agent", owner: "an agent's", for: .manageWorkflows) {
            let agent = try $0.pathParameter("agent")
            guard agent.unicodeScalars.count <= 200 else {
                throw Problem.invalid("The agent's name is longer than 200 characters.", "Check the request's path.")
            }
            return .agent(agent)
        }
    }

    private func add(
        to routes: inout Routes, _ prefix: String, name: String, owner: String, for permission: AccessScope,
        scope: @escaping @Sendable (Routes.Context) throws -> MemoryScope
    ) {
        func add(_ method: HTTPRequest.Method, path: String, endpoint: Endpoint, handler: @escaping Handler) {
            var endpoint = endpoint
            endpoint.name = "\(name).\(endpoint.name)"
            endpoint.scope = permission
            routes.add(method, path: RouterPath("\(prefix)/memories\(path)"), endpoint: endpoint) { request, context in
                // The memories of a removed agent can still be listed and deleted.
                if method == .post, case .agent(let agent) = try scope(context), !agents.contains(agent) {
                    throw OrchestraError(
                        .notFound, "There is no agent named \"\(agent)\".", nextStep: "Check the name.")
                }
                let cluster = services.calls.cluster.acting(as: context.caller, in: context.principal.tenant)
                return try await handler(cluster.memories(of: scope(context)), request, context)
            }
        }
        let page: [Endpoint.Parameter] = [
            .text("after", "The `next` cursor of the previous page.", pattern: #"^[0-9]{1,15}\.[0-9a-f]{1,20}$"#),
            .number("limit", "The maximum number of memories to return.", in: 1...200, default: 100),
        ]
        add(
            .get, path: "",
            endpoint: Endpoint(
                "memories", summary: "Lists \(owner) memories, newest first.", parameters: page,
                answer: .reference("Memories")), handler: list)
        add(
            .post, path: "",
            endpoint: Endpoint(
                "remember", summary: "Adds to \(owner) memories. A text that is already stored is not added again.",
                body: .reference("NewMemory"), answer: .reference("Memory")), handler: create)
        add(
            .patch, path: "/{id}",
            endpoint: Endpoint(
                "editMemory", summary: "Changes one of \(owner) memories.", body: .reference("MemoryEdit"),
                answer: .reference("Memory")), handler: edit)
        add(
            .delete, path: "/{id}",
            endpoint: Endpoint("forget", summary: "Deletes one of \(owner) memories.", status: .noContent)
        ) {
            memories, _, context in
            try await services.bodies.admit(context) { try await memories.delete(context.pathParameter("id")) }
            return Response(status: .noContent)
        }
        add(
            .delete, path: "",
            endpoint: Endpoint("forgetAll", summary: "Deletes all of \(owner) memories.", status: .noContent)
        ) {
            memories, request, context in
            // A client that means to delete one memory with a parameter must not delete all of them.
            _ = try QueryParameters(request.uri.query, known: [])
            try await services.bodies.admit(context) { try await memories.deleteAll() }
            return Response(status: .noContent)
        }
    }

    private func list(in memories: MemoryCollection, request: Request, context: Routes.Context) async throws
        -> Response
    {
        let parameters = try QueryParameters(request.uri.query, known: ["after", "limit"])
        let limit = try parameters.number("limit", in: 1...200, default: 100)
        let last = try parameters["after"].map { cursor in
            guard let match = cursor.wholeMatch(of: /([0-9]{1,15})\.([0-9a-f]{1,20})/), let time = Int64(match.1) else {
                throw Problem.invalid("\"after\" is not a valid cursor.", "Send the `next` value of the previous page.")
            }
            return (Timestamp(millisecondsSinceEpoch: time), String(match.2))
        }
        let page = try await services.bodies.admit(context) { try await memories.list(limit: limit, before: last) }
        let next = page.count == limit ? page.last.map { "\($0.createdAt.millisecondsSinceEpoch).\($0.id)" } : nil
        return .json(.ok, ["memories": .array(page.map(\.json)), "next": .string(next)])
    }

    private func create(in memories: MemoryCollection, request: Request, context: Routes.Context) async throws
        -> Response
    {
        try await services.bodies.members(["text", "isInProfile"], of: request, context: context) { body in
            .json(
                .ok,
                try await memories.add(body.text("text") ?? "", isInProfile: body.boolean("isInProfile") ?? false).json)
        }
    }

    private func edit(in memories: MemoryCollection, request: Request, context: Routes.Context) async throws
        -> Response
    {
        try await services.bodies.members(["text", "isInProfile"], of: request, context: context) { body in
            let memory = try await memories.edit(
                context.pathParameter("id"), text: body.text("text"), isInProfile: body.boolean("isInProfile"))
            return .json(.ok, memory.json)
        }
    }
}

extension Memory {
    fileprivate var json: JSONValue {
        let origin: JSONValue? = source.map {
            [
                "conversationId": .string($0.conversationID), "messageId": .string($0.messageID),
                "agent": .string($0.agent),
            ]
        }
        return [
            "id": .string(id), "text": .string(text), "isInProfile": .bool(isInProfile), "source": origin ?? .null,
            "createdAt": .time(createdAt), "updatedAt": .time(updatedAt),
        ]
    }
}
