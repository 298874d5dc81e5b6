package import OrchestraCore
import Synchronization

/// Limits the time for which one batch starts the commands of each tenant.
///
/// A tenant's turns commit together, so behind hundreds of slow commands even the first one would time out, although it
/// has run. A command that comes too late is refused, and its caller repeats it.
package final class BatchTimeShares: Sendable {
    private static let share = Duration.seconds(1)

    /// The time at which the first command of each tenant started.
    private let startTimes = Mutex<[Tenant: ContinuousClock.Instant]>([:])

    package init() {}

    /// Returns whether a command may start. The first one of a tenant always may, and so do those without a tenant.
    package func admitsCommand(of tenant: Tenant, at now: () -> ContinuousClock.Instant) -> Bool {
        guard tenant != .none else { return true }
        let now = now()
        return startTimes.withLock { startTimes in
            let start = startTimes[tenant] ?? now
            startTimes[tenant] = start
            return now - start < BatchTimeShares.share
        }
    }

    /// Returns whether a tenant has used its share. Unlike ``admitsCommand(of:at:)``, it does not start that share.
    package func isUsedUp(by tenant: Tenant, at now: () -> ContinuousClock.Instant) -> Bool {
        guard tenant != .none, let start = startTimes.withLock({ $0[tenant] }) else { return false }
        return now() - start >= BatchTimeShares.share
    }
}
