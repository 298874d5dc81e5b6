import OrchestraCore
import Synchronization

/// Limits the output that each tenant commits at a time, in all partitions of a silo.
///
/// The partitions commit through one producer, and each waits for its own commit. Without this limit, a tenant could
/// keep a large batch queued in every partition, and each commit of another tenant would wait for all of them. A batch
/// that does not fit into the window waits in its tenant's backlog instead, in the order of arrival.
///
/// The first batch is admitted whatever its size. Small batches need no place, so they never wait.
final class CommitWindow: Sendable {
    private struct Place {
        var partition: Int32
        var bytes: Int
    }

    /// The bytes of one tenant's batches that are admitted together. A transaction of this size is short, but its fixed
    /// cost is already small.
    private static let capacity = 1 << 20
    /// The size up to which a batch needs no place, in bytes.
    private static let smallBatchSize = 64 << 10

    /// The admitted batches of each tenant, followed by the waiting ones. A partition has at most one for each tenant.
    private let places = Mutex<[Tenant: [Place]]>([:])

    /// Queues the output of a tenant's finished turns. Call ``leave(partition:keeping:)`` when its batch has ended.
    func join(_ tenant: Tenant, partition: Int32, bytes: Int) {
        guard bytes > CommitWindow.smallBatchSize else { return }
        places.withLock { $0[tenant, default: []].append(Place(partition: partition, bytes: bytes)) }
    }

    /// Returns whether a partition may commit the output of a tenant.
    func admits(_ tenant: Tenant, partition: Int32) -> Bool {
        places.withLock { places in
            guard let queue = places[tenant], let index = queue.firstIndex(where: { $0.partition == partition }) else {
                return true
            }
            return index == 0 || queue[...index].reduce(0) { $0 + $1.bytes } <= CommitWindow.capacity
        }
    }

    /// Frees the places of a partition, except those of the tenants whose output still waits for its commit.
    func leave(partition: Int32, keeping isPending: (Tenant) -> Bool) {
        places.withLock { places in
            for (tenant, queue) in places where !isPending(tenant) {
                let others = queue.filter { $0.partition != partition }
                places[tenant] = others.isEmpty ? nil : others
            }
        }
    }
}
