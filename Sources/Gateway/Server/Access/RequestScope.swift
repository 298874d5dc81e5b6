import OrchestraCore
import OrchestraGrains
import Synchronization

/// The credential, the deadline and the memory of one request, or of one user of a gateway extension.
///
/// Handlers reach the cluster only through ``cluster``. Its calls carry the user's identity, so that the silos
/// authorize them, and they stop when the key is revoked or the deadline has passed.
final class RequestScope: Sendable {
    /// The scope of a request that has no credential. Its calls do not reach the cluster.
    static let publicRequest = RequestScope(.publicRequest, access: .unrestricted, system: .unconnected)

    let principal: Principal
    /// Counts the blobs that the request loads, until the scope is released.
    let blobAccount: BlobMemoryBudget.Account?
    private let access: Access
    private let system: OrchestraClient
    private let timeout: Duration?
    private let startedAt = Mutex(ContinuousClock.now)

    /// Creates a scope.
    ///
    /// - Parameters:
    ///   - system: The gateway's own client.
    ///   - timeout: The time after which no further call starts. The default is no limit.
    init(_ principal: Principal, access: Access, system: OrchestraClient, timeout: Duration? = nil) {
        self.principal = principal
        self.access = access
        self.system = system
        self.timeout = timeout
        blobAccount = system.blobMemory.map {
            BlobMemoryBudget.Account(in: $0, tenant: principal.caller.homeTenant, caller: principal.caller)
        }
    }

    /// A client that acts as the user. It uses keys literally.
    var cluster: OrchestraClient {
        var client = OrchestraClient(handler: ScopedCalls(scope: self), blobStore: system.blobStore)
        client.blobMemory = system.blobMemory
        client.blobAccount = blobAccount
        // A stream has no timeout and may never end, so it counts only the replies that it keeps.
        if timeout != nil { client = client.countingLargeReplies() }
        return client.acting(as: principal.caller, in: nil)
    }

    /// A client that acts as the user even after the scope has ended. Use it only to stop the request's own work.
    var cleanupCluster: OrchestraClient { system.acting(as: principal.caller, in: nil) }

    /// Whether the user's key was revoked after authentication.
    var isRevoked: Bool { access.hasRevoked(principal) }

    /// Whether the credential is still valid.
    ///
    /// Event subscriptions check this, because they may never end. Work that has started is finite, so it continues
    /// after its credential expires.
    var isStillAdmitted: Bool { !isRevoked && !principal.hasExpired }

    /// Checks the credential again and restarts the timeout, because a body can take a long time to arrive.
    ///
    /// - Throws: ``Problem`` 401 if the credential has ended in the meantime.
    func didReceiveBody() throws(Problem) {
        try checkAdmission()
        startedAt.withLock { $0 = .now }
    }

    /// Throws ``Problem`` 401 if the credential was revoked or has expired.
    func checkAdmission() throws(Problem) {
        guard isStillAdmitted else { throw Access.unauthorized("The credential is no longer valid.") }
    }

    private func checkCredential() throws(OrchestraError) {
        if isRevoked { throw OrchestraError(.unauthorized, "The API key was revoked.") }
    }

    private func checkDeadline() throws(OrchestraError) {
        guard let timeout, ContinuousClock.now > startedAt.withLock({ $0 }) + timeout else { return }
        throw OrchestraError(
            .requestTimedOut, "The request was stopped after \(timeout).",
            nextStep: "Ask for less at a time, or use the command line, which has no such limit.")
    }

    private func handler(for request: GrainCallRequest) -> any GrainCallHandler {
        // Only streams and extensions have no timeout. The limits on requests do not cover their reads.
        guard timeout == nil, !request.isLongPoll else { return system.handler }
        return PacedReads(next: system.handler)
    }

    private struct ScopedCalls: GrainCallHandler {
        let scope: RequestScope

        func handle(_ request: GrainCallRequest) async throws(OrchestraError) -> GrainCallReply {
            try scope.checkCredential()
            try scope.checkDeadline()
            let reply = try await scope.handler(for: request).handle(request)
            // A long poll must not return data from after the revocation. A command has already taken effect.
            if request.kind != .command { try scope.checkCredential() }
            return reply
        }
    }
}

extension Routes.Context {
    /// A client that acts as the request's sender. It takes the keys that ``workflowID(isChange:)`` returns.
    var cluster: OrchestraClient { scope.cluster }

    /// A client that acts as the request's sender, and adds the prefix of the sender's tenant to keys.
    var tenantCluster: OrchestraClient { client(in: principal.tenant) }

    /// A client for the sender's tenant, or for all tenants if the sender has a cluster scope.
    var widestCluster: OrchestraClient { client(in: principal.readableTenant) }

    /// The calls that the request's sender can make to workflows.
    var calls: WorkflowCalls { WorkflowCalls(cluster: cluster) }

    /// Returns a client that acts as the request's sender in one tenant, or in all if `tenant` is `nil`.
    func client(in tenant: Tenant?) -> OrchestraClient {
        var client = cluster
        client.tenant = tenant
        return client
    }
}
