import OrchestraCore
import OrchestraKafka

/// Limits what each tenant's tasks take from a worker, across all its agents and activities. It performs no I/O.
///
/// - **Starts.** A task is *starting* until it has its lease, for at most a second. A tenant's agents get equal shares
///   of a few starts, and each gets at least one. A burst therefore waits in the worker's fair queues instead of ahead
///   of other tenants' calls to the silos, and the rate of starts follows the speed of the silos.
/// - **Memory.** A running task has a *weight* that grows with its input. The total weight of a tenant's tasks is
///   limited, so its memory does not grow with the number of agents. Each agent can run a few tasks beyond that limit,
///   so that a tenant's busy agent cannot stop its other agents.
///
/// Tasks without a tenant are not limited.
struct TenantLoads: Sendable {
    private struct RecordID: Hashable {
        var partition: TopicPartition
        var offset: Int64

        init(_ record: ConsumedRecord) {
            partition = record.topicPartition
            offset = record.offset
        }
    }

    /// A task that occupies a slot.
    private struct Entry {
        var tenant: Tenant
        var agent: String
        var weight: Int
        var isStarting = true
    }

    /// The tasks of one tenant.
    private struct Load {
        /// The number of starting tasks of each agent that has any.
        var starts: [String: Int] = [:]
        var weights: [String: Int] = [:]
        var totalWeight = 0
    }

    /// The size of an input that adds one to the weight of its task, in bytes.
    private static let bytesPerWeight = 32 << 10
    /// The weight that each agent can always run for a tenant.
    private static let guaranteedWeightPerAgent = 64

    private let sharedStarts: Int
    private let maximumWeight: Int
    private var entries: [RecordID: Entry] = [:]
    private var loads: [Tenant: Load] = [:]

    init(sharedStarts: Int, maximumWeight: Int) {
        self.sharedStarts = sharedStarts
        self.maximumWeight = maximumWeight
    }

    /// Returns whether a tenant may start another task of an agent.
    func admits(_ tenant: Tenant, agent: String) -> Bool {
        guard let load = loads[tenant] else { return true }
        let shareOfStarts = max(sharedStarts / max(load.starts.count, 1), 1)
        guard load.starts[agent, default: 0] < shareOfStarts else { return false }
        return load.totalWeight < maximumWeight
            || load.weights[agent, default: 0] < TenantLoads.guaranteedWeightPerAgent
    }

    /// Counts a task that has taken a slot and is starting.
    mutating func add(_ record: ConsumedRecord, tenant: Tenant, agent: String, inputSize: Int) {
        guard tenant != .none else { return }
        let entry = Entry(tenant: tenant, agent: agent, weight: 1 + inputSize / TenantLoads.bytesPerWeight)
        entries[RecordID(record)] = entry
        loads[tenant, default: Load()].starts[agent, default: 0] += 1
        changeWeight(by: entry.weight, for: entry)
    }

    /// Records that a task is no longer starting. Further calls have no effect.
    mutating func endStart(of record: ConsumedRecord) {
        guard let entry = entries[RecordID(record)], entry.isStarting else { return }
        entries[RecordID(record)]?.isStarting = false
        let count = (loads[entry.tenant]?.starts[entry.agent] ?? 0) - 1
        loads[entry.tenant]?.starts[entry.agent] = count > 0 ? count : nil
    }

    /// Forgets a task that has freed its slot. Further calls have no effect.
    mutating func remove(_ record: ConsumedRecord) {
        endStart(of: record)
        guard let entry = entries.removeValue(forKey: RecordID(record)) else { return }
        changeWeight(by: -entry.weight, for: entry)
        if loads[entry.tenant]?.totalWeight == 0 { loads[entry.tenant] = nil }
    }

    private mutating func changeWeight(by change: Int, for entry: Entry) {
        loads[entry.tenant]?.weights[entry.agent, default: 0] += change
        loads[entry.tenant]?.totalWeight += change
    }
}
