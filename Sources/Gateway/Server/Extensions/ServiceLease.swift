import Logging
public import OrchestraCore
import OrchestraGrains
import Synchronization

/// The right of one gateway to run an extension's exclusive service. See ``GatewayContext/runExclusively(_:)``.
public final class Leadership: Sendable {
    /// A number that increases with each new leader. Store it with the service's state, and reject commands with a
    /// lower number (a fencing token).
    public let term: Int
    fileprivate let deadline: Mutex<ContinuousClock.Instant>

    fileprivate init(term: Int, until deadline: ContinuousClock.Instant) {
        self.term = term
        self.deadline = Mutex(deadline)
    }

    /// Whether this gateway still holds the lease. Check it before each external action, because a process that was
    /// paused can run briefly before its task is cancelled.
    public var isCurrent: Bool { deadline.withLock { .now < $0 } }
}

extension GatewayContext {
    /// Runs a service on one gateway of the cluster at a time.
    ///
    /// The call waits for the extension's lease, and renews it while `body` runs. If the lease cannot be renewed,
    /// `body` is cancelled and the call waits for the lease again. Another gateway takes over about 6 seconds after a
    /// crash, and about a second after a graceful shutdown.
    ///
    /// - Parameter body: The service. It must return soon after its task is cancelled.
    /// - Throws: The error of `body`, or `CancellationError` if the task is cancelled.
    public func runExclusively(_ body: @escaping @Sendable (Leadership) async throws -> Void) async throws {
        let lease = try cluster.grain(ServiceLease.self, key: name)
        while true {
            let claim = ServiceLease.Claim(holder: nodeID, attempt: UInt64.random(in: 0...(1 << 52)))
            let leadership = try await acquire(lease, claim)
            logger.info("This gateway now runs the exclusive service")
            let result = await withTaskGroup(of: Result<Void, any Error>?.self) { group in
                group.addTask {
                    do { return .success(try await body(leadership)) } catch { return .failure(error) }
                }
                group.addTask {
                    await renew(lease, claim: claim, leadership: leadership)
                    return nil
                }
                defer { group.cancelAll() }
                return await group.next() ?? nil
            }
            let wasCurrent = leadership.isCurrent
            leadership.deadline.withLock { $0 = .now }
            // The release has its own task, because this task may be cancelled. If it fails, the lease expires.
            await Task { _ = try? await lease.send(ServiceLease.Release(claim: claim), timeout: .seconds(1)) }.value
            try Task.checkCancellation()
            // A service can notice that the lease has expired, and end, before it is cancelled.
            if let result, wasCurrent { return try result.get() }
            logger.warning("This gateway has lost the lease of the exclusive service")
        }
    }

    /// Returns the name of the gateway that runs the extension's exclusive service, or `nil` if none does.
    ///
    /// - Throws: `OrchestraError` if the cluster is unavailable.
    public func leader() async throws(OrchestraError) -> String? {
        let lease = try await cluster.grain(ServiceLease.self, key: name).query(ServiceLease.Read()).value
        return lease.expiresAt > .now ? lease.claim?.holder : nil
    }

    private func acquire(_ lease: GrainReference<ServiceLease>, _ claim: ServiceLease.Claim) async throws -> Leadership
    {
        while true {
            let (start, term) = try await retryingOutages { (ContinuousClock.now, try await lease.send(claim)) }
            // A slow reply leaves too little of the lease, so it is claimed again.
            if let term, .now - start < ServiceLease.renewalInterval {
                return Leadership(term: term, until: start + ServiceLease.usableTime)
            }
            // Another gateway holds the lease. Poll until it is released or expires.
            if term == nil { try await Task.sleep(for: ServiceLease.renewalInterval) }
        }
    }

    /// Renews a lease, and returns when it is lost or the task is cancelled.
    private func renew(_ lease: GrainReference<ServiceLease>, claim: ServiceLease.Claim, leadership: Leadership)
        async
    {
        while !Task.isCancelled {
            let deadline = leadership.deadline.withLock { $0 }
            // Wait for the next renewal, but not beyond the end of the lease.
            try? await Task.sleep(until: min(.now + ServiceLease.renewalInterval, deadline))
            let start = ContinuousClock.now
            guard start < deadline else { return }
            do throws(OrchestraError) {
                guard try await lease.send(claim, timeout: deadline - start) == leadership.term else { return }
                leadership.deadline.withLock { $0 = start + ServiceLease.usableTime }
            } catch {
                logger.debug("Cannot renew the lease", metadata: ["error": "\(error)"])
            }
        }
    }
}

/// The grain that grants one extension's lease.
struct ServiceLease: BuiltInGrain, Codable {
    static let type: GrainType = "service-lease"
    static let access = AccessPolicy<Self>.closed
    static let renewalInterval = Duration.seconds(1)
    /// The time for which a holder uses the lease, from the moment at which it asked.
    static let usableTime = Duration.seconds(5)
    /// The time for which the grain reserves the lease. The extra second lets the holder stop its service.
    private static let duration = Duration.seconds(6)

    private(set) var claim: Claim?
    private(set) var expiresAt = Timestamp(millisecondsSinceEpoch: 0)
    private var term = 0

    /// Acquires or renews the lease.
    struct Claim: GrainCommand, Equatable {
        /// The term, or `nil` if another claim holds the lease.
        typealias Reply = Int?
        var holder: String
        /// A random number that distinguishes a restarted gateway from its earlier process.
        var attempt: UInt64
    }

    struct Release: GrainCommand {
        typealias Reply = NoReply
        var claim: Claim
    }

    struct Read: GrainQuery {
        typealias Reply = ServiceLease
    }

    static let handlers = Handlers<Self> {
        Command(Claim.self) { lease, claim, turn in
            if lease.claim != claim {
                guard lease.claim == nil || lease.expiresAt <= turn.now else { return nil }
                lease.claim = claim
                lease.term = lease.term + 1
            }
            lease.expiresAt = turn.now + duration
            return lease.term
        }
        Command(Release.self) { lease, release, _ in
            if lease.claim == release.claim { lease.claim = nil }
            return NoReply()
        }
        Query(Read.self) { lease, _ in lease }
    }
}
