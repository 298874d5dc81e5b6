import Logging
import OrchestraCore
import OrchestraGrains
import OrchestraKafka

/// The state that the components of one ``PartitionRuntime`` share.
///
/// Neither this class nor the components are `Sendable`, so the compiler confines them to the runtime's executor.
final class PartitionHost {
    /// The largest input that is decoded on the silo's executor, in bytes. Decoding it takes about as long as two
    /// thread switches.
    static let smallSize = 16 << 10

    let number: Int32
    let context: PartitionContext
    let logger: Logger
    var partition: Partition
    /// The storage that the running batch has reserved for its tenants.
    var reserved = TenantUsage()
    /// The storage that the batches in the background have reserved.
    var reservedInBacklogs: [Tenant: Int] = [:]
    /// The number of partitions that share the silo's cache.
    var servedPartitionCount = 1
    /// Wakes the serving loop.
    let work = AsyncNotification()
    /// Wakes the ``BacklogReader`` when a backlog may need more records from Kafka.
    let backlogDemand = AsyncNotification()
    /// Wakes the ``LargeGrainLoader``.
    let largeGrainDemand = AsyncNotification()
    /// The large grains of each tenant that must be loaded because their reminders are due.
    var dueLargeGrains: [Tenant: [GrainID]] = [:]
    /// Wakes the changelog follower when this silo is assigned the partition, or when a check of its progress is due.
    let assignment = AsyncNotification()

    init(number: Int32, context: PartitionContext, logger: Logger) {
        self.number = number
        self.context = context
        self.logger = logger
        partition = Partition(number, knownTypes: Set(context.catalog.kinds.keys), limits: context.origin.limits)
    }

    /// Stops the partition because its input topics cannot be read, unless it is stopping anyway.
    func failInputs(with error: KafkaError) {
        guard !Task.isCancelled else { return }
        partition.inputError = error
        work.notify()
    }

    /// Returns the bytes that a tenant has stored or reserved in this partition.
    func usage(of tenant: Tenant) -> StoredSize {
        StoredSize(
            total: partition.state.usage(of: tenant) + reserved[tenant] + reservedInBacklogs[tenant, default: 0],
            replies: partition.state.replies.sizes(of: tenant))
    }
}

/// A part of a ``PartitionRuntime`` with one job. The protocol provides shorthands for the shared state.
protocol PartitionComponent {
    var host: PartitionHost { get }
}

extension PartitionComponent {
    /// Yields the value in place, because a copy would make the next change copy the partition's tables.
    var partition: Partition {
        _read { yield host.partition }
        nonmutating _modify { yield &host.partition }
    }

    var context: PartitionContext { _read { yield host.context } }
    var number: Int32 { host.number }
    var logger: Logger { host.logger }
    var executor: any SerialExecutor { context.time.executor }
    var now: Now { Now(instant: context.clocks.monotonic(), wall: context.clocks.wall()) }
    var isStopping: Bool { partition.isStopping || Task.isCancelled }

    /// The epoch of the silo's lease.
    var epoch: Int { context.lease.assumeIsolated { $0.epoch } }

    func hasLease(in epoch: Int) -> Bool { context.lease.assumeIsolated { $0.isHeld(in: epoch) } }

    /// Requests a tick, because there is a new deadline or reminder.
    func requestTick() { context.time.assumeIsolated { $0.requestTick() } }

    /// Returns this partition of a topic.
    func place(in topic: String) -> TopicPartition { TopicPartition(topic: topic, partition: number) }

    /// Returns the bytes that a tenant has stored or reserved on the whole silo, standbys included.
    func siloUsage(of tenant: Tenant) -> StoredSize {
        context.tenantUsage?(tenant) ?? host.usage(of: tenant)
    }

    func deadline(
        of request: GrainCallRequest, at now: ContinuousClock.Instant
    ) throws(OrchestraError) -> ContinuousClock.Instant {
        guard request.timeLeft > .zero else { throw .late(request) }
        // The timeout is capped at one day, so that the instant cannot overflow.
        return now.advanced(by: min(request.timeLeft, .seconds(86_400)))
    }

    /// Creates a pending call, queues it with `add`, and waits for its reply.
    func reply(
        to request: GrainCallRequest, until deadline: ContinuousClock.Instant,
        add: (PendingCall) throws(OrchestraError) -> Void
    ) async throws(OrchestraError) -> GrainCallReply {
        let answer = OneShot<Result<GrainCallReply, OrchestraError>>()
        let call = PendingCall(request, deadline: deadline) { answer.resolve($0) }
        try add(call)
        return try await withTaskCancellationHandler {
            await answer.value()
        } onCancel: {
            call.cancel()
        }.get()
    }

    func failure(of what: String, _ error: any Error) -> PartitionLifecycle.Event {
        switch error {
        case let error as OrchestraError where error.code != .unavailable: return .contradiction(error)
        case let error as KafkaError:
            if !isStopping { logger.log(level: error.level(.warning), "\(what)", metadata: ["error": "\(error)"]) }
            return .failed(error)
        default: return .failed(.closed("\(what): \(error)"))
        }
    }
}
