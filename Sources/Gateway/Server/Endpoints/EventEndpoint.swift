import Hummingbird
import OrchestraCore
import OrchestraGrains
import OrchestraMembershipNetwork
import OrchestraTransport
import OrchestraWorkflows
import ServiceLifecycle
import Synchronization

/// The endpoints that stream workflow and cluster events as Server-Sent Events.
struct EventEndpoint: Sendable {
    enum WorkflowEvents: EventCatalog {
        static var events: [any APIEvent.Type] { API.workflowEvents }
    }

    enum ClusterEvents: EventCatalog {
        static var events: [any APIEvent.Type] { [ClusterMembers.self, ClusterPlacement.self] }
    }

    let reports: ClusterEndpoint
    /// Limits the number of concurrent streams.
    let streams: ConcurrencyLimiter

    /// Handles `GET /v1/workflows/{id}/events`. Streams the workflow's steps, their results and its status until the
    /// workflow finishes.
    func workflow(_ request: Request, _ context: Routes.Context) async throws -> EventReply<WorkflowEvents> {
        let id = try context.workflowID(isChange: false)
        // Fetch the first page before the stream starts, so that an error can still set the HTTP status.
        let first = Mutex(try await nextPage(of: id, after: request.headers[.lastEventID], timeout: .zero, context))
        // A browser reconnects whenever a stream ends, unless it receives 204.
        if first.withLock({ $0?.isEmptyAndLast == true }) { return EventReply(base: Response(status: .noContent)) }
        let response = try Response.events(streams, for: context.holder) { writer in
            var page = first.withLock { $0.take() }
            var last = request.headers[.lastEventID]
            while context.scope.isStillAdmitted {
                for event in page?.reply.events ?? [] {
                    try await writer.send(event.name, id: event.id, event.data.jsonBytes)
                    last = event.id
                }
                if page?.reply.isLast == true { return }
                // The page's memory is released before the stream waits.
                if page.take() == nil { try await writer.ping() }
                page = try await nextPage(of: id, after: last, timeout: Response.pingInterval, context)
            }
        }
        return EventReply(base: response)
    }

    /// Some events of a workflow, which count toward the tenant's memory until the client has read them.
    private struct Page {
        var reply: GetEvents.Reply
        var account: BlobMemoryBudget.Account?

        var isEmptyAndLast: Bool { reply.events.isEmpty && reply.isLast }
    }

    /// Returns the next events, or `nil` if there were none within the timeout, the owner is unavailable, or the tenant
    /// has no memory for them.
    private func nextPage(
        of id: String, after last: String?, timeout time: Duration, _ context: Routes.Context
    ) async throws -> Page? {
        let cluster = context.cluster.countingOnePage()
        do {
            let reply = try await cancelWhenGracefulShutdown {
                try await WorkflowCalls(cluster: cluster)
                    .events(of: id, after: last, timeout: max(time, .milliseconds(500)))
            }
            return Page(reply: reply, account: cluster.blobAccount)
        } catch let error as OrchestraError where error.code == .deadlineExceeded {
            return nil
        } catch let error as OrchestraError where error.code == .unauthorized && time > .zero {
            // The stream checks the credential next, and then ends normally.
            return nil
        } catch let error as OrchestraError where [.unavailable, .overloaded].contains(error.code) && time > .zero {
            // Wait for another silo to take over, or for the tenant's other streams to release their memory.
            try await cancelWhenGracefulShutdown { try await Task.sleep(for: .milliseconds(250)) }
            return nil
        }
    }

    /// Handles `GET /v1/events`. Streams the members and the partition placement whenever they change.
    func cluster(_ request: Request, _ context: Routes.Context) async throws -> EventReply<ClusterEvents> {
        let response = try Response.events(streams, for: context.holder) { writer in
            let sources: [(name: String, fetch: () async throws -> CachedBody?)] = [
                (ClusterMembers.eventName, { try await reports.members?.get() }),
                (ClusterPlacement.eventName, { try await reports.placement?.get() }),
            ]
            var sentVersions: [Int?] = [nil, nil]
            var pingAt = ContinuousClock.now + Response.pingInterval
            while true {
                for (index, (name, fetch)) in sources.enumerated() {
                    // A report that fails is requested again in the next round, and the stream stays open.
                    guard let answer = try? await fetch(), answer.version != sentVersions[index] else { continue }
                    sentVersions[index] = answer.version
                    guard context.scope.isStillAdmitted else { return }
                    try await writer.send(name, id: "\(sentVersions[0] ?? 0)-\(sentVersions[1] ?? 0)", answer.bytes)
                    pingAt = .now + Response.pingInterval
                }
                if pingAt < .now {
                    guard context.scope.isStillAdmitted else { return }
                    try await writer.ping()
                    pingAt = .now + Response.pingInterval
                }
                try await cancelWhenGracefulShutdown { try await Task.sleep(for: .seconds(1)) }
            }
        }
        return EventReply(base: response)
    }
}
