import Hummingbird
import NIOCore
import OrchestraCore
import OrchestraGrains
import OrchestraMembershipNetwork
import ServiceLifecycle

/// The endpoints that inspect and operate the cluster.
struct ClusterEndpoint: Sendable {
    /// The cluster's members, or `nil` if this gateway is not a member.
    let members: ResponseCache<ClusterMembers>?
    /// The partition placement, or `nil` if this gateway is not a member.
    let placement: ResponseCache<ClusterPlacement>?
    /// The worker pools. Like `deadLetters`, it is `nil` if the gateway has no Kafka connection.
    let agents: ResponseCache<API.PoolList>?
    let deadLetters: ResponseCache<[API.DeadLetter]>?
    let kafka: KafkaEndpoint?
    /// Kills a member's process. It is `nil` if no supervisor would restart the process.
    let killProcess: (@Sendable (String) -> Void)?
    let metricsPage: MetricsPage?
    /// Returns the reasons why this node is not ready. The list is empty if it is ready.
    let unavailableReasons: @Sendable () -> [String]
    /// Whether `GET /health/ready` reveals those reasons to unauthenticated callers.
    let revealsUnavailableReasons: Bool
    /// See ``GatewayConfiguration/clusterProblem``.
    var clusterProblem: @Sendable () -> String? = { nil }

    func serve<Body>(_ answer: ResponseCache<Body>?) -> Routes.BodylessHandler<Reply<Body>> {
        { _, _ in
            guard let answer else {
                throw Problem(.notFound, code: "notFound", detail: "This gateway is not a member of a cluster.")
            }
            return Reply(encoded: .json(.ok, text: try await answer.get().bytes))
        }
    }

    /// Handles `POST /v1/cluster/members/{id}/drain`.
    func drain(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.StoppingMember> {
        let id = context.parameters.get("id")?.percentDecoded ?? ""
        do throws(OrchestraError) {
            _ = try await context.cluster.handler.handle(SiloMessage.drain(silo: id).request(timeLeft: .seconds(5)))
        } catch {
            // The silo continues to drain after the call times out.
            guard error.code == .deadlineExceeded else { throw error }
        }
        return try Reply(API.StoppingMember(id: id, status: .draining))
    }

    /// Handles `POST /v1/cluster/members/{id}/kill`.
    func kill(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.StoppingMember> {
        let id = context.parameters.get("id")?.percentDecoded ?? ""
        guard let killProcess, let list = try await members?.get().bytes,
            try ClusterMembers(json: list).members.contains(where: { $0.id == id })
        else {
            throw Problem(.notFound, code: "notFound", detail: "The member \"\(id)\" was not found.")
        }
        killProcess(id)
        return try Reply(API.StoppingMember(id: id, status: .killed))
    }

    /// Handles `POST /v1/dead-letters/{partition}/{offset}/replay`.
    func replay(_ request: Request, _ context: Routes.Context) async throws -> Reply<API.ReplayedRecord> {
        guard let partition = context.parameters.get("partition").flatMap({ Int32($0) }), partition >= 0,
            let offset = context.parameters.get("offset").flatMap({ Int64($0) }), offset >= 0, let kafka
        else {
            throw Problem(
                .notFound, code: "notFound", detail: "There is no dead letter at this partition and offset.",
                nextStep: "GET /v1/dead-letters lists recent dead letters with their partitions and offsets.")
        }
        if let reason = clusterProblem() {
            var problem = Problem(.serviceUnavailable, code: "unavailable", detail: reason, retryAfter: 5)
            problem.isInternal = true
            throw problem
        }
        return try await Reply(kafka.replay(partition: partition, offset: offset))
    }

    func metrics(_ request: Request, _ context: Routes.Context) throws(Problem) -> Response {
        guard let page = metricsPage else {
            throw Problem(.notFound, code: "notFound", detail: "This gateway does not serve metrics.")
        }
        return .encoded(.ok, ByteBuffer(string: page.text()), contentType: page.contentType)
    }

    func live(_ request: Request, _ context: Routes.Context) -> Response { .json(.ok, API.Health(status: .live).json) }

    func ready(_ request: Request, _ context: Routes.Context) throws(Problem) -> Response {
        let missing = Task.isShuttingDownGracefully ? ["this gateway is shutting down"] : unavailableReasons()
        guard !missing.isEmpty else { return .json(.ok, API.Health(status: .ready).json) }
        guard revealsUnavailableReasons else {
            throw Problem(.serviceUnavailable, code: "unavailable", detail: "The gateway is not ready.", retryAfter: 1)
        }
        var problem = Problem(
            .serviceUnavailable, code: "unavailable",
            detail: "The gateway is not ready: \(missing.joined(separator: "; "))",
            retryAfter: 1)
        problem.unavailableReasons = missing
        throw problem
    }
}
