import Hummingbird
import OrchestraCore
import OrchestraGrains

/// The endpoints that send JSON commands and queries to the application's grains.
struct GrainEndpoint: Sendable {
    /// The commands and queries of each grain type, by name.
    let methods: [GrainType: [String: GrainCallRequest.Kind]]
    let limits: GatewayLimits

    /// Handles `GET /v1/grains/{type}/{key}`.
    func describe(_ request: Request, _ context: Routes.Context) throws -> Reply<API.GrainDescription> {
        let (id, methods) = try grain(context, method: nil)
        func names(_ kind: GrainCallRequest.Kind) -> [String] { methods.filter { $0.value == kind }.keys.sorted() }
        return try Reply(
            API.GrainDescription(type: id.type.name, key: id.key, commands: names(.command), queries: names(.query)))
    }

    /// Handles `POST /v1/grains/{type}/{key}/{method}`, with the command or query as the body.
    func call(_ body: API.UserData, request: Request, context: Routes.Context) async throws -> Reply<API.UserData> {
        let name = context.parameters.get("method")?.percentDecoded ?? ""
        let (id, methods) = try grain(context, method: name)
        guard let kind = methods[name] else {
            throw Problem(
                .notFound, code: "notFound", detail: "The grain type \(id.type) has no command or query \"\(name)\".",
                nextStep: "Use one of: \(methods.keys.sorted().joined(separator: ", ")).")
        }
        context.audit?.note(["grain": id.description, "method": name])
        // With a shared key, one user could read another user's recorded reply, or suppress a tool's command.
        let key = try request.idempotencyKey().map { key in
            context.caller.isRestricted ? WorkflowIdentity.digest(ofKey: key, of: context.caller) : key
        }
        let call = GrainCallRequest(
            requestID: key ?? GeneratedRequestID.make(for: limits.callTimeout * 2), grain: id, kind: kind,
            method: name, payload: (body.value ?? .object([])).jsonBytes[...], timeLeft: limits.callTimeout * 2)
        try limits.check(inputSize: call.payload.count)
        return Reply(encoded: .json(.ok, text: try await context.cluster.handler.handle(call).payload))
    }

    private func grain(
        _ context: Routes.Context, method: String?
    ) throws(Problem) -> (id: GrainID, methods: [String: GrainCallRequest.Kind]) {
        let name = context.parameters.get("type")?.percentDecoded ?? ""
        guard let (type, methods) = methods.first(where: { $0.key.name == name }) else {
            throw Problem(
                .notFound, code: "notFound", detail: "This application has no grain type \"\(name)\".",
                nextStep: "Use one of: \(methods.keys.map(\.name).sorted().joined(separator: ", ")).")
        }
        let key = try context.principal.key(
            context.parameters.get("key")?.percentDecoded ?? "", isChange: method.flatMap { methods[$0] } == .command)
        do throws(OrchestraError) {
            return (try GrainID(type: type, key: key), methods)
        } catch {
            throw Problem(error)
        }
    }
}
