import OrchestraCore
import OrchestraHTTPClient
import Synchronization

/// The HTTP clients with which a worker sends webhooks. Each tenant has its own.
///
/// A client runs all its requests on one thread, which a hostile receiver can keep busy. Users choose the receivers, so
/// a tenant's webhooks must share that thread neither with other tenants nor with model requests.
final class WebhookClients: Sendable {
    private struct Entry {
        let client: HTTPClient
        var requestCount = 0
    }

    private struct State {
        var entries: [Tenant: Entry] = [:]
        /// The tenants whose clients have no request, starting with the one that has been idle for longest.
        var idleTenants: [Tenant] = []
    }

    private let maximumIdleClients: Int
    private let state = Mutex(State())

    /// Creates an empty set of clients.
    ///
    /// - Parameter maximumIdleClients: The number of unused clients to keep. A new client has to start a thread and
    ///   load the trusted certificates.
    init(maximumIdleClients: Int = 32) {
        self.maximumIdleClients = maximumIdleClients
    }

    /// Sends a request, and returns the head of the response. The body is discarded.
    func send(_ request: HTTPRequest, for tenant: Tenant) async throws(HTTPError) -> HTTPResponseHead {
        let client = acquireClient(of: tenant)
        defer { releaseClient(of: tenant) }
        // Releasing the stream ends a response that is large or never finishes.
        return try await client.stream(request).head
    }

    /// The number of clients, each of which has a thread.
    var count: Int { state.withLock { $0.entries.count } }

    private func acquireClient(of tenant: Tenant) -> HTTPClient {
        state.withLock { state in
            let configuration = HTTPClient.Configuration(maximumConcurrentRequests: WebhookSender.concurrency)
            var entry = state.entries[tenant] ?? Entry(client: HTTPClient(configuration))
            entry.requestCount += 1
            state.entries[tenant] = entry
            state.idleTenants.removeAll { $0 == tenant }
            return entry.client
        }
    }

    private func releaseClient(of tenant: Tenant) {
        state.withLock { state in
            state.entries[tenant]?.requestCount -= 1
            guard state.entries[tenant]?.requestCount == 0 else { return }
            state.idleTenants.append(tenant)
            if state.idleTenants.count > maximumIdleClients {
                // A client ends its thread when it is released.
                state.entries[state.idleTenants.removeFirst()] = nil
            }
        }
    }
}
