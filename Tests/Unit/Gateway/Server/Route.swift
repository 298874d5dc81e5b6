import Dispatch
import HTTPTypes
import Hummingbird
import NIOCore
import NIOEmbedded
import OrchestraKafka
import OrchestraTestSupport
import Synchronization

@testable import OrchestraGateway

/// The endpoint that a gateway's router selects for a request. The endpoint's handler does not run.
enum Route: Error, Hashable {
    case trigger, ready
    case status(workflowID: String)
    case cancel(workflowID: String)

    /// Routes a request.
    ///
    /// - Throws: The router's error, such as a ``Problem`` for an unknown path.
    init(method: HTTPRequest.Method, path: String) throws {
        let result = Mutex<Result<Route, any Error>?>(nil)
        let isDone = DispatchSemaphore(value: 0)
        // The task needs its own thread, because this thread blocks until it finishes.
        Task(executorPreference: OwnThread()) {
            let found: Result<Route, any Error>
            do { found = .success(try await Route.find(method, path)) } catch { found = .failure(error) }
            result.withLock { $0 = found }
            isDone.signal()
        }
        isDone.wait()
        self = try result.withLock { try $0!.get() }
    }

    private static func find(_ method: HTTPRequest.Method, _ path: String) async throws -> Route {
        let cluster = ScriptedCluster()
        let gateway = Gateway(
            GatewayConfiguration(
                nodeID: "g", kafka: KafkaConfiguration(bootstrapServers: "127.0.0.1:1", clientID: "t")),
            sink: cluster, calls: cluster, workflows: [], logger: quiet)
        var routes = Routes()
        routes.router.add(middleware: StopsBeforeTheEndpoint())
        gateway.api.add(to: &routes)
        let request = Request(
            head: HTTPRequest(method: method, scheme: nil, authority: nil, path: path),
            body: RequestBody(buffer: ByteBuffer()))
        let context = Routes.Context(source: ApplicationRequestContextSource(channel: EmbeddedChannel(), logger: quiet))
        do {
            _ = try await routes.build()(request, context)
        } catch let route as Route {
            return route
        }
        throw TestFailure("There is no endpoint for \(path)")
    }

    private struct StopsBeforeTheEndpoint: RouterMiddleware {
        typealias Context = Routes.Context

        func handle(
            _ request: Request, context: Context, next: @concurrent (Request, Context) async throws -> Response
        ) async throws -> Response {
            switch (request.method, context.endpointPath) {
            case (_, "/v1/workflows"): throw Route.trigger
            case (.delete, "/v1/workflows/{id}"), (_, "/v1/workflows/{id}/cancel"):
                throw Route.cancel(workflowID: try context.workflowID(isChange: true))
            case (_, "/v1/workflows/{id}"): throw Route.status(workflowID: try context.workflowID(isChange: false))
            case (_, "/health/ready"): throw Route.ready
            default: return try await next(request, context)
            }
        }
    }
}

private final class OwnThread: TaskExecutor {
    private let queue = DispatchQueue(label: "route")

    func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        queue.async { job.runSynchronously(on: self.asUnownedTaskExecutor()) }
    }
}
