package import OrchestraCore
package import OrchestraGrains

/// Remembers which worker has started each record in a block of offsets of one task partition.
///
/// Kafka redelivers all records after the committed offset, and cannot tell which of them were started. A worker
/// therefore registers each task here before it runs it. The grain is in memory, so registering costs one call and no
/// commit. See ``TaskLeases`` for what happens if its state is lost.
package struct TaskStarts: InMemoryGrain, BuiltInGrain {
    package static let type: GrainType = "task-starts"
    package static let access = AccessPolicy<Self>.closed

    /// The number of offsets per grain. It bounds the state, so entries never have to be deleted.
    static let blockSize: Int64 = 256

    /// Registers the start of tasks. The reply has the lease under which each task was first started.
    struct Register: GrainCommand {
        typealias Reply = [String]

        struct Start: Codable, Sendable {
            var offset: Int64
            /// A hash of the task's id and attempt, because offsets are reused if the topic is recreated.
            var hash: Int64
            var lease: String
        }

        var starts: [Start]
    }

    /// The distinct leases. Most tasks of a block have the same lease.
    private var leases: [String] = []
    private var entries: [Int64: (hash: Int64, lease: Int)] = [:]

    package init() {}

    package static let handlers = Handlers<Self> {
        Command(Register.self) { grain, register, _ in register.starts.map { grain.register($0) } }
    }

    private mutating func register(_ start: Register.Start) -> String {
        if let entry = entries[start.offset], entry.hash == start.hash { return leases[entry.lease] }
        if !leases.contains(start.lease) { leases.append(start.lease) }
        entries[start.offset] = leases.firstIndex(of: start.lease).map { (start.hash, $0) }
        return start.lease
    }
}
