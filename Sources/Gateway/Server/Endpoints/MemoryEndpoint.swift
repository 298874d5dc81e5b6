import HTTPTypes
import Hummingbird
import OrchestraCore
import OrchestraGrains
import OrchestraKnowledge

/// The endpoints that list and change the memories of the caller, of an agent and of the tenant.
struct MemoryEndpoint: Sendable {
    /// The names of the application's agents.
    let agents: Set<String>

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
        func endpoint(
            _ action: String, summary: String, parameters: [Endpoint.Parameter] = [], status: HTTPResponse.Status = .ok
        ) -> Endpoint {
            Endpoint("\(name).\(action)", summary: summary, for: permission, parameters: parameters, status: status)
        }
        @Sendable func memories(_ context: Routes.Context) throws -> MemoryCollection {
            try context.tenantCluster.memories(of: scope(context))
        }
        let all = RouterPath("\(prefix)/memories")
        let one = RouterPath("\(prefix)/memories/{id}")
        let page: [Endpoint.Parameter] = [
            .text("after", "The `next` cursor of the previous page.", pattern: #"^[0-9]{1,15}\.[0-9a-f]{1,20}$"#),
            .number("limit", "The maximum number of memories to return.", in: 1...200, default: 100),
        ]
        routes.get(all, endpoint("memories", summary: "Lists \(owner) memories, newest first.", parameters: page)) {
            request, context in
            try await Reply(list(in: memories(context), request: request, context: context))
        }
        routes.post(
            all,
            endpoint(
                "remember", summary: "Adds to \(owner) memories. A text that is already stored is not added again.")
        ) { (body: API.AddMemoryRequest, _, context) in
            // The memories of a removed agent can still be listed and deleted.
            if case .agent(let agent) = try scope(context), !agents.contains(agent) {
                throw OrchestraError(.notFound, "There is no agent named \"\(agent)\".", nextStep: "Check the name.")
            }
            let memory = try await memories(context).add(body.text, isInProfile: body.isInProfile ?? false)
            return try Reply(API.Memory(memory))
        }
        routes.patch(one, endpoint("editMemory", summary: "Changes one of \(owner) memories.")) {
            (body: API.EditMemoryRequest, _, context) in
            let memory = try await memories(context).edit(
                context.pathParameter("id"), text: body.text, isInProfile: body.isInProfile)
            return try Reply(API.Memory(memory))
        }
        routes.delete(one, endpoint("forget", summary: "Deletes one of \(owner) memories.", status: .noContent)) {
            _, context in
            try await memories(context).delete(context.pathParameter("id"))
            return NoContent()
        }
        routes.delete(all, endpoint("forgetAll", summary: "Deletes all of \(owner) memories.", status: .noContent)) {
            request, context in
            // A client that means to delete one memory with a parameter must not delete all of them.
            _ = try QueryParameters(request.uri.query, known: [])
            try await memories(context).deleteAll()
            return NoContent()
        }
    }

    private func list(in memories: MemoryCollection, request: Request, context: Routes.Context) async throws
        -> API.MemoryList
    {
        let parameters = try QueryParameters(request.uri.query, known: ["after", "limit"])
        let limit = try parameters.number("limit", in: 1...200, default: 100)
        let last = try parameters["after"].map { cursor in
            guard let match = cursor.wholeMatch(of: /([0-9]{1,15})\.([0-9a-f]{1,20})/), let time = Int64(match.1) else {
                throw Problem.invalid("\"after\" is not a valid cursor.", "Send the `next` value of the previous page.")
            }
            return (Timestamp(millisecondsSinceEpoch: time), String(match.2))
        }
        let page = try await memories.list(limit: limit, before: last)
        let next = page.count == limit ? page.last.map { "\($0.createdAt.millisecondsSinceEpoch).\($0.id)" } : nil
        return API.MemoryList(memories: page.map(API.Memory.init(_:)), next: next)
    }
}
